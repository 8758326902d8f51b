package sampler

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockethealth"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestOnlyClientsAreCounted(t *testing.T) {
	p := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{
		"10.0.0.7:1", "10.0.0.8:1", "[fd00::7]:1", // clients
		"10.0.9.9:1", "127.0.0.1:1", "[::1]:1", "10.0.0.1:1", // an observer, the loopback interface, the pod itself
	}}
	w, told := newWatch(p)
	if wait := w.look(t.Context(), time.Unix(1, 0)); wait != calm {
		t.Errorf("the next check is in %v", wait)
	}
	o := (*told)[0]
	if o.Result != wire.ProbeOK || o.Connections == nil || *o.Connections != 3 || o.Incarnation != "u" || o.Address != "10.0.0.1:8080" || !o.Since.Equal(time.Unix(1, 0)) {
		t.Errorf("got report %+v", o)
	}
	// Listening sockets are listed for both IP versions, and connections only for the version on
	// which the server listens.
	if len(p.asked) != 2 || p.asked[0].Families != nil || len(p.asked[1].Families) != 1 || !p.asked[1].WithTCPInfo || p.asked[1].LocalPort != 8080 {
		t.Errorf("got queries %+v, want one for listening sockets and one for connections to port 8080", p.asked)
	}
}

func TestEveryConnectionCountIsReportedDuringFailover(t *testing.T) {
	p := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}
	w, told := newWatch(p)
	w.moving = func() bool { return true }
	for n := range 3 {
		if wait := w.look(t.Context(), time.Unix(1, 0).Add(time.Duration(n)*countFirst)); wait != calm {
			t.Errorf("the next check is in %v", wait)
		}
		if o := (*told)[len(*told)-1]; len(*told) != n+1 || *o.Connections != n+1 {
			t.Errorf("after check %d: got reports %+v, want a new one with the current number of connections", n, *told)
		}
		p.clients = append(p.clients, fmt.Sprintf("10.0.0.8:%d", n+1))
	}
}

func TestFullQueueIsCheckedSooner(t *testing.T) {
	p := &played{queue: sockets.AcceptQueue{Length: 9, Limit: 8}, clients: []string{"10.0.0.7:1"}}
	w, told := newWatch(p)
	now := time.Unix(1, 0)
	for range 4 {
		p.received, p.read = p.received+1, p.read+1
		if wait := w.look(t.Context(), now); wait != uneasy {
			t.Fatalf("the next check is in %v", wait)
		}
		now = now.Add(uneasy)
	}
	last := (*told)[len(*told)-1]
	if (*told)[0].Result != wire.ProbeOK || last.Result != wire.ProbeAcceptQueueFull || !last.Since.Equal(time.Unix(2, 0)) || last.Detail == "" {
		t.Errorf("got reports %+v", *told)
	}
}

