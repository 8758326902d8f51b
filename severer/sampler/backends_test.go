package sampler

import (
	"context"
	"math/bits"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// innerConn is a connection to the backend of a proxiedPod.
type innerConn struct {
	id                uint32
	arrivedAt, doneAt time.Time // doneAt is zero until the backend has accepted and read the request
	hasCallerLeft     bool
}

// outerRequest waits for its innerConn. If that is nil or only a cache, the pod answers at doneAt.
type outerRequest struct {
	askedAt, doneAt time.Time
	inner           *innerConn
}

// proxiedPod has a proxy on the main port, and a backend with workers. The modelPod has the clock and the watcher.
type proxiedPod struct {
	*modelPod
	isUnix, hidesStatus bool
	// A backend that readsOnly accepts and reads all requests. One that isDown doesn't listen.
	readsOnly, isDown bool
	workers           int
	timeout           time.Duration
	listener          uint32
	inner             []*innerConn
	open              []outerRequest
	counts            outcomes.Counts
	looks             int
}

// forEachBackend runs a test on loopback and on a Unix socket, with a pod that has worked for two minutes.
func forEachBackend(t *testing.T, test func(*testing.T, *proxiedPod)) {
	for _, name := range []string{"loopback", "unix"} {
		t.Run(name, func(t *testing.T) {
			p := &proxiedPod{modelPod: newModelPod(v1alpha1.ProbeSpec{}), isUnix: name == "unix", workers: 2, timeout: 20 * time.Second, listener: 1}
			p.watcher.openNamespace = func(context.Context, []netip.Addr) (podSockets, error) { return p, nil }
			p.run(t, 2*time.Minute, p.quickRequest)
			p.run(t, 250*time.Millisecond, nil)
			test(t, p)
		})
	}
}

func (p *proxiedPod) dialBackend() *innerConn {
	p.opens++
	p.inner = append(p.inner, &innerConn{id: p.opens, arrivedAt: p.now})
	return p.inner[len(p.inner)-1]
}

func (p *proxiedPod) quickRequest() {
	if p.isDown {
		p.answer(0, false)
	} else {
		p.open = append(p.open, outerRequest{askedAt: p.now, inner: p.dialBackend()})
	}
}

func (p *proxiedPod) longPoll() {
	p.open = append(p.open, outerRequest{askedAt: p.now, doneAt: p.now.Add(pollTime)})
}

// every returns clients that act at an interval.
func (p *proxiedPod) every(interval time.Duration, act func()) func() {
	return func() {
		if p.now.UnixNano()%int64(interval) == 0 {
			act()
		}
	}
}

func (p *proxiedPod) answer(wait time.Duration, isGood bool) {
	p.answeredAt = p.now
	p.counts.AnswerWaits[bits.Len64(uint64(wait.Milliseconds()))]++
	if isGood || p.hidesStatus {
		p.counts.Answered++
	} else {
		p.counts.Errors++
	}
}

// run calls clients four times a second. It returns the time until the first report of a stall behind the proxy, or 0.
func (p *proxiedPod) run(t *testing.T, d time.Duration, clients func()) time.Duration {
	return p.runWith(t, d, modelStep, clients)
}

func (p *proxiedPod) runWith(t *testing.T, d, workTime time.Duration, clients func()) (stallAfter time.Duration) {
	for passed := modelStep; passed <= d; passed += modelStep {
		if p.now = p.now.Add(modelStep); clients != nil && passed%(250*time.Millisecond) == 0 {
			clients()
		}
		p.forward()
		p.work(workTime)
		if !p.now.Before(p.nextScanAt) {
			p.nextScanAt = p.now.Add(p.watcher.runDueScans(t.Context(), p.now))
		}
		if stallAfter == 0 && p.showsStall() {
			stallAfter = passed
		}
	}
	return stallAfter
}

func (p *proxiedPod) isDone(c *innerConn) bool {
	return !p.isHung && !c.doneAt.IsZero() && !p.now.Before(c.doneAt)
}

func (p *proxiedPod) forward() {
	p.open = slices.DeleteFunc(p.open, func(r outerRequest) bool {
		wait, isOwn := p.now.Sub(r.askedAt), !r.doneAt.IsZero()
		isGood := isOwn && !p.now.Before(r.doneAt) || r.inner != nil && p.isDone(r.inner)
		if !isGood && (isOwn || wait < p.timeout && !p.isDown) {
			return false
		}
		if p.answer(wait, isGood); r.inner != nil {
			r.inner.hasCallerLeft = true
		}
		return true
	})
}

func (p *proxiedPod) work(workTime time.Duration) {
	p.inner = slices.DeleteFunc(p.inner, func(c *innerConn) bool { return p.isDown || p.isDone(c) })
	for i, c := range p.inner {
		if c.doneAt.IsZero() && (p.readsOnly || !p.isHung && i < p.workers) {
			c.doneAt = p.now.Add(workTime)
		}
	}
}

func (p *proxiedPod) lastReport() wire.Observation { return (*p.reported)[len(*p.reported)-1] }

func (p *proxiedPod) showsStall() bool { return p.showsHang() && p.lastReport().Waits.IsBehindProxy }

func (p *proxiedPod) List(ctx context.Context, q sockets.Query, visit func(sockets.Socket) error) error {
	if q.LocalPort != 8080 && slices.Contains(q.States, sockets.Listen) {
		p.looks++
	}
	if q.LocalPort == 8080 || p.isUnix || p.isDown {
		return p.modelPod.List(ctx, q, visit)
	}
	local := netip.MustParseAddrPort("127.0.0.1:3000")
	listener := sockets.Socket{State: sockets.Listen, Local: local, Inode: p.listener}
	for _, c := range p.inner {
		age := p.now.Sub(c.arrivedAt)
		s := sockets.Socket{
			State: sockets.Established, Local: local, Remote: netip.AddrPortFrom(local.Addr(), uint16(c.id)), Cookie: uint64(c.id), Inode: c.id,
			TCPInfo: &sockets.TCPInfo{BytesReceived: 100, DataSegmentsReceived: 1, TimeSinceLastReceive: age, TimeSinceLastSend: age},
		}
		if c.doneAt.IsZero() {
			s.Inode, s.ReadQueue, listener.ReadQueue = 0, 100, listener.ReadQueue+1
		}
		if c.hasCallerLeft { // the FIN counts as a byte
			s.State, s.ReadQueue, s.TCPInfo.BytesReceived = sockets.CloseWait, s.ReadQueue+1, 101
		}
		if slices.Contains(q.States, s.State) {
			_ = visit(s)
		}
	}
	if slices.Contains(q.States, sockets.Listen) {
		return visit(listener)
	}
	return nil
}

func (p *proxiedPod) ListUnix(visit func(sockets.UnixSocket)) error {
	if !p.isUnix || p.isDown {
		return nil
	}
	listener := sockets.UnixSocket{Path: "/run/app.sock", State: sockets.Listen, Inode: p.listener}
	for _, c := range p.inner {
		caller := c.id
		if c.hasCallerLeft {
			caller = 0
		}
		if c.doneAt.IsZero() {
			listener.Callers = append(listener.Callers, caller)
		} else {
			visit(sockets.UnixSocket{Path: listener.Path, State: sockets.Established, Callers: []uint32{caller}})
		}
	}
	visit(listener)
	return nil
}

func (p *proxiedPod) CountRequests(outcomes.Target) (outcomes.Tap, error) {
	return proxiedTap{modelTap{p.modelPod}, p}, nil
}

type proxiedTap struct {
	modelTap
	pod *proxiedPod
}

func (t proxiedTap) Read(_ uint16, counts *outcomes.Counts) error {
	*counts = t.pod.counts
	return nil
}

func (t proxiedTap) Waits(uint16) (outcomes.Waits, error) {
	w := outcomes.Waits{SinceAnswer: t.now.Sub(t.answeredAt), HasAnswered: !t.answeredAt.IsZero()}
	for _, r := range slices.Backward(t.pod.open) {
		w.Open = append(w.Open, t.now.Sub(r.askedAt))
	}
	return w, nil
}

// expectNoSignOfLife runs for some timeouts of the proxy. holds must be true all the time.
func (p *proxiedPod) expectNoSignOfLife(t *testing.T, holds func() bool) {
	t.Helper()
	workedAt := p.watcher.requests.backends.WorkedAt()
	for second := range 70 {
		p.run(t, time.Second, p.quickRequest)
		if w := &p.watcher.requests.backends; !holds() || !w.IsAwaited() || !w.WorkedAt().Equal(workedAt) || p.lastReport().Waits.UsualSilence > 0 {
			t.Fatalf("after %d s, the pod has worked at %v, and the report is %+v", second, w.WorkedAt(), p.lastReport())
		}
	}
}

func TestAStallBehindAProxyOutlastsItsErrors(t *testing.T) {
	for _, hidesStatus := range []bool{false, true} {
		forEachBackend(t, func(t *testing.T, p *proxiedPod) {
			p.isHung, p.hidesStatus = true, hidesStatus
			if after := p.run(t, 5*time.Second, p.quickRequest); after < 2*time.Second || after > 3*time.Second {
				t.Fatalf("the stall was reported after %v", after)
			}
			p.expectNoSignOfLife(t, p.showsStall)
			if p.run(t, 5*time.Minute, nil); !p.showsStall() {
				t.Fatalf("the pod has recovered without clients: %+v", p.lastReport())
			}
			p.isHung = false
			if p.run(t, 2*time.Second, nil); p.lastReport().Result != wire.ProbeOK || p.lastReport().Waits.IsBehindProxy {
				t.Errorf("the backend accepts again, and the report is %+v", p.lastReport())
			}
		})
	}
}

func TestASilenceBehindAProxyOutlastsItsErrors(t *testing.T) {
	forEachBackend(t, func(t *testing.T, p *proxiedPod) {
		p.isHung, p.readsOnly = true, true
		if after := p.run(t, 10*time.Second, p.quickRequest); after != 0 {
			t.Errorf("a backend that reads counts as stalled after %v", after)
		}
		p.expectNoSignOfLife(t, func() bool { return p.lastReport().Waits.Silence >= 8*time.Second })
		if p.run(t, 5*time.Minute, nil); p.lastReport().Waits.Silence < 8*time.Second {
			t.Errorf("the backend still has the requests, and the report is %+v", p.lastReport())
		}
	})
}

func TestAStallWithErrorsDoesNotBecomeUsual(t *testing.T) {
	forEachBackend(t, func(t *testing.T, p *proxiedPod) {
		p.isHung = true
		p.run(t, 30*time.Second, p.quickRequest)
		p.isHung = false
		if p.run(t, 30*time.Second, p.quickRequest); p.lastReport().Waits.UsualSilence > 0 {
			t.Errorf("the report is %+v", p.lastReport())
		}
		p.isHung = true
		if after := p.run(t, 5*time.Second, p.quickRequest); after == 0 || after > 3*time.Second {
			t.Errorf("the next stall was reported after %v", after)
		}
	})
}

func TestAStallLastsWhileTheBackendRestarts(t *testing.T) {
	forEachBackend(t, func(t *testing.T, p *proxiedPod) {
		p.isHung = true
		p.run(t, 5*time.Second, p.quickRequest)
		p.isHung, p.isDown = false, true
		if p.run(t, 30*time.Second, p.quickRequest); !p.showsStall() {
			t.Fatalf("the proxy answers 502, and the report is %+v", p.lastReport())
		}
		p.isDown, p.listener = false, 2
		if p.run(t, 2*time.Second, nil); p.showsHang() {
			t.Errorf("a new backend listens, and the report is %+v", p.lastReport())
		}
	})
}

func TestAPodThatWorksHasNoStallBehindAProxy(t *testing.T) {
	const second = time.Second
	for name, c := range map[string]struct {
		// isHung applies to the backend. workTime is that of each request to it.
		isHung   bool
		workTime time.Duration
		clients  func(*proxiedPod) func()
		maxLooks int
	}{
		"it is idle":         {clients: func(*proxiedPod) func() { return nil }},
		"it answers at once": {clients: func(p *proxiedPod) func() { return p.quickRequest }},
		"it has long polls":  {maxLooks: 8, clients: func(p *proxiedPod) func() { return p.longPoll }},
		"its workers are all busy": {workTime: 1500 * time.Millisecond, maxLooks: 20, clients: func(p *proxiedPod) func() {
			return func() {
				if len(p.open) < 8 {
					p.quickRequest()
				}
			}
		}},
		"one worker runs a long request": {workTime: 15 * second, maxLooks: 40, clients: func(p *proxiedPod) func() { return p.every(time.Minute, p.quickRequest) }},
		"a log shipper ignores a line for each poll": {isHung: true, maxLooks: 8, clients: func(p *proxiedPod) func() {
			return func() { p.longPoll(); p.dialBackend().hasCallerLeft = true }
		}},
		"a poll through the proxy lasts for minutes": {workTime: time.Hour, maxLooks: 125, clients: func(p *proxiedPod) func() {
			p.timeout = time.Hour
			p.quickRequest()
			return nil
		}},
		"a log shipper ignores a call for each request, and some requests are long": {isHung: true, maxLooks: 20, clients: func(p *proxiedPod) func() {
			quick := p.every(second, func() { p.answer(0, true); p.dialBackend() })
			firstLongAt := p.now.Add(30 * second)
			return func() {
				if quick(); !p.now.Before(firstLongAt) && p.now.Sub(firstLongAt)%time.Minute < 500*time.Millisecond {
					p.longPoll()
					p.dialBackend()
				}
			}
		}},
		"an exporter ignores its callers": {isHung: true, clients: func(p *proxiedPod) func() {
			return func() { p.answer(0, true); p.dialBackend() }
		}},
		"it waits a second for a hung cache": {isHung: true, maxLooks: 8, clients: func(p *proxiedPod) func() {
			return func() { p.open = append(p.open, outerRequest{p.now, p.now.Add(second), p.dialBackend()}) }
		}},
		"it mostly serves static files": {isHung: true, maxLooks: 20, clients: func(p *proxiedPod) func() {
			dynamic := p.every(2*second, p.quickRequest)
			return func() {
				for range 5 {
					p.answer(0, true)
				}
				dynamic()
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			forEachBackend(t, func(t *testing.T, p *proxiedPod) {
				p.isHung = c.isHung
				if after := p.runWith(t, 10*time.Minute, c.workTime, c.clients(p)); after != 0 || p.looks > c.maxLooks {
					t.Errorf("got a stall after %v, and %d looks", after, p.looks)
				}
			})
		})
	}
}

func TestOldInputOfAnotherProgramIsNoStall(t *testing.T) {
	forEachBackend(t, func(t *testing.T, p *proxiedPod) {
		p.isHung = true
		p.run(t, time.Second, func() { p.dialBackend() })
		p.run(t, time.Minute, nil)
		after := p.run(t, pollTime+2*time.Second, p.longPoll)
		// The queue of a Unix socket has no times, so only the first answers clear the pod.
		if after != 0 && !p.isUnix || p.showsHang() {
			t.Errorf("got a stall after %v, and the report %+v", after, p.lastReport())
		}
	})
}

func TestABackendThatClientsDoNotNeedIsSuspectOnlyAfterItHasMoved(t *testing.T) {
	forEachBackend(t, func(t *testing.T, p *proxiedPod) {
		loggedRequest := func() { p.open = append(p.open, outerRequest{p.now, p.now.Add(6 * time.Second), p.dialBackend()}) }
		p.isHung = true
		p.run(t, 250*time.Millisecond, loggedRequest)
		p.run(t, time.Minute, nil)
		if after := p.run(t, 2*time.Second, loggedRequest) + p.run(t, 6*time.Minute, nil); after != 0 {
			t.Fatalf("got a stall after %v", after)
		}
		p.isHung = false
		p.run(t, time.Minute, p.quickRequest)
		p.isHung = true
		if p.run(t, 5*time.Second, p.quickRequest) == 0 {
			t.Errorf("now clients wait for the backend, and the report is %+v", p.lastReport())
		}
	})
}

func TestABackendMayStartLaterThanItsProxy(t *testing.T) {
	forEachBackend(t, func(t *testing.T, p *proxiedPod) {
		p.restartWatcher(v1alpha1.ProbeSpec{})
		p.watcher.openNamespace = func(context.Context, []netip.Addr) (podSockets, error) { return p, nil }
		p.open, p.inner, p.counts, p.answeredAt, p.isDown = nil, nil, outcomes.Counts{}, time.Time{}, true
		after := p.run(t, 10*time.Second, p.quickRequest)
		p.isDown, p.isHung = false, true
		if after += p.run(t, 15*time.Second, p.quickRequest); after != 0 {
			t.Errorf("a backend that listens, but doesn't serve yet, has stalled after %v", after)
		}
	})
}
