package server_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/server/datagram"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
)

// byDatagram enables datagrams.
func byDatagram(files *pki) func(*server.Config) {
	return func(c *server.Config) {
		c.ListenTLS, c.ListenUDP, c.TLS = "127.0.0.1:0", "127.0.0.1:0", files.server.Server(false)
	}
}

// pocket is a client that has closed its connection and sends datagrams.
type pocket struct {
	t       *testing.T
	grant   datagram.Grant
	box     *datagram.Client
	conn    net.Conn
	counter uint32
	since   time.Time // when the grant came
}

// pocketed connects a client over TLS, gets a key and closes the connection.
func pocketed(t *testing.T, files *pki, addr string, change ...func(*paho.Connect)) *pocket {
	t.Helper()
	c, p := bothWays(t, files, addr, change...)
	c.conn.Close()
	return p
}

// bothWays connects a client over TLS and gets a key. It keeps the connection.
func bothWays(t *testing.T, files *pki, addr string, change ...func(*paho.Connect)) (*v5, *pocket) {
	t.Helper()
	c := dialTLS(t, addr, files.client.Client(""), append([]func(*paho.Connect){withPassword("alice"), says(wire.PropUDP, "1")}, change...)...)
	if c.err != nil {
		t.Fatal(c.err)
	}
	p := &pocket{t: t, since: time.Now()}
	var err error
	if p.grant, err = datagram.ParseGrant(c.ack.Properties.User.Get(wire.PropUDP)); err != nil {
		t.Fatal(err)
	}
	if p.box, err = datagram.NewClient(p.grant.Session, p.grant.Key); err != nil {
		t.Fatal(err)
	}
	if p.conn, err = net.Dial("udp", p.grant.Address); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.conn.Close() })
	return c, p
}

// says returns the client's next datagram.
func (p *pocket) says(k datagram.Kind, change ...func(*datagram.Message)) []byte {
	p.counter++
	m := datagram.Message{Kind: k, Counter: p.counter, Time: p.grant.Time + uint64(time.Since(p.since).Milliseconds())}
	for _, f := range change {
		f(&m)
	}
	b := make([]byte, datagram.Size)
	p.box.Seal(b, m)
	return b
}

func (p *pocket) send(b []byte) {
	p.t.Helper()
	if _, err := p.conn.Write(b); err != nil {
		p.t.Fatal(err)
	}
}

// hears waits for the server's next datagram.
func (p *pocket) hears() datagram.Message {
	p.t.Helper()
	if err := p.conn.SetReadDeadline(time.Now().Add(patience)); err != nil {
		p.t.Fatal(err)
	}
	b := make([]byte, 256)
	n, err := p.conn.Read(b)
	if err != nil {
		p.t.Fatalf("no answer: %v", err)
	}
	m, err := p.box.Open(b[:n])
	if err != nil {
		p.t.Fatalf("can't decrypt an answer of %d bytes: %v", n, err)
	}
	return m
}

// ask sends a datagram and returns the answer.
func (p *pocket) ask(k datagram.Kind, change ...func(*datagram.Message)) datagram.Message {
	p.t.Helper()
	p.send(p.says(k, change...))
	m := p.hears()
	if m.Counter != p.counter {
		p.t.Fatalf("got the answer to datagram %d, want %d", m.Counter, p.counter)
	}
	return m
}

// asksPast is ask, but skips answers to earlier datagrams.
func (p *pocket) asksPast(k datagram.Kind) datagram.Message {
	p.t.Helper()
	p.send(p.says(k))
	for {
		if m := p.hears(); m.Counter == p.counter {
			return m
		}
	}
}

// told sends heartbeats until the answer has this kind.
func (p *pocket) told(k datagram.Kind) {
	p.t.Helper()
	eventually(p.t, fmt.Sprintf("a heartbeat gets an answer of kind %d", k), func() bool { return p.ask(datagram.Beat).Kind == k })
}

