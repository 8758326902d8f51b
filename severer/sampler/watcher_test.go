package sampler

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

func TestOnlyClientsAreCounted(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{
		"10.0.0.7:1", "10.0.0.8:1", "[fd00::7]:1", // clients
		"10.0.9.9:1", "10.0.0.1:1", // an observer, and the pod itself
	}}
	w, reported := newTestWatcher(p)
	if wait := w.runDueScans(t.Context(), time.Unix(1, 0)); wait != quickScanInterval {
		t.Errorf("the next check is in %v", wait)
	}
	o := (*reported)[0]
	if o.Result != wire.ProbeOK || o.Connections == nil || *o.Connections != 3 || o.Incarnation != "u" || o.Address != "10.0.0.1:8080" || !o.Since.Equal(time.Unix(1, 0)) {
		t.Errorf("got report %+v", o)
	}
	// Listening sockets are listed for both IP versions, and connections only for the version on
	// which the application listens.
	if len(p.queries) != 2 || p.queries[0].Families != nil || len(p.queries[1].Families) != 1 || !p.queries[1].WithTCPInfo || p.queries[1].LocalPort != 8080 {
		t.Errorf("got queries %+v, want one for listening sockets and one for connections to port 8080", p.queries)
	}
}

func TestEveryConnectionCountIsReportedDuringFailover(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}
	w, reported := newTestWatcher(p)
	w.isMovingClients = func() bool { return true }
	for n := range 3 {
		if wait := w.runDueScans(t.Context(), time.Unix(1, 0).Add(time.Duration(n)*minConnCountInterval)); wait != quickScanInterval {
			t.Errorf("the next check is in %v", wait)
		}
		if o := (*reported)[len(*reported)-1]; len(*reported) != n+1 || *o.Connections != n+1 {
			t.Errorf("after check %d: got reports %+v, want a new one with the current number of connections", n, *reported)
		}
		p.clients = append(p.clients, fmt.Sprintf("10.0.0.8:%d", n+1))
	}
}

func TestFullQueueIsCheckedSooner(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Length: 9, Limit: 8}, clients: []string{"10.0.0.7:1"}}
	w, reported := newTestWatcher(p)
	now := time.Unix(1, 0)
	for range 4 {
		p.bytesReceived, p.bytesRead = p.bytesReceived+1, p.bytesRead+1
		if wait := w.runDueScans(t.Context(), now); wait != backlogFullScanInterval {
			t.Fatalf("the next check is in %v", wait)
		}
		now = now.Add(backlogFullScanInterval)
	}
	last := (*reported)[len(*reported)-1]
	if (*reported)[0].Result != wire.ProbeOK || last.Result != wire.ProbeAcceptQueueFull || !last.Since.Equal(time.Unix(2, 0)) || last.Detail == "" {
		t.Errorf("got reports %+v", *reported)
	}
}

func TestFailedSocketReadIsReportedWithReason(t *testing.T) {
	for _, tt := range []struct {
		name      string
		listErr   error
		refused   string
		wantRetry time.Duration
		want      string
	}{
		{"no namespace", fmt.Errorf("looking: %w", sockets.ErrNoNamespace), "", namespaceReopenDelay, "looking: " + sockets.ErrNoNamespace.Error()},
		{"no privilege", sockets.ErrNotPermitted, "", kernelRefusalRetryDelay, sockets.ErrNotPermitted.Error()},
		{"a kernel that can't", sockets.ErrUnsupported, "", kernelRefusalRetryDelay, sockets.ErrUnsupported.Error()},
		{"a pod that is refused", nil, "take hostNetwork off it", waitForever, "take hostNetwork off it"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, listErr: tt.listErr}
			w, reported := newTestWatcher(p)
			w.target.Refused = tt.refused
			if wait := w.runDueScans(t.Context(), time.Unix(1, 0)); wait != tt.wantRetry {
				t.Errorf("the next check is in %v, want %v", wait, tt.wantRetry)
			}
			if o := (*reported)[0]; len(*reported) != 1 || o.Result != wire.ProbeSocketsUnreadable || o.Detail != tt.want || o.Connections != nil {
				t.Errorf("got reports %+v", *reported)
			}
			if tt.listErr == nil {
				return
			}
			p.listErr = nil
			w.runDueScans(t.Context(), time.Unix(20, 0))
			if o := (*reported)[1]; o.Result != wire.ProbeOK || !o.Since.Equal(time.Unix(20, 0)) {
				t.Errorf("after the error ended: got report %+v, want OK", o)
			}
		})
	}
}

