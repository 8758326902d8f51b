package sampler

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const modelStep, pollTime = 50 * time.Millisecond, 20 * time.Second

// modelConn is a connection of a modelPod.
type modelConn struct {
	id, received, unread, sent uint32
	receivedAt, sentAt         time.Time
	isQueued, isShort          bool
	// isIgnored is true if the application leaves the connection alone, although it works.
	isIgnored bool
	// isPolling is true if the application reads the request, and answers it after pollTime.
	isPolling bool
}

// modelPod is an application, its kernel and its processes, with a watcher. A working application answers at once.
type modelPod struct {
	now, nextScanAt   time.Time
	conns             []*modelConn
	opens             uint32
	resetQueued       uint32 // connections in the accept queue that no list shows any more
	isHung, isStopped bool
	isUncounted       bool
	answers           uint64
	answeredAt        time.Time
	processCount      int
	fullScans         int
	watcher           *podWatcher
	reported          *[]wire.Observation
}

func newModelPod(probe v1alpha1.ProbeSpec) *modelPod {
	p := &modelPod{now: time.Unix(1000, 0), processCount: 2}
	p.restartWatcher(probe)
	return p
}

func (p *modelPod) restartWatcher(probe v1alpha1.ProbeSpec) {
	w, reported := newTestWatcher(nil)
	w.target.Stall = stallConfigFor(&v1alpha1.ServersSpec{Probe: probe}, w.target.Window)
	w.openNamespace = func(context.Context, []netip.Addr) (podSockets, error) { return p, nil }
	w.findProcesses = func(uint64) hungprocess.Processes { return modelProcesses{p} }
	w.onFullScan = func() { p.fullScans++ }
	p.watcher, p.reported, p.nextScanAt = w, reported, p.now
}

func (p *modelPod) connect(count int) []*modelConn {
	for range count {
		p.opens++
		p.conns = append(p.conns, &modelConn{id: p.opens, receivedAt: p.now, sentAt: p.now, isQueued: true})
	}
	return slices.Clone(p.conns[len(p.conns)-count:])
}

// send sends a request, unless the client still waits for an answer.
func (p *modelPod) send(size uint32, conns ...*modelConn) {
	for _, c := range conns {
		if c.unread == 0 {
			c.received, c.unread, c.receivedAt = c.received+size, size, p.now
		}
	}
}

// keepAlive returns clients that use the connections in turn.
func (p *modelPod) keepAlive(conns []*modelConn) func() {
	next := 0
	return func() {
		if p.send(100, conns[next]); !p.isHung && !p.isStopped || next%3 != 0 { // up to three clients wait
			next = (next + 1) % len(conns)
		}
	}
}

func (p *modelPod) requestOnNewConn() {
	c := p.connect(1)[0]
	c.isShort = true
	p.send(100, c)
}

func (p *modelPod) sever() {
	for _, c := range p.conns {
		if c.isQueued {
			p.resetQueued++
		}
	}
	p.conns = nil
}

// run calls clients four times a second. It returns the time until the watcher first reported a hang, or 0.
func (p *modelPod) run(t *testing.T, d time.Duration, clients func()) (hangAfter time.Duration) {
	for passed := modelStep; passed <= d; passed += modelStep {
		if p.now = p.now.Add(modelStep); clients != nil && passed%(250*time.Millisecond) == 0 {
			clients()
		}
		if !p.isHung && !p.isStopped {
			p.serve()
		}
		if !p.now.Before(p.nextScanAt) {
			p.nextScanAt = p.now.Add(p.watcher.runDueScans(t.Context(), p.now))
		}
		if hangAfter == 0 && p.showsHang() {
			hangAfter = passed
		}
	}
	return hangAfter
}

func (p *modelPod) serve() {
	p.resetQueued = 0
	p.conns = slices.DeleteFunc(p.conns, func(c *modelConn) bool {
		if c.isIgnored {
			return false
		}
		isDue := c.unread > 0
		if c.isQueued, c.unread = false, 0; c.isPolling {
			isDue = p.now.Sub(c.receivedAt) >= pollTime
		}
		if !isDue {
			return false
		}
		c.sent, c.sentAt, p.answers, p.answeredAt = c.sent+1, p.now, p.answers+1, p.now
		return c.isShort
	})
}

func (p *modelPod) showsHang() bool {
	return (*p.reported)[len(*p.reported)-1].Result == wire.ProbeInputUnread
}

func (p *modelPod) socket(c *modelConn) sockets.Socket {
	s := sockets.Socket{
		State: sockets.Established, Local: netip.MustParseAddrPort("10.0.0.1:8080"), Remote: netip.AddrPortFrom(netip.MustParseAddr("10.0.0.7"), uint16(c.id)),
		Cookie: uint64(c.id), Inode: c.id, ReadQueue: c.unread,
		TCPInfo: &sockets.TCPInfo{BytesReceived: uint64(c.received), BytesAcked: 100 * uint64(c.sent), DataSegmentsSent: c.sent, TimeSinceLastReceive: p.now.Sub(c.receivedAt), TimeSinceLastSend: p.now.Sub(c.sentAt)},
	}
	if c.isQueued {
		s.Inode = 0
	}
	return s
}