func TestDatagramHeartbeatsKeepClientOnline(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := start(t, etcd.Endpoints(), "a", byDatagram(files))
	begun := time.Now()
	p := pocketed(t, files, a.AddrTLS().String(), user("im/late"), every(1)) // a lease of 6.5 s
	if p.grant.Address != a.AddrUDP().String() {
		t.Errorf("the client must send datagrams to %s, want %v", p.grant.Address, a.AddrUDP())
	}
	eventually(t, "the session outlives its first lease", func() bool {
		if m := p.ask(datagram.Beat); m.Kind != datagram.OK || m.Interval != 1000 {
			t.Fatalf("got answer %+v", m)
		}
		return time.Since(begun) > 9*time.Second
	})
	elsewhere, err := net.Dial("udp", p.grant.Address) // a new address, as after a NAT has forgotten the old one
	if err != nil {
		t.Fatal(err)
	}
	defer elsewhere.Close()
	p.conn = elsewhere
	if m := p.ask(datagram.Beat); m.Kind != datagram.OK {
		t.Errorf("a heartbeat from another address: got %+v, want OK", m)
	}
	if got := history(t, etcd.Client(), "late", "c"); len(got) != 1 || got[0].Offline {
		t.Errorf("got records %+v, want one, online", got)
	}
	if m := p.ask(datagram.Leave); m.Kind != datagram.OK {
		t.Errorf("a goodbye: got answer %+v, want OK", m)
	}
	eventually(t, "the client is offline", func() bool { s, _ := readSession(t, a.store, "late", "c"); return s.Offline })
	if s, _ := readSession(t, a.store, "late", "c"); s.LastSeen != s.Since {
		t.Errorf("got record %+v, want that the client left on purpose", s)
	}
	if m := p.ask(datagram.Leave); m.Kind != datagram.Gone {
		t.Errorf("a second goodbye: got answer %+v, want Gone", m)
	}
	if n := a.metric("rollcall_server_datagrams_total", "answer", "gone"); n != 1 {
		t.Errorf("counted %v answers of the kind gone, want 1", n)
	}
}

func TestDatagramAfterSessionEndIsAnsweredGone(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	d := &doorman{}
	a := start(t, etcd.Endpoints(), "a", byDatagram(files), func(c *server.Config) { c.Authenticator, c.RevalidateEvery = d, 20*time.Millisecond })
	b := start(t, etcd.Endpoints(), "b", byDatagram(files))

	// A server that was held up may forget clients that it hasn't recorded yet. They connect again.
	var silent *pocket
	eventually(t, "the client is recorded", func() bool {
		if silent == nil || silent.ask(datagram.Beat).Kind != datagram.OK {
			silent = pocketed(t, files, a.AddrTLS().String(), id("silent"), user("im/quick"), every(1))
		}
		s, _ := readSession(t, a.store, "quick", "silent")
		return s.Incarnation == a.config.Incarnation
	})
	eventually(t, "the client's lease has ended", func() bool { s, _ := readSession(t, a.store, "quick", "silent"); return s.Offline })
	if m := silent.ask(datagram.Beat); m.Kind != datagram.Gone || m.Time != 0 || m.Interval != 0 {
		t.Errorf("after the lease ended: got %+v, want Gone", m)
	}

	first := pocketed(t, files, a.AddrTLS().String(), id("twice"))
	second := pocketed(t, files, a.AddrTLS().String(), id("twice"))
	if m := first.ask(datagram.Beat); m.Kind != datagram.Gone {
		t.Errorf("with the key of an earlier connection: got %+v, want Gone", m)
	}
	if m := second.ask(datagram.Beat); m.Kind != datagram.OK {
		t.Errorf("with the key of the last connection: got %+v, want OK", m)
	}

	moves := pocketed(t, files, a.AddrTLS().String(), id("moves"))
	online(t, a, "phone", "moves")
	moved := pocketed(t, files, b.AddrTLS().String(), id("moves"))
	eventually(t, "server b has taken over the client", func() bool {
		s, _ := readSession(t, b.store, "phone", "moves")
		return moved.ask(datagram.Beat).Kind == datagram.OK && s.Incarnation == b.config.Incarnation
	})
	moves.told(datagram.Gone)
	if s, _ := readSession(t, b.store, "phone", "moves"); s.Incarnation != b.config.Incarnation || s.Offline {
		t.Errorf("got record %+v, want it online at server b", s)
	}

	online(t, a, "phone", "twice")
	who := "alice"
	d.refused.Store(&who)
	second.told(datagram.Gone)
	eventually(t, "a client that lost its right is offline", func() bool { s, _ := readSession(t, a.store, "phone", "twice"); return s.Offline })
}

// lender gives clients the principal of a fleet, unless they have one of their own.
type lender struct {
	taken atomic.Bool // the right was revoked
}

func (l *lender) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
	if c.ClientID == "own" {
		return auth.Principal{Name: "own", Rights: auth.Connect | auth.Watch}, nil
	}
	return auth.Principal{Name: "fleet", Rights: auth.Connect | auth.Impersonate}, nil
}

func (l *lender) Revalidate(string, string, string) auth.Rights {
	if l.taken.Load() {
		return auth.Connect
	}
	return auth.AllRights
}

func TestRevokedImpersonationEndsDatagramSession(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	l := &lender{}
	a := start(t, etcd.Endpoints(), "a", byDatagram(files), func(c *server.Config) { c.Authenticator, c.RevalidateEvery = l, 20*time.Millisecond })
	lent, own := pocketed(t, files, a.AddrTLS().String(), id("lent")), pocketed(t, files, a.AddrTLS().String(), id("own"))
	for _, p := range []*pocket{lent, own} {
		if m := p.ask(datagram.Beat); m.Kind != datagram.OK {
			t.Fatalf("got answer %+v", m)
		}
	}
	online(t, a, "phone", "lent")
	l.taken.Store(true)
	lent.told(datagram.Gone)
	eventually(t, "the client is offline", func() bool { s, _ := readSession(t, a.store, "phone", "lent"); return s.Offline })
	if m := own.ask(datagram.Beat); m.Kind != datagram.OK {
		t.Errorf("a client with its own right: got %+v, want OK", m)
	}
}

