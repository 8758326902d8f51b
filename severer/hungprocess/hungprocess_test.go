package hungprocess

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	checkInterval, hungAfter = 500 * time.Millisecond, 8 * time.Second
	otherPort                = 90
	// The process IDs of a fakePod. All hold the listening socket.
	primary, goodWorker, testedWorker = 1, 2, 3
)

var (
	podAddress   = netip.MustParseAddrPort("10.0.0.1:80")
	agentAddress = netip.MustParseAddr("10.0.0.99")
	testPod      = podconns.Pod{Port: 80, OtherPorts: []uint16{otherPort}, Observers: map[netip.Addr]bool{agentAddress: true}}
)

// fakePod has a primary process and two workers. The test describes the connections of testedWorker.
type fakePod struct {
	processes map[int]*Process
	activity  map[int]Activity
	sockets   []*sockets.Socket
	now       time.Time
	detector  Detector
}

func newFakePod() *fakePod {
	p := &fakePod{processes: map[int]*Process{}, activity: map[int]Activity{}, now: time.Unix(1000, 0)}
	for _, id := range []int{primary, goodWorker, testedWorker} {
		p.processes[id] = &Process{ID: id, IDInContainer: id, Name: "node"}
	}
	p.listen(primary, goodWorker, testedWorker)
	return p
}

func (p *fakePod) listen(holders ...int) { p.add(sockets.Socket{State: sockets.Listen}, holders...) }

func (p *fakePod) add(s sockets.Socket, holders ...int) *sockets.Socket {
	s.Local, s.Cookie = podAddress, uint64(len(p.sockets)+1)
	for _, id := range holders {
		s.Inode = uint32(s.Cookie)
		p.processes[id].SocketInodes = append(p.processes[id].SocketInodes, s.Inode)
	}
	p.sockets = append(p.sockets, &s)
	return &s
}

// idle adds a connection on which the application has answered a request a minute ago.
func (p *fakePod) idle(holders ...int) *sockets.Socket {
	info := &sockets.TCPInfo{BytesReceived: 100, BytesAcked: 100, TimeSinceLastSend: time.Minute, TimeSinceLastReceive: time.Minute}
	return p.add(sockets.Socket{State: sockets.Established, TCPInfo: info}, holders...)
}

// unanswered adds a connection with a request that the application has just read.
func (p *fakePod) unanswered(holders ...int) *sockets.Socket {
	s := p.idle(holders...)
	s.TCPInfo.BytesReceived, s.TCPInfo.TimeSinceLastReceive = 200, 0
	return s
}

// unread adds a connection with a request that has just arrived.
func (p *fakePod) unread(holders ...int) *sockets.Socket {
	s := p.unanswered(holders...)
	s.ReadQueue = 100
	return s
}

// neverRead adds a new connection with its first request.
func (p *fakePod) neverRead(holders ...int) *sockets.Socket {
	return p.add(sockets.Socket{State: sockets.Established, ReadQueue: 100, TCPInfo: &sockets.TCPInfo{BytesReceived: 100}}, holders...)
}

func (p *fakePod) IsAnyStopped() bool                { return false }
func (*fakePod) CPUTimes() (none CPUTimes)           { return none }
func (p *fakePod) Count() int                        { return len(p.processes) }
func (p *fakePod) Activity(id int) (Activity, error) { return p.activity[id], nil }
func (p *fakePod) List() (all []Process, err error) {
	for _, process := range p.processes {
		all = append(all, *process)
	}
	return all, nil
}

type fakeNamespace struct{ *fakePod }

func (n fakeNamespace) List(_ context.Context, q sockets.Query, visit func(sockets.Socket) error) error {
	for _, s := range n.sockets {
		if !slices.Contains(q.States, s.State) {
			continue
		}
		if err := visit(*s); err != nil {
			return err
		}
	}
	return nil
}