// The namespace may be from an earlier sandbox of the pod.
func TestNetworkNamespaceWithoutListenerIsReopened(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}}
	w, _ := newTestWatcher(p)
	noListener := podSocketsFunc(func(q sockets.Query) error { return nil })
	entered := 0
	w.openNamespace = func(context.Context, []netip.Addr) (podSockets, error) { entered++; return noListener, nil }
	now := time.Unix(1, 0)
	for range 25 {
		w.runDueScans(t.Context(), now)
		now = now.Add(quickScanInterval)
	}
	if entered != 3 {
		t.Errorf("the namespace was entered %d times in 25 s, want 3", entered)
	}
}

// If the network namespace of a pod changes, another process may run in it. The same is true if the watcher
// hasn't scanned the namespace for some time.
func TestSocketHistoryIsDroppedWithNetworkNamespace(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1", "10.0.0.8:1"}}
	w, reported := newTestWatcher(p)
	now := time.Unix(1, 0)
	for range 5 {
		p.bytesReceived, p.bytesRead = p.bytesReceived+1, p.bytesRead+1
		now = now.Add(w.runDueScans(t.Context(), now))
	}
	p.listErr = errors.New("interrupted")
	now = now.Add(w.runDueScans(t.Context(), now))
	p.listErr = nil
	p.clients = []string{"10.0.0.7:2", "10.0.0.8:2"}
	p.bytesReceived, p.bytesRead = 0, 0
	w.runDueScans(t.Context(), now)
	p.bytesReceived = 1
	for range 20 {
		now = now.Add(backlogFullScanInterval)
		w.runDueScans(t.Context(), now)
		if o := (*reported)[len(*reported)-1]; o.Result != wire.ProbeOK {
			t.Fatalf("got report %+v", o)
		}
	}
	if p.closeCalls != 1 {
		t.Errorf("the namespace was closed %d times, want once", p.closeCalls)
	}
}

type podSocketsFunc func(sockets.Query) error

func (f podSocketsFunc) List(_ context.Context, q sockets.Query, _ func(sockets.Socket) error) error {
	return f(q)
}
func (podSocketsFunc) Refresh(context.Context, []sockets.Socket, func(sockets.Socket)) error {
	return nil
}
func (podSocketsFunc) CountInUse() (int, error) { return 0, sockets.ErrUnsupported }
func (podSocketsFunc) Close() error             { return nil }

func (p *fakePodSockets) fullScanCount() int {
	n := 0
	for _, q := range p.queries {
		if !slices.Contains(q.States, sockets.Listen) {
			n++
		}
	}
	return n
}

func TestAllConnectionsAreCheckedOnlyIfDataWaits(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1", "10.0.0.8:1", "10.0.9.9:1"}}
	w, reported := newTestWatcher(p)
	now := time.Unix(1, 0)
	simulate := func(scans int, visit func()) (wait time.Duration) {
		for range scans {
			visit()
			wait = w.runDueScans(t.Context(), now)
			now = now.Add(wait)
		}
		return wait
	}
	p.clock = &now
	readAll := func() { p.bytesReceived += 5; p.bytesRead, p.answeredAt = p.bytesReceived, now }
	simulate(600, readAll)
	if n := p.fullScanCount(); n < 6 || n > 8 {
		t.Errorf("in 10 minutes without a change, all connections were listed %d times, want 6 to 8", n)
	}
	if p.refreshedConns < 2*500 {
		t.Errorf("single connections were checked %d times, want at least 1000", p.refreshedConns)
	}
	// There is unread data for a moment, but the application reads it before the next scan.
	before := p.fullScanCount()
	simulate(60, func() {
		p.bytesReceived += 5
		p.bytesRead, p.answeredAt = p.bytesReceived-p.bytesReceived%2*5, now
	})
	if n := p.fullScanCount() - before; n > 4 {
		t.Errorf("because of bytes that were unread for a moment, all connections were listed %d times, want at most 4", n)
	}
	if o := (*reported)[len(*reported)-1]; o.Result != wire.ProbeOK {
		t.Errorf("got report %+v, want OK", o)
	}
	// The application stops reading.
	simulate(5, readAll)
	began := now
	for now.Sub(began) < 5*time.Second && (*reported)[len(*reported)-1].Result != wire.ProbeInputUnread {
		simulate(1, func() { p.bytesReceived++ })
	}
	if took := now.Sub(began); took > quickScanInterval+meter.PromptTime+w.target.Window+readGracePeriod+2*backlogFullScanInterval {
		t.Errorf("unread bytes weren't reported within %v, the last report is %+v", took, (*reported)[len(*reported)-1])
	}
	if wait := simulate(1, func() { p.bytesReceived++ }); wait != backlogFullScanInterval {
		t.Errorf("the next check is in %v", wait)
	}
	simulate(3, readAll)
	if o, wait := (*reported)[len(*reported)-1], simulate(1, readAll); o.Result != wire.ProbeOK || wait != quickScanInterval {
		t.Errorf("after the pod reads again: got report %+v and the next check in %v, want OK and calm", o, wait)
	}
}