func (p *modelPod) List(_ context.Context, q sockets.Query, visit func(sockets.Socket) error) error {
	listener := sockets.Socket{State: sockets.Listen, Local: netip.MustParseAddrPort("10.0.0.1:8080"), Inode: listenerInode, ReadQueue: p.resetQueued, WriteQueue: 4096}
	for _, c := range p.conns {
		if c.isQueued {
			listener.ReadQueue++
		}
		if slices.Contains(q.States, sockets.Established) {
			_ = visit(p.socket(c))
		}
	}
	if slices.Contains(q.States, sockets.Listen) {
		return visit(listener)
	}
	return nil
}

func (p *modelPod) Refresh(_ context.Context, wanted []sockets.Socket, visit func(sockets.Socket)) error {
	for _, s := range wanted {
		if i := slices.IndexFunc(p.conns, func(c *modelConn) bool { return uint64(c.id) == s.Cookie }); i >= 0 {
			visit(p.socket(p.conns[i]))
		}
	}
	return nil
}

func (p *modelPod) ListConntrack(func(sockets.ConntrackEntry)) error { return nil }
func (p *modelPod) NamespaceInode() (uint64, error)                  { return 1, nil }
func (p *modelPod) CountInUse() (int, error)                         { return len(p.conns) + 1, nil }
func (p *modelPod) Close() error                                     { return nil }

type modelProcesses struct{ pod *modelPod }

func (m modelProcesses) Count() int                          { return m.pod.processCount }
func (m modelProcesses) IsAnyStopped() bool                  { return m.pod.isStopped }
func (modelProcesses) CPUTimes() (none hungprocess.CPUTimes) { return none }
func (m modelProcesses) Activity(int) (hungprocess.Activity, error) {
	return hungprocess.Activity{}, nil
}
func (m modelProcesses) List() ([]hungprocess.Process, error) {
	return []hungprocess.Process{{ID: 1, IsStopped: m.pod.isStopped, SocketInodes: []uint32{listenerInode}}}, nil
}

var kernelOnly = v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}}

func TestStallIsReportedWithinThreeSeconds(t *testing.T) {
	pool := func(size int) func(*modelPod) func() {
		return func(p *modelPod) func() { return p.keepAlive(p.connect(size)) }
	}
	allSend := func(p *modelPod) func() {
		conns := p.connect(3)
		return func() { p.send(100, conns...) }
	}
	short := func(p *modelPod) func() { return p.requestOnNewConn }
	for _, tt := range []struct {
		name      string
		clients   func(*modelPod) func()
		isStopped bool
		processes int
	}{
		{"a stopped application with one client", pool(1), true, 2},
		{"a stopped application with a pool that is larger than the sample", pool(16), true, 2},
		{"a stopped application with a process for each connection", allSend, true, 10},
		{"a stopped application with a connection for each request", short, true, 4},
		{"a deadlocked application with long-lived connections", allSend, false, 2},
		{"a deadlocked application with a connection for each request", short, false, 4},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for round := range 34 {
				healthyFor := 7*time.Second + time.Duration(round)*3350*time.Millisecond
				p := newModelPod(kernelOnly)
				p.processCount, p.isUncounted = tt.processes, round%2 == 0
				p.run(t, 70*time.Second, nil) // the application has had its time to start, and the clients come between two counts
				clients := tt.clients(p)
				if after := p.run(t, healthyFor, clients); after > 0 {
					t.Fatalf("the healthy application hangs after %v", after)
				}
				p.isHung, p.isStopped = true, tt.isStopped
				if after := p.run(t, 10*time.Second, clients); after < 2*time.Second || after > 3*time.Second || !p.showsHang() {
					t.Errorf("after %v of work, the hang was reported after %v, and lasts: %v", healthyFor, after, p.showsHang())
				}
				p.isHung, p.isStopped = false, false
				if p.run(t, time.Second, clients); p.showsHang() {
					t.Errorf("after %v of work, the hang outlasts its cause", healthyFor)
				}
			}
		})
	}
}