func TestDatagramChangesInterval(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := start(t, etcd.Endpoints(), "a", byDatagram(files))
	p := pocketed(t, files, a.AddrTLS().String(), every(10))
	online(t, a, "phone", "c")
	for _, c := range []struct {
		name        string
		asked, want uint32
	}{
		{"longer", 20_000, 20_000},
		{"no interval", 0, 20_000},
		{"longer than the maximum", 61_000, 20_000},
		{"shorter than the minimum", 1_000, 5_000},
		{"the maximum", 60_000, 60_000},
	} {
		if m := p.ask(datagram.Beat, func(m *datagram.Message) { m.Interval = c.asked }); m.Kind != datagram.OK || m.Interval != c.want {
			t.Errorf("%s: requested %d ms, got %+v", c.name, c.asked, m)
		}
		eventually(t, c.name+" is recorded", func() bool { s, _ := readSession(t, a.store, "phone", "c"); return s.Interval == int64(c.want) })
	}
}

func TestMQTTAndDatagramsShareInterval(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := start(t, etcd.Endpoints(), "a", byDatagram(files))
	c, p := bothWays(t, files, a.AddrTLS().String(), every(10))
	online(t, a, "phone", "c")
	if m := p.ask(datagram.Beat, func(m *datagram.Message) { m.Interval = 20_000 }); m.Interval != 20_000 {
		t.Fatalf("got answer %+v", m)
	}
	for _, step := range []struct {
		name, payload string
		want          uint32
	}{
		{"only attributes", `{"attributes":{"a":"b"}}`, 20_000},
		{"another place", `{"network":"wifi"}`, 20_000},
		{"the interval of CONNECT", `{"interval":10000}`, 10_000},
	} {
		if _, err := c.Publish(t.Context(), &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1, Payload: []byte(step.payload)}); err != nil {
			t.Fatal(err)
		}
		if m := p.ask(datagram.Beat); m.Interval != step.want {
			t.Errorf("after %s over the connection: got %+v, want %d ms", step.name, m, step.want)
		}
		eventually(t, "the interval is recorded", func() bool { s, _ := readSession(t, a.store, "phone", "c"); return s.Interval == int64(step.want) })
	}
}

func TestDatagramIntervalChangesAreRateLimited(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := start(t, etcd.Endpoints(), "a", byDatagram(files), func(c *server.Config) { c.ConnectRate, c.ConnectBurst = 1e-6, 1 })
	p := pocketed(t, files, a.AddrTLS().String(), every(10))
	for i, c := range []struct{ asked, want uint32 }{{20_000, 20_000}, {20_000, 20_000}, {10_000, 20_000}, {30_000, 20_000}} {
		if m := p.ask(datagram.Beat, func(m *datagram.Message) { m.Interval = c.asked }); m.Kind != datagram.OK || m.Interval != c.want {
			t.Errorf("heartbeat %d: requested %d ms, got %+v, want %d ms", i, c.asked, m, c.want)
		}
	}
}