func TestConnectionsAreRecountedAfterChangeOrSilence(t *testing.T) {
	addClients := func(n int) func(*fakePodSockets) {
		return func(p *fakePodSockets) {
			for i := range n {
				p.clients = append(p.clients, fmt.Sprintf("10.0.1.%d:1", i+1))
			}
		}
	}
	for _, c := range []struct {
		name   string
		change func(*fakePodSockets)
		quiet  bool // no more data arrives after that
		// soon is the number of full scans in the next maxConnCountInterval, and later in the maxConnCountAge after
		// that.
		soon, later int
	}{
		{"nothing", addClients(0), false, 0, 1},
		{"5 % more connections", addClients(1), false, 0, 1},
		{"more than 10 % more connections", addClients(3), false, 1, 1},
		{"the kernel doesn't count new connections", func(p *fakePodSockets) { p.failCountInUse = true }, false, 1, 10},
		{"no new data", addClients(0), true, 1, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}}
			for n := range 20 {
				p.clients = append(p.clients, fmt.Sprintf("10.0.0.%d:1", n+10))
			}
			w, _ := newTestWatcher(p)
			now, quiet := time.Unix(1, 0), false
			simulate := func(d time.Duration) (fullScans int) {
				before := p.fullScanCount()
				for end := now.Add(d); now.Before(end); {
					if !quiet {
						p.bytesReceived, p.bytesRead, p.answeredAt = p.bytesReceived+1, p.bytesRead+1, now
					}
					p.clock, p.info.TimeSinceLastReceive = &now, now.Sub(p.answeredAt)
					now = now.Add(w.runDueScans(t.Context(), now))
				}
				return p.fullScanCount() - before
			}
			simulate(2 * time.Minute)
			c.change(p)
			quiet = c.quiet
			if n := simulate(maxConnCountInterval); n != c.soon {
				t.Errorf("soon after the change, all connections were listed %d times, want %d", n, c.soon)
			}
			if n := simulate(maxConnCountAge); n < c.later || n > c.later+1 {
				t.Errorf("later, all connections were listed %d times, want %d", n, c.later)
			}
			if *w.lastReportedObservation.Connections != len(p.clients) {
				t.Errorf("reported %d connections, want %d", *w.lastReportedObservation.Connections, len(p.clients))
			}
		})
	}
}

// If all sampled connections have ended, the next full scan must follow soon.
func TestEndedSampleConnectionsAreReplacedSoon(t *testing.T) {
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1", "10.0.0.8:1"}}
	w, _ := newTestWatcher(p)
	now := time.Unix(1, 0)
	simulate := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); {
			p.bytesReceived, p.bytesRead, p.clock, p.answeredAt = p.bytesReceived+1, p.bytesRead+1, &now, now
			now = now.Add(w.runDueScans(t.Context(), now))
		}
	}
	simulate(10 * time.Minute)
	for w.nextConnCountAt.Sub(now) < maxConnCountInterval-5*time.Second { // advance to just after a full scan
		simulate(quickScanInterval)
	}
	before := p.fullScanCount()
	p.clients = []string{"10.0.0.7:2", "10.0.0.8:2"}
	simulate(shortConnRecountDelay + 2*quickScanInterval)
	if n := p.fullScanCount() - before; n != 1 || len(w.sample.active) != 2 {
		t.Errorf("all connections were listed %d times, and %d are checked singly; want 1 and 2", n, len(w.sample.active))
	}
	p.clients = nil
	before = p.fullScanCount()
	simulate(maxConnCountInterval)
	if n := p.fullScanCount() - before; n > 2 {
		t.Errorf("without new clients, all connections were listed %d times in %v, want at most 2", n, maxConnCountInterval)
	}
}

func TestConnectionCountIsReportedAfterLargeChange(t *testing.T) {
	for _, tt := range []struct {
		reported, count int
		since           time.Duration
		want            bool
	}{
		{100, 100, time.Second, false},
		{100, 110, largeConnChangeReportInterval, true},
		{100, 90, largeConnChangeReportInterval, true},
		{100, 200, largeConnChangeReportInterval - 1, false}, // too soon after the last report
		{100, 109, largeConnChangeReportInterval, false},
		{5, 9, largeConnChangeReportInterval, false}, // nearly twice as many, but still few
		{1000, 1099, largeConnChangeReportInterval, false},
		{1000, 1099, smallConnChangeReportInterval, true},
		{0, 10, largeConnChangeReportInterval, true},
	} {
		if got := shouldReportConnCount(tt.reported, tt.count, tt.since); got != tt.want {
			t.Errorf("%d connections after %d, %v later: got worth reporting %v", tt.count, tt.reported, tt.since, got)
		}
	}
	// The reported number stays the same all the time, so nothing is written to etcd.
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}
	w, reported := newTestWatcher(p)
	w.runDueScans(t.Context(), time.Unix(1, 0))
	p.clients = append(p.clients, "10.0.0.8:1")
	w.runDueScans(t.Context(), time.Unix(30, 0))
	w.runDueScans(t.Context(), time.Unix(35, 0))
	w.runDueScans(t.Context(), time.Unix(60, 0))
	var counts []int
	for _, o := range *reported {
		counts = append(counts, *o.Connections)
	}
	if fmt.Sprint(counts) != "[1 1 2 2]" {
		t.Errorf("reported %v connections, want [1 1 2 2]", counts)
	}
}

