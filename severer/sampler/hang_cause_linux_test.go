package sampler

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/cgroup/cgrouptest"
	"github.com/rollcall-dev/rollcall/severer/hangcause"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// realPod runs testdata/hanging_server.py in a network namespace, with an observer that probes it.
type realPod struct {
	t        *testing.T
	ns       *os.File
	process  *os.Process
	observer *net.TCPConn
	cgroups  *cgrouptest.Pod // nil if the pod has none
}

// servePeer answers each line, except "hang". A silent peer answers none.
func servePeer(l net.Listener, isSilent bool) {
	for c, err := l.Accept(); err == nil; c, err = l.Accept() {
		go func() {
			defer c.Close()
			for lines := bufio.NewScanner(c); lines.Scan(); {
				if !isSilent && lines.Text() != "hang" {
					fmt.Fprintln(c, "pong")
				}
			}
		}()
	}
}

// startRealPod starts the application. It has cgroups only if needed, because creating them takes more privileges.
func startRealPod(t *testing.T, args string, needsCgroups bool) *realPod {
	python, err := exec.LookPath("/usr/bin/python3")
	if err != nil {
		t.Skip("the test needs Python")
	}
	p := &realPod{t: t, ns: namespacetest.New(t, "10.9.0.1/32", "10.9.0.3/32", "10.9.0.99/32")}
	go servePeer(namespacetest.Listen(t, p.ns, "tcp", "10.9.0.3:5432"), false)
	go servePeer(namespacetest.Listen(t, p.ns, "tcp", "10.9.0.3:514"), true)
	if needsCgroups {
		p.cgroups = new(cgrouptest.NewPod(t))
	}
	cmd := exec.Command(python, strings.Fields("-B testdata/hanging_server.py "+args)...)
	in, err := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	p.must(errors.Join(err, err2, sockets.RunInNamespace(p.ns, cmd.Start)))
	p.process = cmd.Process
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	if needsCgroups {
		p.cgroups.AddProcess(p.process.Pid)
	}
	p.must(in.Close())
	_, err = bufio.NewReader(out).ReadString('\n')
	p.must(err)
	p.observer = namespacetest.Dial(t, p.ns, "10.9.0.99", "10.9.0.1:8080")
	return p
}

func (p *realPod) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// uncachedFile returns a file of 64 MiB that isn't in the page cache.
func (p *realPod) uncachedFile() string {
	f, err := os.Create(filepath.Join(p.t.TempDir(), "data"))
	p.must(err)
	defer f.Close()
	var fs unix.Statfs_t
	if p.must(unix.Fstatfs(int(f.Fd()), &fs)); fs.Type == unix.TMPFS_MAGIC {
		p.t.Skip("the test needs a temporary directory on a disk")
	}
	_, err = io.CopyN(f, rand.Reader, 64<<20)
	p.must(errors.Join(err, f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)))
	return f.Name()
}

func (p *realPod) newWatcher() *podWatcher {
	w, _ := newTestWatcher(&fakePodSockets{})
	w.target.Addresses = []netip.Addr{netip.MustParseAddr("10.9.0.1")}
	w.observerAddresses = (&fakeCluster{}).Observers
	w.openNamespace = func(context.Context, []netip.Addr) (podSockets, error) { return uncounted(sockets.Open(p.ns)) }
	p.t.Cleanup(w.closeNamespace)
	processes, err := hungprocess.OpenNodeProcesses("/proc")
	p.must(err)
	w.causeFinder = causeFinder{role: func() HangRole { return HangRole{IsSuspect: true, IsConfirmed: true} }, readThreads: processes.ReadThreads}
	if p.cgroups != nil {
		w.causeFinder.inspectCgroups = func() (*cgroup.Inspector, error) { return cgroup.Inspect(p.cgroups.FS, cgrouptest.PodUID, nil) }
	}
	return w
}

func TestKernelShowsWhyARealProcessHangs(t *testing.T) {
	const probeInterval, healthyProbes, probesUntilSuspect = 100 * time.Millisecond, 25, 15
	for _, c := range []struct {
		name, args, fault string
		limit             func(*cgrouptest.Pod)
		want              hangcause.Reason
		words             string
	}{
		{"an endless loop", "threads poll", "spin", nil, hangcause.BurnsCPU, "endless loop"},
		{"a deadlock with a long poll and a log stream", "threads poll log", "deadlock", nil, hangcause.Idle, "deadlock"},
		{"SIGSTOP with a long poll", "threads poll", "stop", nil, hangcause.Idle, "is stopped"},
		{"the only thread waits for a peer", "single log", "peer", nil, hangcause.WaitsForPeer, "10.9.0.3:5432"},
		{"one thread waits for a peer, and one in a long poll", "threads poll", "peer", nil, hangcause.WaitsForPeer, "10.9.0.3:5432"},
		{"a tight CPU quota", "single", "work", func(p *cgrouptest.Pod) { p.LimitCPU(10) }, hangcause.Throttled, ""},
		{"thrashing", "single", "file", func(p *cgrouptest.Pod) { p.LimitMemory(16 << 20) }, hangcause.MemoryLimit, "16 MiB"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p, fault := startRealPod(t, c.args, c.limit != nil), c.fault
			if fault == "file" {
				fault = p.uncachedFile()
			}
			w, ticker := p.newWatcher(), time.NewTicker(probeInterval)
			defer ticker.Stop()
			probe := func(line string) {
				<-ticker.C
				_, err := fmt.Fprintln(p.observer, line)
				p.must(err)
			}
			// Wait for each answer. Otherwise a slow application reads two lines at once, and takes them for a fault.
			answers := bufio.NewReader(p.observer)
			p.must(p.observer.SetReadDeadline(time.Now().Add(waitTimeout)))
			for range healthyProbes {
				probe("ping")
				_, err := answers.ReadString('\n')
				p.must(err)
			}
			if c.limit != nil {
				c.limit(p.cgroups)
			}
			if <-ticker.C; fault == "stop" {
				p.must(p.process.Signal(syscall.SIGSTOP))
			}
			probe(fault)
			for range probesUntilSuspect {
				<-ticker.C
			}
			// A busy machine can hide the cause for a while, but must not lead to a wrong one.
			for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); <-ticker.C {
				w.runDueScans(t.Context(), time.Now())
				if found := w.lastReportedObservation.Hang; found.Reason != "" && found.Reason != string(hangcause.Unknown) {
					break
				}
			}
			if found := w.lastReportedObservation.Hang; found.Reason != string(c.want) || !strings.Contains(found.Message, c.words) || !found.UsesPeer("10.9.0.3:5432") {
				t.Errorf("got %+v, want %s with %q", found, c.want, c.words)
			}
		})
	}
}
