package hungprocess

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// workerEnv makes this test binary a worker that holds connections and reads none. Its value is a key of workerWaits.
const workerEnv, inEventLoop, inBlockingCall, inDeadlock = "ROLLCALL_TEST_WORKER", "epoll", "read from a pipe", "futex"

func init() {
	mode := os.Getenv(workerEnv)
	if mode == "" {
		return
	}
	runtime.LockOSThread() // init runs on the main thread
	// Pods run as other users than the severer. This fails in a user namespace, which has only one user.
	const nobody = 65534
	_ = syscall.Setuid(nobody)
	_ = unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0) // the new user then owns the files in /proc
	go func() {                                      // end with the test, even if it crashes
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	fmt.Println("ready")
	for {
		workerWaits[mode]()
	}
}

func TestMain(m *testing.M) { namespacetest.Main(m) }

// startWorker starts a process in a pod, and hands it two connections with unread requests.
func startWorker(t *testing.T, pod *os.File, l *net.TCPListener, mode string) *os.Process {
	t.Helper()
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), workerEnv+"="+mode)
	for range 2 {
		if _, err := namespacetest.Dial(t, pod, "10.9.0.2", "10.9.0.1:80").Write([]byte("request")); err != nil {
			t.Fatal(err)
		}
		c, err := l.AcceptTCP()
		if err != nil {
			t.Fatal(err)
		}
		// A process that has read nothing at all would look like the primary process of Node.js.
		if _, err := c.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		f, err := c.File()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		defer f.Close()
		cmd.ExtraFiles = append(cmd.ExtraFiles, f)
	}
	_, err := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	if err := sockets.RunInNamespace(pod, cmd.Start); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		t.Fatalf("the worker printed %q (error %v), want ready", line, err)
	}
	return cmd.Process
}

// enter opens the sockets and the processes of a pod.
func enter(t *testing.T, pod *os.File) (*sockets.DiagConn, Processes) {
	t.Helper()
	ns, err := sockets.Open(pod)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ns.Close() })
	inode, err := ns.NamespaceInode()
	node, err2 := OpenNodeProcesses("/proc")
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	return ns, node.InNamespace(inode)
}

func TestKernelShowsWhichProcessHangs(t *testing.T) {
	for _, c := range []struct {
		name, mode, want string
		isStopped        bool
	}{
		{"a worker is stopped", inEventLoop, "is stopped", true},
		{"a worker is blocked", inBlockingCall, "serves none of its connections", false},
		{"a worker is in a deadlock", inDeadlock, "serves none of its connections", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			pod := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
			l := namespacetest.Listen(t, pod, "tcp", "[::]:80")
			startWorker(t, pod, l, inEventLoop) // it postpones its two requests on purpose
			hung := startWorker(t, pod, l, c.mode)
			if c.isStopped {
				if err := hung.Signal(syscall.SIGSTOP); err != nil {
					t.Fatal(err)
				}
			}
			ns, processes := enter(t, pod)
			var d Detector
			now := time.Now()
			harness.Eventually(t, "only the connections of the hung worker are closable", func() bool {
				now = now.Add(time.Second)
				r, err := d.Check(t.Context(), ns, processes, podconns.Pod{Port: 80}, 2*time.Second, now)
				if err != nil {
					t.Fatal(err)
				}
				return r.WaitingConns == 2 && len(r.Overdue) == 2 && strings.HasPrefix(r.Description, fmt.Sprint("process ", hung.Pid)) && strings.HasSuffix(r.Description, c.want)
			})
		})
	}
}

func TestKernelShowsWhichThreadUsesAProcessor(t *testing.T) {
	pod := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
	l := namespacetest.Listen(t, pod, "tcp", "[::]:80")
	idle, busy := startWorker(t, pod, l, inEventLoop), startWorker(t, pod, l, "loop")
	_, processes := enter(t, pod)
	harness.Eventually(t, "the busy worker has run for clearly longer than the idle one", func() bool {
		times := processes.CPUTimes()
		ofIdle, isListed := times.ByThread[idle.Pid]
		return isListed && times.Processors > 0 && times.ByThread[busy.Pid].Running > ofIdle.Running+50*time.Millisecond
	})
}