// checkFor checks the pod for some time, and returns the last result. It calls step before each check.
func (p *fakePod) checkFor(t *testing.T, d time.Duration, step func()) (r Result) {
	t.Helper()
	for end := p.now.Add(d); !p.now.After(end); p.now = p.now.Add(checkInterval) {
		if step != nil {
			step()
		}
		var err error
		if r, err = p.detector.Check(t.Context(), fakeNamespace{p}, p, testPod, hungAfter, p.now); err != nil {
			t.Fatal(err)
		}
		for _, s := range p.sockets {
			if s.TCPInfo != nil {
				s.TCPInfo.TimeSinceLastSend += checkInterval
				s.TCPInfo.TimeSinceLastReceive += checkInterval
			}
		}
	}
	return r
}

// closableOf returns the connections that the severer closes with runningRequestsAfter: 60s.
func closableOf(r Result) (closable []sockets.Socket) {
	limits := policy.Limits{Running: policy.DefaultRunningLimit, ResetsWrites: true}
	for _, c := range r.Overdue {
		if limits.FateAfter(c.HungFor, podconns.Counters(c.Socket).Describe(c.UnreadFor)) == policy.Close {
			closable = append(closable, c.Socket)
		}
	}
	return closable
}

func TestOnlyConnectionsOfAHungProcessAreClosable(t *testing.T) {
	type conns = []*sockets.Socket
	twoUnread := func(p *fakePod) conns { return conns{p.unread(testedWorker), p.unread(testedWorker)} }
	for _, c := range []struct {
		name string
		// prepare returns the connections to close, and what happens between two checks.
		prepare func(p *fakePod) (closable conns, step func())
		waiting int
	}{
		{"a stopped worker keeps only the request that it has read", func(p *fakePod) (conns, func()) {
			p.processes[testedWorker].IsStopped = true
			p.unanswered(goodWorker)
			p.unanswered(testedWorker)
			return conns{p.unread(testedWorker), p.idle(testedWorker)}, nil
		}, 2},
		{"a blocked worker loses its idle connections too", func(p *fakePod) (conns, func()) {
			return append(twoUnread(p), p.idle(testedWorker)), nil
		}, 2},
		{"a probe stays", func(p *fakePod) (conns, func()) {
			p.unread(testedWorker).Remote = netip.AddrPortFrom(agentAddress, 1)
			return twoUnread(p), nil
		}, 2},
		{"the primary process has passed a connection to the hung worker", func(p *fakePod) (conns, func()) {
			return append(twoUnread(p), p.neverRead(primary)), nil
		}, 3},
		{"a good worker postpones an upload while another worker hangs", func(p *fakePod) (conns, func()) {
			p.idle(goodWorker)
			p.neverRead(goodWorker)
			return twoUnread(p), nil
		}, 2},
		{"a stopped worker has an accept queue of its own", func(p *fakePod) (conns, func()) {
			p.processes[testedWorker].IsStopped = true
			p.listen(testedWorker)
			return conns{p.neverRead()}, nil
		}, 1},
		{"a stopped worker has read its only request", func(p *fakePod) (conns, func()) {
			p.processes[testedWorker].IsStopped = true
			p.unanswered(testedWorker)
			return nil, nil
		}, 1},
		{"a blocked worker has an accept queue of its own", func(p *fakePod) (conns, func()) {
			p.listen(testedWorker)
			return append(twoUnread(p), p.neverRead()), nil
		}, 3},
		{"a blocked program is the only one on another port", func(p *fakePod) (conns, func()) {
			all := conns{p.add(sockets.Socket{State: sockets.Listen}, testedWorker), p.neverRead(), p.neverRead()}
			for _, s := range all {
				s.Local = netip.AddrPortFrom(s.Local.Addr(), otherPort)
			}
			return all[1:], nil
		}, 2},
		{"a worker computes, and a library's thread polls", func(p *fakePod) (conns, func()) {
			return twoUnread(p), func() {
				p.activity[testedWorker] = Activity{IsMainThreadRunning: true, NetworkWakeups: p.activity[testedWorker].NetworkWakeups + 1}
			}
		}, 2},
		{"other workers empty the shared accept queue sooner or later", func(p *fakePod) (conns, func()) {
			p.processes[testedWorker].IsStopped = true
			p.neverRead()
			return nil, nil
		}, 0},
		{"a database process has a long query, and the next one in its pipeline", func(p *fakePod) (conns, func()) {
			p.unread(testedWorker)
			p.unread(goodWorker)
			return nil, nil
		}, 0},
		{"a worker has only long polls", func(p *fakePod) (conns, func()) {
			p.unanswered(testedWorker)
			p.unanswered(testedWorker)
			return nil, nil
		}, 0},
		{"an idle event loop postpones two uploads", func(p *fakePod) (conns, func()) {
			twoUnread(p)
			p.activity[testedWorker] = Activity{IsEventLoopIdle: true}
			return nil, nil
		}, 0},
		{"a threaded worker postpones two uploads, and looks for new connections", func(p *fakePod) (conns, func()) {
			twoUnread(p)
			return nil, func() {
				p.activity[testedWorker] = Activity{NetworkWakeups: p.activity[testedWorker].NetworkWakeups + 1}
			}
		}, 0},
		{"a worker reads one of two uploads slowly", func(p *fakePod) (conns, func()) {
			upload := twoUnread(p)[0]
			return nil, func() { upload.TCPInfo.BytesReceived++ }
		}, 0},
		{"a worker postpones two uploads, and sends a download", func(p *fakePod) (conns, func()) {
			twoUnread(p)
			download := p.idle(testedWorker)
			return nil, func() { download.TCPInfo.BytesAcked++ }
		}, 0},
		{"a slow worker reads the requests of clients that have left", func(p *fakePod) (conns, func()) {
			twoUnread(p)
			abandoned := p.unread(testedWorker)
			abandoned.State = sockets.CloseWait
			return nil, func() { abandoned.TCPInfo.BytesReceived++ }
		}, 0},
		{"a worker postpones two uploads, and accepts connections", func(p *fakePod) (conns, func()) {
			twoUnread(p)
			return nil, func() { p.idle(testedWorker) }
		}, 0},
		{"a stopped child has inherited the connections of a worker", func(p *fakePod) (conns, func()) {
			p.processes[testedWorker].IsStopped = true
			p.unread(goodWorker, testedWorker)
			return nil, nil
		}, 0},
		{"the whole pod is stopped", func(p *fakePod) (conns, func()) {
			for _, process := range p.processes {
				process.IsStopped = true
			}
			twoUnread(p)
			return nil, nil
		}, 0},
		{"the other processes serve other ports", func(p *fakePod) (conns, func()) {
			p.processes[primary].SocketInodes, p.processes[goodWorker].SocketInodes = []uint32{900}, []uint32{901}
			twoUnread(p)
			return nil, nil
		}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newFakePod()
			closable, step := c.prepare(p)
			if r := p.checkFor(t, hungAfter-checkInterval, step); len(closableOf(r)) > 0 || r.Description != "" {
				t.Fatalf("got %+v before %v", r, hungAfter)
			}
			r := p.checkFor(t, 0, step)
			isClosable := func(s sockets.Socket, want *sockets.Socket) bool { return s.Cookie == want.Cookie }
			if !slices.EqualFunc(closableOf(r), closable, isClosable) || r.WaitingConns != c.waiting || (r.Description != "") != (c.waiting > 0) {
				t.Errorf("got %+v, want %d closable and %d waiting connections", r, len(closable), c.waiting)
			}
			if r := p.checkFor(t, 45*time.Second, step); len(closableOf(r)) != len(closable) {
				t.Errorf("45 s later, got %+v", r)
			}
		})
	}
}

