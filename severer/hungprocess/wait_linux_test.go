package hungprocess

import (
	"fmt"
	"os"
	"runtime"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/cgroup/cgrouptest"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// workerWaits are the places where the main thread of a worker can wait. A signal may end a wait, so the worker
// repeats it.
var workerWaits = map[string]func(){
	inEventLoop: func() {
		poller, _ := unix.EpollCreate1(0)
		_, _ = unix.EpollWait(poller, make([]unix.EpollEvent, 1), -1)
	},
	inBlockingCall: func() { _, _ = unix.Read(0, make([]byte, 1)) },
	inDeadlock:     func() { _, _, _ = unix.Syscall6(unix.SYS_FUTEX, uintptr(unsafe.Pointer(new(uint32))), 0, 0, 0, 0, 0) },
	"poll":         func() { _, _ = unix.Poll(nil, -1) },
	"select":       func() { _, _ = unix.Select(0, nil, nil, nil, nil) },
	"accept":       func() { _, _, _ = unix.Accept(listenOnLoopback()) },
	"loop":         func() {},
	"read from TCP": func() {
		client, _ := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
		listener, _ := unix.Getsockname(listenOnLoopback())
		_ = unix.Connect(client, listener)
		_, _ = unix.Read(client, make([]byte, 1))
	},
	"read from a Unix socket": func() {
		pair, _ := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
		_, _ = unix.Read(pair[0], make([]byte, 1))
	},
}

func listenOnLoopback() int {
	fd, _ := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	_ = unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
	_ = unix.Listen(fd, 1)
	return fd
}

func startLoneWorker(t *testing.T, mode string) *os.Process {
	t.Helper()
	pod := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
	return startWorker(t, pod, namespacetest.Listen(t, pod, "tcp", "[::]:80"), mode)
}

// expectWait waits until the main thread of a process shows a wait, to a reader with only the severer's capabilities.
func expectWait(t *testing.T, process *os.Process, want waitKind) {
	t.Helper()
	node, err := OpenNodeProcesses("/proc")
	if err != nil {
		t.Fatal(err)
	}
	thread, err := node.fs.Thread(process.Pid, process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	runtime.LockOSThread() // each thread has its own capabilities
	defer runtime.UnlockOSThread()
	header, all := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	if err := unix.Capget(&header, &all[0]); err != nil {
		t.Fatal(err)
	}
	few := all
	few[0].Effective &= 1<<unix.CAP_NET_ADMIN | 1<<unix.CAP_SYS_ADMIN | 1<<unix.CAP_SYS_PTRACE | 1<<unix.CAP_DAC_READ_SEARCH
	few[1].Effective = 0
	if err := unix.Capset(&header, &few[0]); err != nil {
		t.Fatal(err)
	}
	defer unix.Capset(&header, &all[0])
	const minRepeats = 10 // a thread passes through other states on its way to the wait
	repeats := 0
	harness.Eventually(t, "the thread shows its wait", func() bool {
		if repeats++; node.readWait(process.Pid, thread) != want {
			repeats = 0
		}
		return repeats == minRepeats
	})
}

func TestKernelShowsWhatAThreadWaitsFor(t *testing.T) {
	for mode, want := range map[string]waitKind{
		inEventLoop: epollWait, "poll": pollWait, "select": pollWait, "accept": workWait, "read from TCP": tcpWait, "loop": noWait,
		inDeadlock: otherWait, inBlockingCall: otherWait, "read from a Unix socket": otherWait,
	} {
		t.Run(mode, func(t *testing.T) { expectWait(t, startLoneWorker(t, mode), want) })
	}
}

func TestAStoppedEventLoopIsNotIdle(t *testing.T) {
	worker := startLoneWorker(t, inEventLoop)
	expectWait(t, worker, epollWait)
	if err := worker.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	expectWait(t, worker, otherWait)
}

func TestAFrozenEventLoopIsNotIdle(t *testing.T) {
	pod := cgrouptest.NewPod(t)
	pod.RequireV2()
	worker := startLoneWorker(t, inEventLoop)
	pod.AddProcess(worker.Pid)
	expectWait(t, worker, epollWait)
	if wchan, _ := os.ReadFile(fmt.Sprintf("/proc/%d/wchan", worker.Pid)); string(wchan) == "0" {
		t.Skip("only wchan shows that a thread is frozen, and this kernel hides it: run make test-kernel")
	}
	pod.Set("cgroup.freeze", "1")
	expectWait(t, worker, otherWait)
}