func TestWaitingThatHealthyApplicationsCauseIsNoHangWithoutProbes(t *testing.T) {
	ignore := func(p *modelPod, size uint32, conns ...*modelConn) {
		for _, c := range conns {
			c.isIgnored = true
		}
		p.send(size, conns...)
	}
	for _, tt := range []struct {
		name  string
		start func(p *modelPod, conns []*modelConn) (clients func())
	}{
		{"an idle application", func(*modelPod, []*modelConn) func() { return nil }},
		{"one pipelined request", func(p *modelPod, conns []*modelConn) func() { ignore(p, 100, conns[0]); return nil }},
		{"back-pressure on uploads", func(p *modelPod, conns []*modelConn) func() { ignore(p, 1<<17, conns...); return nil }},
		{"pipelined queries behind a lock, in their own processes", func(p *modelPod, conns []*modelConn) func() {
			p.processCount = 10
			ignore(p, 100, conns...)
			return nil
		}},
		{"pipelined requests beside work", func(p *modelPod, conns []*modelConn) func() {
			ignore(p, 100, conns[1:]...)
			return p.keepAlive(conns[:1])
		}},
		{"pipelined requests beside short connections", func(p *modelPod, conns []*modelConn) func() {
			ignore(p, 100, conns...)
			return p.requestOnNewConn
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newModelPod(kernelOnly)
			conns := p.connect(3)
			p.run(t, 20*time.Second, p.keepAlive(conns))
			if after := p.run(t, 30*time.Second, tt.start(p, conns)); after > 0 {
				t.Errorf("a hang was reported after %v", after)
			}
		})
	}
}

func TestApplicationThatListensBeforeItServesDoesNotHang(t *testing.T) {
	p := newModelPod(kernelOnly)
	p.isHung = true
	p.run(t, 3*time.Second, nil)
	if after := p.run(t, 30*time.Second, p.requestOnNewConn); after > 0 {
		t.Errorf("a hang was reported after %v", after)
	}
}

func TestHangOutlastsSeveredConnections(t *testing.T) {
	for _, tt := range []struct {
		name                          string
		isStopped, hasQueue, restarts bool
		wantBackAfterMemory           bool
	}{
		{name: "a stopped application stays out", isStopped: true},
		{name: "a stopped application stays out if the severer restarts", isStopped: true, restarts: true},
		{name: "an application that doesn't empty its accept queue stays out", hasQueue: true},
		{name: "an application that may be idle comes back", wantBackAfterMemory: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newModelPod(kernelOnly)
			conns := p.connect(3)
			p.run(t, 20*time.Second, p.keepAlive(conns))
			p.isHung, p.isStopped = true, tt.isStopped
			if p.send(100, conns...); tt.hasQueue {
				p.requestOnNewConn()
			}
			p.run(t, 5*time.Second, nil)
			if p.sever(); tt.restarts {
				p.restartWatcher(kernelOnly)
			}
			p.watcher.isPodSuspect = func() bool { return true }
			before := len(*p.reported)
			p.run(t, policy.StallMemory-time.Second, nil)
			if slices.ContainsFunc((*p.reported)[before:], func(o wire.Observation) bool { return o.Result != wire.ProbeInputUnread }) {
				t.Fatal("the hang has ended with its connections")
			}
			if p.run(t, time.Minute, nil); p.showsHang() == tt.wantBackAfterMemory {
				t.Errorf("after two minutes, the application hangs: %v", p.showsHang())
			}
			p.isHung, p.isStopped = false, false
			if p.run(t, time.Second, nil); p.showsHang() {
				t.Error("the healthy application without clients still hangs")
			}
		})
	}
}

func TestHealthyApplicationWithoutProbesNeedsFewFullScans(t *testing.T) {
	for name, clients := range map[string]func(*modelPod) func(){
		"no clients":        func(*modelPod) func() { return nil },
		"short connections": func(p *modelPod) func() { return p.requestOnNewConn },
		"long polls": func(p *modelPod) func() {
			return func() {
				if len(p.conns) < 10 {
					p.requestOnNewConn()
					p.conns[len(p.conns)-1].isPolling = true
				}
			}
		},
		"a large pool": func(p *modelPod) func() { return p.keepAlive(p.connect(100)) },
	} {
		p := newModelPod(kernelOnly)
		if p.run(t, 10*time.Minute, clients(p)); p.fullScans > 30 {
			t.Errorf("%s: %d full scans in 10 minutes", name, p.fullScans)
		}
	}
}

func (p *modelPod) CountRequests(outcomes.Target) (outcomes.Tap, error) {
	if p.isUncounted {
		return nil, outcomes.ErrTurnedOff
	}
	return modelTap{p}, nil
}

// modelTap counts the requests of a modelPod.
type modelTap struct{ *modelPod }

func (t modelTap) Read(_ uint16, counts *outcomes.Counts) error {
	*counts = outcomes.Counts{Answered: t.answers}
	return nil
}

func (modelTap) Update(outcomes.Target) error { return nil }

func (t modelTap) Waits(uint16) (outcomes.Waits, error) {
	w := outcomes.Waits{SinceAnswer: t.now.Sub(t.answeredAt), HasAnswered: t.answers > 0}
	for _, c := range t.conns {
		if c.unread > 0 || c.isPolling {
			w.Open = append(w.Open, t.now.Sub(c.receivedAt))
		}
	}
	slices.Sort(w.Open)
	return w, nil
}