func TestDrainMovesDatagramClients(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	slowly := func(c *server.Config) { c.DrainFor = time.Hour }
	a, b := start(t, etcd.Endpoints(), "a", byDatagram(files), slowly), start(t, etcd.Endpoints(), "b", byDatagram(files))
	var clients []*pocket
	// This client has a key, but sends no datagrams. The server doesn't wait for it.
	pocketed(t, files, a.AddrTLS().String(), id("mute"), every(60))
	for i := range 4 {
		clients = append(clients, pocketed(t, files, a.AddrTLS().String(), id(fmt.Sprint("c", i))))
	}
	draining := func() (n int) {
		for _, p := range clients {
			switch m := p.ask(datagram.Beat); m.Kind {
			case datagram.Draining:
				n++
			case datagram.OK:
			default:
				t.Fatalf("got answer %+v", m)
			}
		}
		return n
	}
	if n := draining(); n != 0 {
		t.Fatalf("%d clients are sent away without a directive, want none", n)
	}
	l := lead(t, b.store)
	targets := []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 1}}
	direct(t, l, a, record.Directive{Failover: "im/f1", MoveCount: 3, Targets: targets, Rate: 100, FirstWaveSize: 3})
	eventually(t, "three clients have got the move request", func() bool { d := entry(t, b.store, a.name).Drain; return d != nil && d.Redirected == 3 && d.Done })
	if n := draining(); n != 3 {
		t.Errorf("%d clients are sent away, want 3", n)
	}
	withdraw(t, l, a, "im/f1")
	eventually(t, "no client is sent away after the directive was withdrawn", func() bool { return draining() == 0 })

	// A client may not have learned of one directive before it is withdrawn. The next directive
	// must not send this client away as well.
	direct(t, l, a, record.Directive{Failover: "im/f2", MoveCount: 3, Targets: targets, Rate: 100, FirstWaveSize: 3})
	eventually(t, "three clients have got the second move request", func() bool {
		d := entry(t, b.store, a.name).Drain
		return d != nil && d.Failover == "im/f2" && d.Redirected == 3
	})
	withdraw(t, l, a, "im/f2")
	eventually(t, "the second drain has ended", func() bool { return entry(t, b.store, a.name).Drain == nil })
	direct(t, l, a, record.Directive{Failover: "im/f3", MoveCount: 1, Targets: targets, Rate: 100, FirstWaveSize: 1})
	eventually(t, "one client has got the third move request", func() bool {
		d := entry(t, b.store, a.name).Drain
		return d != nil && d.Failover == "im/f3" && d.Redirected == 1
	})
	if n := draining(); n != 1 {
		t.Errorf("%d clients are sent away, want 1", n)
	}
	withdraw(t, l, a, "im/f3")
	eventually(t, "no client is sent away", func() bool { return draining() == 0 })

	stopped := make(chan struct{})
	go func() { defer close(stopped); a.stop() }()
	for i, p := range clients {
		p.told(datagram.Draining)
		to := pocketed(t, files, b.AddrTLS().String(), id(fmt.Sprint("c", i)))
		eventually(t, "server b has taken over the client", func() bool {
			s, _ := readSession(t, b.store, "phone", fmt.Sprint("c", i))
			return to.ask(datagram.Beat).Kind == datagram.OK && s.Incarnation == b.config.Incarnation
		})
	}
	select {
	case <-stopped: // it doesn't wait for other clients
	case <-time.After(patience):
		t.Fatal("the server doesn't stop")
	}
	for i := range clients {
		for _, s := range history(t, etcd.Client(), "phone", fmt.Sprint("c", i)) {
			if s.Offline {
				t.Errorf("client %d was recorded offline", i)
			}
		}
	}
}

func TestResumedServerDropsMovedDatagramClients(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	b := start(t, etcd.Endpoints(), "b", byDatagram(files))
	a := startChild(t, etcd.Endpoints()[0], childTLS+"="+files.cert+"\n"+files.key)
	moves := pocketed(t, files, a.tls, id("moves"), user("im/quick"), every(3)) // a lease of 5 s
	stays := pocketed(t, files, a.tls, id("stays"), user("im/quick"), every(10))
	for _, p := range []*pocket{moves, stays} {
		if m := p.ask(datagram.Beat); m.Kind != datagram.OK {
			t.Fatalf("got answer %+v", m)
		}
	}
	recordedBy(t, b.store, "child.1", "moves")
	recordedBy(t, b.store, "child.1", "stays")

	a.signal(syscall.SIGSTOP)
	stopped := time.Now()
	unread := func() { // the datagrams wait in the socket until the server resumes
		moves.send(moves.says(datagram.Beat))
		stays.send(stays.says(datagram.Beat))
	}
	unread()
	moved := pocketed(t, files, b.AddrTLS().String(), id("moves"), user("im/quick"), every(10))
	eventually(t, "server b has taken over the client", func() bool {
		s, _ := readSession(t, b.store, "quick", "moves")
		return moved.ask(datagram.Beat).Kind == datagram.OK && s.Incarnation == b.config.Incarnation
	})
	eventually(t, "the server is stopped for longer than a lease", func() bool {
		moved.ask(datagram.Beat)
		return time.Since(stopped) > 6*time.Second
	})
	unread()
	a.signal(syscall.SIGCONT)
	// Datagrams from before the suspension don't prove that the client is still here. Later ones
	// would.
	eventually(t, "the resumed server doesn't count the client that moved", func() bool {
		if m := stays.asksPast(datagram.Beat); m.Kind != datagram.OK {
			t.Fatalf("the client that stayed: got %+v, want OK", m)
		}
		return entry(t, b.store, "rollcall-system/child").Sessions["im/quick"] == 1
	})
	if m := moves.asksPast(datagram.Beat); m.Kind != datagram.Gone {
		t.Errorf("the client that moved: got %+v, want Gone", m)
	}
	checkMovedOnce(t, etcd.Client(), "moves", b)
	if got := history(t, etcd.Client(), "quick", "stays"); len(got) != 1 || got[0].Incarnation != "child.1" {
		t.Errorf("the client that stayed has the records %+v, want one, of the stopped server", got)
	}
}