func TestAWorkerThatRunsARequestKeepsItAtEachDeadline(t *testing.T) {
	p := newFakePod()
	request := p.unanswered(testedWorker)
	p.unread(testedWorker)
	p.unread(testedWorker)
	p.neverRead(primary)
	wantClosedAfter := func(d time.Duration, want int) {
		t.Helper()
		if r := p.checkFor(t, d-2*checkInterval, nil); len(closableOf(r)) > 0 {
			t.Errorf("before %v, got %+v", d, r)
		}
		if r := p.checkFor(t, checkInterval, nil); len(closableOf(r)) != want || r.WaitingConns != 4 {
			t.Errorf("after %v, got %+v, want %d closable connections", d, r, want)
		}
	}
	wantClosedAfter(hungAfter, 3)
	request.TCPInfo.BytesReceived++ // it goes on by itself, and stalls again
	wantClosedAfter(hungAfter+checkInterval, 3)
}

func TestOldDataHardlyShortensTheWait(t *testing.T) {
	p := newFakePod()
	p.processes[testedWorker].IsStopped = true
	p.unread(testedWorker).TCPInfo.TimeSinceLastReceive = time.Hour
	if r := p.checkFor(t, hungAfter-2*time.Second, nil); len(closableOf(r)) > 0 {
		t.Errorf("got %+v too early", r)
	}
	if r := p.checkFor(t, 0, nil); len(closableOf(r)) != 1 || r.Description != `process 3 ("node") is stopped` {
		t.Errorf("got %+v, want the connection", r)
	}
}

