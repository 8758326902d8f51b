package sampler

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// fakeProcesses are two workers. The first holds the connections with the inode 1.
type fakeProcesses struct {
	count, listings int
	isFirstStopped  bool
}

func (p *fakeProcesses) IsAnyStopped() bool                  { return p.isFirstStopped }
func (*fakeProcesses) CPUTimes() (none hungprocess.CPUTimes) { return none }
func (p *fakeProcesses) Count() int                          { return p.count }
func (p *fakeProcesses) Activity(int) (hungprocess.Activity, error) {
	return hungprocess.Activity{IsEventLoopIdle: true}, nil
}

func (p *fakeProcesses) List() ([]hungprocess.Process, error) {
	p.listings++
	return []hungprocess.Process{{ID: 1, IDInContainer: 7, Name: "nginx", IsStopped: p.isFirstStopped, SocketInodes: []uint32{1}}, {ID: 2, SocketInodes: []uint32{2, listenerInode}}}, nil
}

// workerPod is a pod with 48 clients, of which the first worker has only the last three.
type workerPod struct {
	fakePodSockets
	processes   fakeProcesses
	watcher     *podWatcher
	reported    *[]wire.Observation
	now         time.Time
	unreadSince time.Time // when the first worker stopped reading; zero if it reads
}

func newWorkerPod(processes int) *workerPod {
	p := &workerPod{processes: fakeProcesses{count: processes}, now: time.Unix(1000, 0)}
	p.queue.Limit = 8
	for i := range 48 {
		p.clients = append(p.clients, fmt.Sprintf("10.0.0.7:%d", i+1))
	}
	p.changeSocket = func(s *sockets.Socket) {
		s.TCPInfo.BytesReceived = uint64(p.now.Unix())
		if s.Remote.Port() <= 45 {
			s.Inode = 2
		} else if !p.unreadSince.IsZero() {
			s.ReadQueue, s.TCPInfo.BytesReceived, s.TCPInfo.TimeSinceLastReceive = 1, uint64(p.unreadSince.Unix()), p.now.Sub(p.unreadSince)
		}
	}
	p.watcher, p.reported = newTestWatcher(&p.fakePodSockets)
	p.watcher.findProcesses = func(uint64) hungprocess.Processes { return &p.processes }
	return p
}

// watchFor runs the watcher for some time, and returns its last report.
func (p *workerPod) watchFor(t *testing.T, d time.Duration) wire.Observation {
	for end := p.now.Add(d); p.now.Before(end); {
		p.now = p.now.Add(p.watcher.runDueScans(t.Context(), p.now))
	}
	return (*p.reported)[len(*p.reported)-1]
}

func TestAHungWorkerIsReportedUntilItWorks(t *testing.T) {
	p := newWorkerPod(minPodProcesses)
	if o := p.watchFor(t, 61*time.Second); o.Stuck.Count != 0 || p.processes.listings != 0 {
		t.Fatalf("got %+v for a healthy pod, and its processes were read %d times", o, p.processes.listings)
	}
	p.processes.isFirstStopped, p.unreadSince = true, p.now
	want := wire.StuckConnections{Count: 3, CanClose: true, Process: `process 7 ("nginx") is stopped`}
	if o := p.watchFor(t, 8*time.Second); o.Stuck != want || o.Result != wire.ProbeOK {
		t.Fatalf("got %+v, want %+v", o, want)
	}
	p.clients = p.clients[:45] // the severer has closed the others
	if o := p.watchFor(t, time.Minute); o.Stuck != (wire.StuckConnections{Process: want.Process}) {
		t.Fatalf("got %+v, want the process without connections", o)
	}
	p.processes.isFirstStopped = false
	if o := p.watchFor(t, idleCheckInterval+time.Second); o.Stuck != (wire.StuckConnections{}) {
		t.Errorf("got %+v after the worker has continued", o)
	}
}

func TestLongRequestsAreReportedOnlyIfTheirWorkerIsStopped(t *testing.T) {
	p := newWorkerPod(minPodProcesses)
	p.unreadSince = p.now
	change := p.changeSocket
	p.changeSocket = func(s *sockets.Socket) { change(s); s.ReadQueue = 0 }
	if o := p.watchFor(t, time.Minute); o.Stuck.Count != 0 || p.processes.listings != 0 {
		t.Fatalf("got %+v for long polls, and the processes were read %d times", o, p.processes.listings)
	}
	p.processes.isFirstStopped = true
	if o := p.watchFor(t, 10*time.Second); o.Stuck.Count != 3 || !o.Stuck.CanClose {
		t.Errorf("got %+v, want three connections to close", o)
	}
}

func TestUnreadDataOfHealthyPodsCostsFewChecks(t *testing.T) {
	for _, c := range []struct {
		name                   string
		processes, maxListings int
	}{
		{"a pod with one application process", minPodProcesses - 1, 0},
		{"a worker that postpones reading", minPodProcesses, int(time.Minute / idleCheckInterval)},
	} {
		p := newWorkerPod(c.processes)
		p.unreadSince = p.now
		if o := p.watchFor(t, time.Minute); o.Stuck.Count != 0 || p.processes.listings > c.maxListings {
			t.Errorf("%s: got %+v, and the processes were read %d times", c.name, o, p.processes.listings)
		}
	}
}

func TestClientsOfOtherPortsAreCountedSeparately(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:8080", "10.0.0.7:9090", "10.0.0.8:9090", "10.0.0.7:7946"}}
	p.changeSocket = func(s *sockets.Socket) { s.Local = netip.AddrPortFrom(s.Local.Addr(), s.Remote.Port()) }
	w, reported := newTestWatcher(p)
	w.target.OtherPorts = []uint16{9090}
	w.runDueScans(t.Context(), time.Unix(1, 0))
	if o := (*reported)[0]; *o.Connections != 1 || o.OtherPortConnections != 2 {
		t.Errorf("got %d and %d connections, want 1 and 2", *o.Connections, o.OtherPortConnections)
	}
}
