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
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/severer/cgroup"
	"github.com/rollcall-dev/rollcall/internal/severer/hangcause"
	"github.com/rollcall-dev/rollcall/internal/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets/namespacetest"
)

// realPod runs testdata/hanging_server.py in a network namespace, with an observer that probes it.
type realPod struct {
	t        *testing.T
	ns       *os.File
	process  *os.Process
	observer *net.TCPConn
	// cgroups is a directory that links to the pod's cgroups. It is empty if the pod has none.
	cgroups string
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

// startRealPod starts the server. limits are the contents of files in its cgroups.
func startRealPod(t *testing.T, args string, limits map[string]string) *realPod {
	python, err := exec.LookPath("/usr/bin/python3")
	if err != nil {
		t.Skip("the test needs Python")
	}
	p := &realPod{t: t, ns: namespacetest.New(t, "10.9.0.1/32", "10.9.0.3/32", "10.9.0.99/32")}
	go servePeer(namespacetest.Listen(t, p.ns, "tcp", "10.9.0.3:5432"), false)
	go servePeer(namespacetest.Listen(t, p.ns, "tcp", "10.9.0.3:514"), true)
	dirs := p.createCgroups(limits)
	cmd := exec.Command(python, strings.Fields("-B testdata/hanging_server.py "+args)...)
	in, err := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	p.must(errors.Join(err, err2, sockets.RunInNamespace(p.ns, cmd.Start)))
	p.process = cmd.Process
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	for _, dir := range dirs {
		p.must(os.WriteFile(filepath.Join(dir, "cgroup.procs"), fmt.Append(nil, p.process.Pid), 0))
	}
	p.must(in.Close())
	_, err = bufio.NewReader(out).ReadString('\n')
	p.must(err)
	p.observer = namespacetest.Dial(t, p.ns, "10.9.0.99", "10.9.0.1:8080")
	go io.Copy(io.Discard, p.observer)
	return p
}

func (p *realPod) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// createCgroups creates cgroups of version 1 below those of the test, if the pod has limits.
func (p *realPod) createCgroups(limits map[string]string) (dirs []string) {
	if limits == nil {
		return nil
	}
	own, err := os.ReadFile("/proc/self/cgroup")
	p.must(err)
	p.cgroups = p.t.TempDir()
	name := "rollcall-test-" + rand.Text()
	for _, controller := range []string{"cpu", "cpuacct", "memory"} {
		match := regexp.MustCompile(`(?m)[:,]` + controller + `(?:,[a-z,]*)?:(.*)$`).FindSubmatch(own)
		if match == nil {
			p.t.Skip("the test needs cgroups of version 1")
		}
		root := filepath.Join("/sys/fs/cgroup", controller, string(match[1]), name)
		dir := filepath.Join(root, "podu")
		if err := os.MkdirAll(dir, 0o755); err != nil {
			p.t.Skipf("the test can't create cgroups: %v", err)
		}
		p.t.Cleanup(func() { _, _ = os.Remove(dir), os.Remove(root) })
		p.must(os.Symlink(root, filepath.Join(p.cgroups, controller)))
		dirs = append(dirs, dir)
	}
	return dirs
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

func (p *realPod) newWatcher() *serverWatcher {
	w, _ := newTestWatcher(&fakePodSockets{})
	w.target.Addresses = []netip.Addr{netip.MustParseAddr("10.9.0.1")}
	w.observerAddresses = (&fakeCluster{}).Observers
	w.openNamespace = func(context.Context, []netip.Addr) (podSockets, error) { return sockets.Open(p.ns) }
	p.t.Cleanup(w.closeNamespace)
	processes, err := hungprocess.OpenNodeProcesses("/proc")
	p.must(err)
	w.causeFinder = causeFinder{role: func() HangRole { return HangRole{IsSuspect: true, IsConfirmed: true} }, readThreads: processes.ReadThreads}
	if p.cgroups != "" {
		w.causeFinder.inspectCgroups = func() (*cgroup.Inspector, error) { return cgroup.Inspect(os.DirFS(p.cgroups), "u", nil) }
	}
	return w
}

func TestKernelShowsWhyARealProcessHangs(t *testing.T) {
	const probeInterval, healthyProbes, probesUntilSuspect = 100 * time.Millisecond, 25, 15
	for _, c := range []struct {
		name, args, fault string
		limits            map[string]string
		want              hangcause.Reason
		words             string
	}{
		{"an endless loop", "threads poll", "spin", nil, hangcause.BurnsCPU, "endless loop"},
		{"a deadlock with a long poll and a log stream", "threads poll log", "deadlock", nil, hangcause.Idle, "deadlock"},
		{"SIGSTOP with a long poll", "threads poll", "stop", nil, hangcause.Idle, "is stopped"},
		{"the only thread waits for a peer", "single log", "peer", nil, hangcause.WaitsForPeer, "10.9.0.3:5432"},
		{"one thread waits for a peer, and one in a long poll", "threads poll", "peer", nil, hangcause.WaitsForPeer, "10.9.0.3:5432"},
		{"a tight CPU quota", "single", "work", map[string]string{"cpu/podu/cpu.cfs_quota_us": "1000"}, hangcause.Throttled, ""},
		{"thrashing", "single", "file", map[string]string{"memory/podu/memory.limit_in_bytes": "16M"}, hangcause.MemoryLimit, "16 MiB"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			p, fault := startRealPod(t, c.args, c.limits), c.fault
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
			for range healthyProbes {
				probe("ping")
			}
			for file, content := range c.limits {
				p.must(os.WriteFile(filepath.Join(p.cgroups, file), []byte(content), 0))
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