func TestAProcessStaysHungUntilItWorks(t *testing.T) {
	p := newFakePod()
	request := p.unanswered(testedWorker)
	p.unread(testedWorker)
	p.unread(testedWorker)
	if r := p.checkFor(t, hungAfter, nil); !r.IsProven {
		t.Fatalf("got %+v, want a proven hang", r)
	}
	p.sockets = p.sockets[:2] // the severer has closed them
	if r := p.checkFor(t, 45*time.Second, nil); r.Description == "" || r.WaitingConns != 1 || r.IsProven || len(closableOf(r)) > 0 {
		t.Errorf("got %+v, want one waiting connection that stays open", r)
	}
	if r := p.checkFor(t, 15*time.Second, nil); len(closableOf(r)) != 1 {
		t.Errorf("after a minute, got %+v, want the request closed", r)
	}
	request.TCPInfo.BytesAcked += 100
	if r := p.checkFor(t, 0, nil); r.WaitingConns > 0 || r.Description != "" {
		t.Errorf("got %+v after the process has answered", r)
	}
}

func TestAPortOfASeparateProgramIsFound(t *testing.T) {
	for holder, want := range map[int][]uint16{testedWorker: {}, 4: {otherPort}} {
		p := newFakePod()
		p.processes[4] = &Process{ID: 4}
		p.add(sockets.Socket{State: sockets.Listen}, holder).Local = netip.AddrPortFrom(podAddress.Addr(), otherPort)
		if got, err := PortsOfOtherProcesses(t.Context(), fakeNamespace{p}, p, testPod); err != nil || !slices.Equal(got, want) {
			t.Errorf("if process %d listens, got %v and the error %v, want %v", holder, got, err, want)
		}
	}
}

func TestAnOldRequestOfAStoppedProcessGetsItsWholeTime(t *testing.T) {
	p := newFakePod()
	p.unanswered(testedWorker)
	p.checkFor(t, 2*policy.DefaultRunningLimit, nil)
	p.processes[testedWorker].IsStopped = true
	if r := p.checkFor(t, policy.DefaultRunningLimit-time.Second, nil); len(closableOf(r)) != 0 {
		t.Errorf("a stall of under a minute closes %d connections", len(closableOf(r)))
	}
	if r := p.checkFor(t, time.Second, nil); len(closableOf(r)) != 1 {
		t.Errorf("after a minute, %d connections close, want 1", len(closableOf(r)))
	}
}