// If a client has closed its side, it no longer counts as a client. The kernel counts this as an
// unread byte, which the server doesn't have to read.
func TestConnectionCloseIsNotCountedAsData(t *testing.T) {
	for _, tt := range []struct {
		name   string
		socket sockets.Socket
		want   sockethealth.Socket
	}{
		{"an established connection with unread bytes", sockets.Socket{State: sockets.Established, Inode: 1, ReadQueue: 3, Info: &sockets.TCPInfo{BytesReceived: 5, SinceReceived: time.Second}},
			sockethealth.Socket{BytesReceived: 5, BytesUnread: 3, SinceReceived: time.Second, IsAccepted: true, IsFromClient: true}},
		{"a connection that waits to be accepted", sockets.Socket{State: sockets.Established, Info: &sockets.TCPInfo{}}, sockethealth.Socket{IsFromClient: true}},
		{"closed by the client, and only the end is unread", sockets.Socket{State: sockets.CloseWait, Inode: 1, ReadQueue: 1, Info: &sockets.TCPInfo{BytesReceived: 6}},
			sockethealth.Socket{BytesReceived: 5, IsAccepted: true}},
		{"closed by the client with unread bytes", sockets.Socket{State: sockets.CloseWait, Inode: 1, ReadQueue: 4, Info: &sockets.TCPInfo{BytesReceived: 6}},
			sockethealth.Socket{BytesReceived: 5, BytesUnread: 3, IsAccepted: true}},
		{"closed by the client, and everything was read", sockets.Socket{State: sockets.CloseWait, Inode: 1, Info: &sockets.TCPInfo{BytesReceived: 6}},
			sockethealth.Socket{BytesReceived: 6, IsAccepted: true}},
		{"without details from the kernel", sockets.Socket{State: sockets.CloseWait, Inode: 1, ReadQueue: 4}, sockethealth.Socket{IsAccepted: true}},
	} {
		if got := seen(tt.socket, true); got != tt.want {
			t.Errorf("%s: %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

func TestFailedSocketReadIsReportedWithReason(t *testing.T) {
	for _, tt := range []struct {
		name    string
		fails   error
		refused string
		again   time.Duration
		want    string
	}{
		{"no namespace", fmt.Errorf("looking: %w", sockets.ErrNoNamespace), "", enterAgain, "looking: " + sockets.ErrNoNamespace.Error()},
		{"no privilege", sockets.ErrNotPermitted, "", refusedAgain, sockets.ErrNotPermitted.Error()},
		{"a kernel that can't", sockets.ErrUnsupported, "", refusedAgain, sockets.ErrUnsupported.Error()},
		{"a pod that is refused", nil, "take hostNetwork off it", never, "take hostNetwork off it"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := &played{queue: sockets.AcceptQueue{Limit: 8}, fails: tt.fails}
			w, told := newWatch(p)
			w.target.Refused = tt.refused
			if wait := w.look(t.Context(), time.Unix(1, 0)); wait != tt.again {
				t.Errorf("the next check is in %v, want %v", wait, tt.again)
			}
			if o := (*told)[0]; len(*told) != 1 || o.Result != wire.ProbeSocketsUnreadable || o.Detail != tt.want || o.Connections != nil {
				t.Errorf("got reports %+v", *told)
			}
			if tt.fails == nil {
				return
			}
			p.fails = nil
			w.look(t.Context(), time.Unix(20, 0))
			if o := (*told)[1]; o.Result != wire.ProbeOK || !o.Since.Equal(time.Unix(20, 0)) {
				t.Errorf("after the error ended: got report %+v, want OK", o)
			}
		})
	}
}

// The namespace may be from an earlier sandbox of the pod.
func TestNetworkNamespaceWithoutListenerIsReopened(t *testing.T) {
	p := &played{queue: sockets.AcceptQueue{Limit: 8}}
	w, _ := newWatch(p)
	deaf := namespaceFunc(func(q sockets.Query) error { return nil })
	entered := 0
	w.enter = func(context.Context, []netip.Addr) (namespace, error) { entered++; return deaf, nil }
	now := time.Unix(1, 0)
	for range 25 {
		w.look(t.Context(), now)
		now = now.Add(calm)
	}
	if entered != 3 {
		t.Errorf("the namespace was entered %d times in 25 s, want 3", entered)
	}
}

// If the network namespace of a pod changes, another process may run in it. The same is true if the
// watch hasn't looked at the namespace for some time.
func TestSocketHistoryIsDroppedWithNetworkNamespace(t *testing.T) {
	p := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1", "10.0.0.8:1"}}
	w, told := newWatch(p)
	now := time.Unix(1, 0)
	for range 5 {
		p.received, p.read = p.received+1, p.read+1
		now = now.Add(w.look(t.Context(), now))
	}
	p.fails = errors.New("interrupted")
	now = now.Add(w.look(t.Context(), now))
	p.fails = nil
	p.clients = []string{"10.0.0.7:2", "10.0.0.8:2"}
	p.received, p.read = 0, 0
	w.look(t.Context(), now)
	p.received = 1
	for range 20 {
		now = now.Add(uneasy)
		w.look(t.Context(), now)
		if o := (*told)[len(*told)-1]; o.Result != wire.ProbeOK {
			t.Fatalf("got report %+v", o)
		}
	}
	if p.closed != 1 {
		t.Errorf("the namespace was closed %d times, want once", p.closed)
	}
}

type namespaceFunc func(sockets.Query) error

func (f namespaceFunc) List(_ context.Context, q sockets.Query, _ func(sockets.Socket) error) error {
	return f(q)
}
func (namespaceFunc) Refresh(context.Context, []sockets.Socket, func(sockets.Socket)) error {
	return nil
}
func (namespaceFunc) CountInUse() (int, error) { return 0, sockets.ErrUnsupported }
func (namespaceFunc) Close() error             { return nil }

// walks counts the full looks.
func (p *played) walks() int {
	n := 0
	for _, q := range p.asked {
		if !slices.Contains(q.States, sockets.Listen) {
			n++
		}
	}
	return n
}

func TestAllConnectionsAreCheckedOnlyIfDataWaits(t *testing.T) {
	p := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1", "10.0.0.8:1", "10.0.9.9:1"}}
	w, told := newWatch(p)
	now := time.Unix(1, 0)
	play := func(looks int, each func()) (wait time.Duration) {
		for range looks {
			each()
			wait = w.look(t.Context(), now)
			now = now.Add(wait)
		}
		return wait
	}
	well := func() { p.received += 5; p.read = p.received }
	play(600, well)
	if n := p.walks(); n < 6 || n > 8 {
		t.Errorf("in 10 minutes without a change, all connections were listed %d times, want 6 to 8", n)
	}
	if p.got < 3*500 {
		t.Errorf("single connections were checked %d times, want at least 1500", p.got)
	}
	// There is unread data for a moment, but the server reads it before the next look.
	before := p.walks()
	play(60, func() {
		p.received += 5
		p.read = p.received - p.received%2*5
	})
	if n := p.walks() - before; n > 4 {
		t.Errorf("because of bytes that were unread for a moment, all connections were listed %d times, want at most 4", n)
	}
	if o := (*told)[len(*told)-1]; o.Result != wire.ProbeOK {
		t.Errorf("got report %+v, want OK", o)
	}
	// The server stops reading.
	play(5, well)
	began := now
	for now.Sub(began) < 5*time.Second && (*told)[len(*told)-1].Result != wire.ProbeInputUnread {
		play(1, func() { p.received++ })
	}
	if took := now.Sub(began); took > calm+doubt+w.target.Window+sockethealth.ReadGracePeriod+2*uneasy {
		t.Errorf("unread bytes weren't reported within %v, the last report is %+v", took, (*told)[len(*told)-1])
	}
	if wait := play(1, func() { p.received++ }); wait != uneasy {
		t.Errorf("the next check is in %v", wait)
	}
	play(3, well)
	if o, wait := (*told)[len(*told)-1], play(1, well); o.Result != wire.ProbeOK || wait != calm {
		t.Errorf("after the server reads again: got report %+v and the next check in %v, want OK and calm", o, wait)
	}
}

func TestGlancePrefersObserversAndRecentData(t *testing.T) {
	var g glance
	for n := range 20 {
		g.consider(sockets.Socket{State: sockets.Established, Inode: 1, ReadQueue: uint32(n % 2), Info: &sockets.TCPInfo{SinceReceived: time.Duration(20-n) * time.Second}}, n == 4 || n == 5)
	}
	g.consider(sockets.Socket{State: sockets.Established, Info: &sockets.TCPInfo{}}, true)         // still in the accept queue
	g.consider(sockets.Socket{State: sockets.CloseWait, Inode: 1, Info: &sockets.TCPInfo{}}, true) // the client has closed its side
	var got []int
	for _, c := range g.chosen {
		got = append(got, 20-int(c.socket.Info.SinceReceived/time.Second))
	}
	if fmt.Sprint(got) != "[4 18 16 14 12 10 8 6]" {
		t.Errorf("chose %v, want the connections that were silent for longest", got)
	}
}

func TestConnectionsAreRecountedAfterChangeOrSilence(t *testing.T) {
	come := func(n int) func(*played) {
		return func(p *played) {
			for i := range n {
				p.clients = append(p.clients, fmt.Sprintf("10.0.1.%d:1", i+1))
			}
		}
	}
	for _, c := range []struct {
		name   string
		change func(*played)
		quiet  bool // no more data arrives after that
		// soon is the number of full looks in the next countLate, and later in the countLatest
		// after that.
		soon, later int
	}{
		{"nothing", come(0), false, 0, 1},
		{"5 % more connections", come(1), false, 0, 1},
		{"more than 10 % more connections", come(3), false, 1, 1},
		{"the kernel doesn't count new connections", func(p *played) { p.uncounted = true }, false, 1, 10},
		{"no new data", come(0), true, 1, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &played{queue: sockets.AcceptQueue{Limit: 8}}
			for n := range 20 {
				p.clients = append(p.clients, fmt.Sprintf("10.0.0.%d:1", n+10))
			}
			w, _ := newWatch(p)
			now, quiet := time.Unix(1, 0), false
			play := func(d time.Duration) (walks int) {
				before := p.walks()
				for end := now.Add(d); now.Before(end); {
					if !quiet {
						p.received, p.read = p.received+1, p.read+1
					}
					now = now.Add(w.look(t.Context(), now))
				}
				return p.walks() - before
			}
			play(2 * time.Minute)
			c.change(p)
			quiet = c.quiet
			if n := play(countLate); n != c.soon {
				t.Errorf("soon after the change, all connections were listed %d times, want %d", n, c.soon)
			}
			if n := play(countLatest); n < c.later || n > c.later+1 {
				t.Errorf("later, all connections were listed %d times, want %d", n, c.later)
			}
			if *w.said.Connections != len(p.clients) {
				t.Errorf("reported %d connections, want %d", *w.said.Connections, len(p.clients))
			}
		})
	}
}

// If all connections of the glances have ended, the next full look must not wait for long.
func TestEndedSampleConnectionsAreReplacedSoon(t *testing.T) {
	p := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1", "10.0.0.8:1"}}
	w, _ := newWatch(p)
	now := time.Unix(1, 0)
	play := func(d time.Duration) {
		for end := now.Add(d); now.Before(end); {
			p.received, p.read = p.received+1, p.read+1
			now = now.Add(w.look(t.Context(), now))
		}
	}
	play(10 * time.Minute)
	for w.countAt.Sub(now) < countLate-5*time.Second { // right after a count
		play(calm)
	}
	before := p.walks()
	p.clients = []string{"10.0.0.7:2", "10.0.0.8:2"}
	play(countSoon + 2*calm)
	if n := p.walks() - before; n != 1 || len(w.glance.chosen) != 2 {
		t.Errorf("all connections were listed %d times, and %d are checked singly; want 1 and 2", n, len(w.glance.chosen))
	}
	p.clients = nil
	before = p.walks()
	play(countLate)
	if n := p.walks() - before; n > 2 {
		t.Errorf("without new clients, all connections were listed %d times in %v, want at most 2", n, countLate)
	}
}

func TestConnectionCountIsReportedAfterLargeChange(t *testing.T) {
	for _, tt := range []struct {
		told, count int
		since       time.Duration
		want        bool
	}{
		{100, 100, time.Second, false},
		{100, 110, tellSoon, true},
		{100, 90, tellSoon, true},
		{100, 200, tellSoon - 1, false}, // too soon after the last report
		{100, 109, tellSoon, false},
		{5, 9, tellSoon, false}, // nearly twice as many, but still few
		{1000, 1099, tellSoon, false},
		{1000, 1099, tellLate, true},
		{0, 10, tellSoon, true},
	} {
		if got := worthTelling(tt.told, tt.count, tt.since); got != tt.want {
			t.Errorf("%d connections after %d, %v later: got worth reporting %v", tt.count, tt.told, tt.since, got)
		}
	}
	// The reported number stays the same all the time, so nothing is written to etcd.
	p := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}
	w, told := newWatch(p)
	w.look(t.Context(), time.Unix(1, 0))
	p.clients = append(p.clients, "10.0.0.8:1")
	w.look(t.Context(), time.Unix(30, 0))
	w.look(t.Context(), time.Unix(35, 0))
	w.look(t.Context(), time.Unix(60, 0))
	var counts []int
	for _, o := range *told {
		counts = append(counts, *o.Connections)
	}
	if fmt.Sprint(counts) != "[1 1 2 2]" {
		t.Errorf("reported %v connections, want [1 1 2 2]", counts)
	}
}

// If only the agent on the server's own node can probe it, the sampler reports whether its question
// was answered.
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
		{"the server has answered the agent's request", observer, time.Second, 1500 * time.Millisecond, true, wire.ProbeOK},
		{"a client's request doesn't count", client, -1, 1500 * time.Millisecond, true, wire.ProbeOK},
		{"agents on other nodes observe the server too", observer, -1, 1500 * time.Millisecond, false, wire.ProbeOK},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := &played{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{tt.from}, received: 10, read: 10}
			p.info = sockets.TCPInfo{SinceReceived: tt.waited, SinceSent: tt.waited}
			if tt.sent >= 0 {
				p.info.BytesAcked, p.info.SinceSent = 100, tt.sent
			}
			w, told := newWatch(p)
			w.target.Silence = 1400 * time.Millisecond
			w.awaited = func() bool { return tt.awaited }
			wait := w.look(t.Context(), time.Unix(1, 0))
			if o := (*told)[0]; o.Result != tt.want {
				t.Errorf("got report %+v", o)
			}
			if tt.awaited && wait != uneasy {
				t.Errorf("the next check is in %v", wait)
			}
		})
	}
}