// If only the agent on the pod's own node can probe the pod, the sampler reports whether that agent's
// request was answered.
func TestUnansweredAgentProbeIsReported(t *testing.T) {
	const client, observer = "10.0.0.7:1", "10.0.9.9:1"
	for _, tt := range []struct {
		name    string
		from    string
		sent    time.Duration // how long ago; negative means never
		waited  time.Duration
		awaited bool
		want    wire.ProbeResult
	}{
		{"the agent's request is unanswered for too long", observer, -1, 1500 * time.Millisecond, true, wire.ProbeUnanswered},
		{"the agent's request is unanswered, on a connection with earlier answers", observer, 3 * time.Second, 1500 * time.Millisecond, true, wire.ProbeUnanswered},
		{"the agent's request is unanswered for a short time", observer, -1, 900 * time.Millisecond, true, wire.ProbeOK},
		{"the pod has answered the agent's request", observer, time.Second, 1500 * time.Millisecond, true, wire.ProbeOK},
		{"a client's request doesn't count", client, -1, 1500 * time.Millisecond, true, wire.ProbeOK},
		{"agents on other nodes observe the pod too", observer, -1, 1500 * time.Millisecond, false, wire.ProbeOK},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{tt.from}, bytesReceived: 10, bytesRead: 10}
			p.info = sockets.TCPInfo{TimeSinceLastReceive: tt.waited, TimeSinceLastSend: tt.waited}
			if tt.sent >= 0 {
				p.info.BytesAcked, p.info.TimeSinceLastSend = 100, tt.sent
			}
			w, reported := newTestWatcher(p)
			w.target.Silence = 1400 * time.Millisecond
			w.doesControllerNeedScans = func() bool { return tt.awaited }
			wait := w.runDueScans(t.Context(), time.Unix(1, 0))
			if o := (*reported)[0]; o.Result != tt.want {
				t.Errorf("got report %+v", o)
			}
			if tt.awaited && wait != backlogFullScanInterval {
				t.Errorf("the next check is in %v", wait)
			}
		})
	}
}

func (podSocketsFunc) ListConntrack(func(sockets.ConntrackEntry)) error { return nil }
func (podSocketsFunc) NamespaceInode() (uint64, error)                  { return 1, nil }

func TestSampleHasTheMostRecentConnectionsAndSomeOthers(t *testing.T) {
	var s connSample
	for n := range 200 {
		s.add(sockets.Socket{Cookie: uint64(n), TCPInfo: &sockets.TCPInfo{TimeSinceLastReceive: time.Duration(200-n) * time.Second}}, nil)
	}
	if len(s.active) != activeConns || s.active[0].Cookie != 199 || s.active[activeConns-1].Cookie != 200-activeConns || len(s.spare) != maxSpareConns {
		t.Errorf("got %+v and %d spare connections", s.active, len(s.spare))
	}
}

func TestGrowingNumberOfWaitingClientsCausesFewReports(t *testing.T) {
	var r waitReport
	reports := map[string]bool{}
	for scan := range 120 {
		age := time.Duration(scan) * backlogFullScanInterval
		r.setWaiting(time.Unix(1, 0).Add(age), scan+1, age, true)
		reports[fmt.Sprint(r.count, r.Longest)] = true
	}
	if len(reports) > 30 || r.count < 96 {
		t.Errorf("got %d reports in a minute, the last with %d of 120 clients", len(reports), r.count)
	}
}

func TestALargeChangeThatWasHeldBackIsReportedSoon(t *testing.T) {
	now := time.Unix(1, 0)
	p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}}
	w, _ := newTestWatcher(p)
	w.connCountInterval = maxConnCountInterval
	w.runDueScans(t.Context(), now)
	for n := range 50 {
		p.clients = append(p.clients, fmt.Sprint("10.0.0.7:", n+1))
	}
	for range 8 {
		now = now.Add(quickScanInterval)
		w.runDueScans(t.Context(), now)
	}
	if n := *w.lastReportedObservation.Connections; n != 50 {
		t.Errorf("after 8 s, %d connections are reported, want 50", n)
	}
}

func (podSocketsFunc) CountRequests(outcomes.Target) (outcomes.Tap, error) {
	return nil, outcomes.ErrTurnedOff
}
