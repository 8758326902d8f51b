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
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
)

// withDatagrams enables the listeners for TLS and datagrams.
func withDatagrams(files *testPKI) func(*server.Config) {
	return func(c *server.Config) {
		c.ListenTLS, c.ListenUDP, c.TLS = "127.0.0.1:0", "127.0.0.1:0", files.server.ServerConfig(false)
	}
}

// datagramClient is a client that has closed its connection and sends datagrams.
type datagramClient struct {
	t         *testing.T
	grant     wire.DatagramGrant
	sealer    *wire.ClientCipher
	conn      net.Conn
	counter   uint32
	grantedAt time.Time
}

// connectForDatagrams connects a client over TLS, gets a key and closes the connection.
func connectForDatagrams(t *testing.T, files *testPKI, addr string, change ...func(*paho.Connect)) *datagramClient {
	t.Helper()
	c, p := connectWithDatagramKey(t, files, addr, change...)
	c.conn.Close()
	return p
}

// connectWithDatagramKey connects a client over TLS and gets a key. It keeps the connection.
func connectWithDatagramKey(t *testing.T, files *testPKI, addr string, change ...func(*paho.Connect)) (*mqtt5Client, *datagramClient) {
	t.Helper()
	c := dialTLS(t, addr, files.client.ClientConfig(""), append([]func(*paho.Connect){withPassword("alice"), withUserProperty(wire.PropUDPHeartbeats, "1")}, change...)...)
	if c.connectErr != nil {
		t.Fatal(c.connectErr)
	}
	p := &datagramClient{t: t, grantedAt: time.Now()}
	var err error
	if p.grant, err = wire.ParseDatagramGrant(c.connack.Properties.User.Get(wire.PropUDPHeartbeats)); err != nil {
		t.Fatal(err)
	}
	if p.sealer, err = wire.NewClientCipher(p.grant.Session, p.grant.Key); err != nil {
		t.Fatal(err)
	}
	if p.conn, err = net.Dial("udp", p.grant.ServerAddress); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.conn.Close() })
	return c, p
}

// nextDatagram returns the client's next datagram.
func (p *datagramClient) nextDatagram(k wire.DatagramKind, change ...func(*wire.Datagram)) []byte {
	p.counter++
	m := wire.Datagram{Kind: k, RequestCounter: p.counter, ServerTimeMillis: p.grant.ServerTimeMillis + uint64(time.Since(p.grantedAt).Milliseconds())}
	for _, f := range change {
		f(&m)
	}
	b := make([]byte, wire.DatagramSize)
	p.sealer.Seal(b, m)
	return b
}

func (p *datagramClient) send(b []byte) {
	p.t.Helper()
	if _, err := p.conn.Write(b); err != nil {
		p.t.Fatal(err)
	}
}

// receive waits for the server's next datagram.
func (p *datagramClient) receive() wire.Datagram {
	p.t.Helper()
	if err := p.conn.SetReadDeadline(time.Now().Add(testTimeout)); err != nil {
		p.t.Fatal(err)
	}
	b := make([]byte, 256)
	n, err := p.conn.Read(b)
	if err != nil {
		p.t.Fatalf("no answer: %v", err)
	}
	m, err := p.sealer.Open(b[:n])
	if err != nil {
		p.t.Fatalf("can't decrypt an answer of %d bytes: %v", n, err)
	}
	return m
}

// roundTrip sends a datagram and returns the answer.
func (p *datagramClient) roundTrip(k wire.DatagramKind, change ...func(*wire.Datagram)) wire.Datagram {
	p.t.Helper()
	p.send(p.nextDatagram(k, change...))
	m := p.receive()
	if m.RequestCounter != p.counter {
		p.t.Fatalf("got the answer to datagram %d, want %d", m.RequestCounter, p.counter)
	}
	return m
}

// roundTripSkippingStale is like roundTrip, but skips answers to earlier datagrams.
func (p *datagramClient) roundTripSkippingStale(k wire.DatagramKind) wire.Datagram {
	p.t.Helper()
	p.send(p.nextDatagram(k))
	for {
		if m := p.receive(); m.RequestCounter == p.counter {
			return m
		}
	}
}

// heartbeatUntil sends heartbeats until the answer has this kind.
func (p *datagramClient) heartbeatUntil(k wire.DatagramKind) {
	p.t.Helper()
	eventually(p.t, fmt.Sprintf("a heartbeat gets an answer of kind %d", k), func() bool { return p.roundTrip(wire.DatagramHeartbeat).Kind == k })
}

func TestDatagramHeartbeatsKeepClientOnline(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files))
	begun := time.Now()
	p := connectForDatagrams(t, files, a.AddrTLS().String(), withUserName("im/late"), withKeepAlive(1)) // a lease of 6.5 s
	if p.grant.ServerAddress != a.AddrUDP().String() {
		t.Errorf("the client must send datagrams to %s, want %v", p.grant.ServerAddress, a.AddrUDP())
	}
	eventually(t, "the session outlives its first lease", func() bool {
		if m := p.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK || m.HeartbeatIntervalMillis != 1000 {
			t.Fatalf("got answer %+v", m)
		}
		return time.Since(begun) > 9*time.Second
	})
	elsewhere, err := net.Dial("udp", p.grant.ServerAddress) // a new address, as after a NAT has forgotten the old one
	if err != nil {
		t.Fatal(err)
	}
	defer elsewhere.Close()
	p.conn = elsewhere
	if m := p.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
		t.Errorf("a heartbeat from another address: got %+v, want OK", m)
	}
	if got := sessionHistory(t, etcd.Client(), "late", "c"); len(got) != 1 || got[0].Offline {
		t.Errorf("got records %+v, want one, online", got)
	}
	if m := p.roundTrip(wire.DatagramLeave); m.Kind != wire.DatagramOK {
		t.Errorf("a goodbye: got answer %+v, want OK", m)
	}
	eventually(t, "the client is offline", func() bool { s, _ := readSession(t, a.store, "late", "c"); return s.Offline })
	if s, _ := readSession(t, a.store, "late", "c"); s.LastSeen != s.Since {
		t.Errorf("got record %+v, want that the client left on purpose", s)
	}
	if m := p.roundTrip(wire.DatagramLeave); m.Kind != wire.DatagramSessionGone {
		t.Errorf("a second goodbye: got answer %+v, want Gone", m)
	}
	if n := a.metricValue("rollcall_server_datagrams_total", "answer", "gone"); n != 1 {
		t.Errorf("counted %v answers of the kind gone, want 1", n)
	}
}

func TestDatagramAfterSessionEndIsAnsweredGone(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	d := &revokingAuthenticator{}
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files), func(c *server.Config) { c.Authenticator, c.RevalidateEvery = d, 20*time.Millisecond })
	b := startServer(t, etcd.Endpoints(), "b", withDatagrams(files))

	// A stalled server may drop clients that it hasn't recorded yet. Such clients reconnect.
	var silent *datagramClient
	eventually(t, "the client is recorded", func() bool {
		if silent == nil || silent.roundTrip(wire.DatagramHeartbeat).Kind != wire.DatagramOK {
			silent = connectForDatagrams(t, files, a.AddrTLS().String(), withClientID("silent"), withUserName("im/quick"), withKeepAlive(1))
		}
		s, _ := readSession(t, a.store, "quick", "silent")
		return s.Incarnation == a.config.Incarnation
	})
	eventually(t, "the client's lease has ended", func() bool { s, _ := readSession(t, a.store, "quick", "silent"); return s.Offline })
	if m := silent.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramSessionGone || m.ServerTimeMillis != 0 || m.HeartbeatIntervalMillis != 0 {
		t.Errorf("after the lease ended: got %+v, want Gone", m)
	}

	first := connectForDatagrams(t, files, a.AddrTLS().String(), withClientID("twice"))
	second := connectForDatagrams(t, files, a.AddrTLS().String(), withClientID("twice"))
	if m := first.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramSessionGone {
		t.Errorf("with the key of an earlier connection: got %+v, want Gone", m)
	}
	if m := second.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
		t.Errorf("with the key of the last connection: got %+v, want OK", m)
	}

	moves := connectForDatagrams(t, files, a.AddrTLS().String(), withClientID("moves"))
	awaitOnline(t, a, "phone", "moves")
	moved := connectForDatagrams(t, files, b.AddrTLS().String(), withClientID("moves"))
	eventually(t, "server b has taken over the client", func() bool {
		s, _ := readSession(t, b.store, "phone", "moves")
		return moved.roundTrip(wire.DatagramHeartbeat).Kind == wire.DatagramOK && s.Incarnation == b.config.Incarnation
	})
	moves.heartbeatUntil(wire.DatagramSessionGone)
	if s, _ := readSession(t, b.store, "phone", "moves"); s.Incarnation != b.config.Incarnation || s.Offline {
		t.Errorf("got record %+v, want it online at server b", s)
	}

	awaitOnline(t, a, "phone", "twice")
	who := "alice"
	d.revokedPrincipal.Store(&who)
	second.heartbeatUntil(wire.DatagramSessionGone)
	eventually(t, "a client that lost its right is offline", func() bool { s, _ := readSession(t, a.store, "phone", "twice"); return s.Offline })
}

// impersonatingAuthenticator gives all clients except "own" one shared principal with the right to
// impersonate.
type impersonatingAuthenticator struct {
	isRevoked atomic.Bool
}

func (l *impersonatingAuthenticator) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
	if c.ClientID == "own" {
		return auth.Principal{Name: "own", Rights: auth.Connect | auth.Watch}, nil
	}
	return auth.Principal{Name: "fleet", Rights: auth.Connect | auth.Impersonate}, nil
}

func (l *impersonatingAuthenticator) Revalidate(string, string, string) auth.Rights {
	if l.isRevoked.Load() {
		return auth.Connect
	}
	return auth.AllRights
}

func TestRevokedImpersonationEndsDatagramSession(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	l := &impersonatingAuthenticator{}
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files), func(c *server.Config) { c.Authenticator, c.RevalidateEvery = l, 20*time.Millisecond })
	lent, own := connectForDatagrams(t, files, a.AddrTLS().String(), withClientID("lent")), connectForDatagrams(t, files, a.AddrTLS().String(), withClientID("own"))
	for _, p := range []*datagramClient{lent, own} {
		if m := p.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
			t.Fatalf("got answer %+v", m)
		}
	}
	awaitOnline(t, a, "phone", "lent")
	l.isRevoked.Store(true)
	lent.heartbeatUntil(wire.DatagramSessionGone)
	eventually(t, "the client is offline", func() bool { s, _ := readSession(t, a.store, "phone", "lent"); return s.Offline })
	if m := own.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
		t.Errorf("a client with its own right: got %+v, want OK", m)
	}
}

func TestDatagramChangesInterval(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files))
	p := connectForDatagrams(t, files, a.AddrTLS().String(), withKeepAlive(10))
	awaitOnline(t, a, "phone", "c")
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
		if m := p.roundTrip(wire.DatagramHeartbeat, func(m *wire.Datagram) { m.HeartbeatIntervalMillis = c.asked }); m.Kind != wire.DatagramOK || m.HeartbeatIntervalMillis != c.want {
			t.Errorf("%s: requested %d ms, got %+v", c.name, c.asked, m)
		}
		eventually(t, c.name+" is recorded", func() bool {
			s, _ := readSession(t, a.store, "phone", "c")
			return s.HeartbeatIntervalMillis == int64(c.want)
		})
	}
}

func TestMQTTAndDatagramsShareInterval(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files))
	c, p := connectWithDatagramKey(t, files, a.AddrTLS().String(), withKeepAlive(10))
	awaitOnline(t, a, "phone", "c")
	if m := p.roundTrip(wire.DatagramHeartbeat, func(m *wire.Datagram) { m.HeartbeatIntervalMillis = 20_000 }); m.HeartbeatIntervalMillis != 20_000 {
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
		if m := p.roundTrip(wire.DatagramHeartbeat); m.HeartbeatIntervalMillis != step.want {
			t.Errorf("after %s over the connection: got %+v, want %d ms", step.name, m, step.want)
		}
		eventually(t, "the interval is recorded", func() bool {
			s, _ := readSession(t, a.store, "phone", "c")
			return s.HeartbeatIntervalMillis == int64(step.want)
		})
	}
}

func TestDatagramIntervalChangesAreRateLimited(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files), func(c *server.Config) { c.ConnectRate, c.ConnectBurst = 1e-6, 1 })
	p := connectForDatagrams(t, files, a.AddrTLS().String(), withKeepAlive(10))
	for i, c := range []struct{ asked, want uint32 }{{20_000, 20_000}, {20_000, 20_000}, {10_000, 20_000}, {30_000, 20_000}} {
		if m := p.roundTrip(wire.DatagramHeartbeat, func(m *wire.Datagram) { m.HeartbeatIntervalMillis = c.asked }); m.Kind != wire.DatagramOK || m.HeartbeatIntervalMillis != c.want {
			t.Errorf("heartbeat %d: requested %d ms, got %+v, want %d ms", i, c.asked, m, c.want)
		}
	}
}

func TestDrainMovesDatagramClients(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	slowly := func(c *server.Config) { c.DrainFor = time.Hour }
	a, b := startServer(t, etcd.Endpoints(), "a", withDatagrams(files), slowly), startServer(t, etcd.Endpoints(), "b", withDatagrams(files))
	var clients []*datagramClient
	// This client has a key, but sends no datagrams. The server doesn't wait for it.
	connectForDatagrams(t, files, a.AddrTLS().String(), withClientID("mute"), withKeepAlive(60))
	// The clients send no heartbeat while the test waits for etcd, so their leases must outlast that.
	for i := range 4 {
		clients = append(clients, connectForDatagrams(t, files, a.AddrTLS().String(), withClientID(fmt.Sprint("c", i)), withKeepAlive(60)))
	}
	draining := func() (n int) {
		for _, p := range clients {
			switch m := p.roundTrip(wire.DatagramHeartbeat); m.Kind {
			case wire.DatagramDraining:
				n++
			case wire.DatagramOK:
			default:
				t.Fatalf("got answer %+v", m)
			}
		}
		return n
	}
	if n := draining(); n != 0 {
		t.Fatalf("%d clients are sent away without a directive, want none", n)
	}
	l := becomeLeader(t, b.store)
	targets := []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 1}}
	putDirective(t, l, a, record.Directive{Failover: "im/f1", ClientsToMove: 3, Targets: targets, ClientsPerSecond: 100, FirstWaveSize: 3})
	eventually(t, "three clients have got the move request", func() bool {
		d := readServerRecord(t, b.store, a.name).Drain
		return d != nil && d.RedirectedClients == 3 && d.Done
	})
	if n := draining(); n != 3 {
		t.Errorf("%d clients are sent away, want 3", n)
	}
	withdrawDirective(t, l, a, "im/f1")
	eventually(t, "no client is sent away after the directive was withdrawn", func() bool { return draining() == 0 })

	// A client may not have learned of one directive before it is withdrawn. The next directive
	// must not send this client away as well.
	putDirective(t, l, a, record.Directive{Failover: "im/f2", ClientsToMove: 3, Targets: targets, ClientsPerSecond: 100, FirstWaveSize: 3})
	eventually(t, "three clients have got the second move request", func() bool {
		d := readServerRecord(t, b.store, a.name).Drain
		return d != nil && d.Failover == "im/f2" && d.RedirectedClients == 3
	})
	withdrawDirective(t, l, a, "im/f2")
	eventually(t, "the second drain has ended", func() bool { return readServerRecord(t, b.store, a.name).Drain == nil })
	putDirective(t, l, a, record.Directive{Failover: "im/f3", ClientsToMove: 1, Targets: targets, ClientsPerSecond: 100, FirstWaveSize: 1})
	eventually(t, "one client has got the third move request", func() bool {
		d := readServerRecord(t, b.store, a.name).Drain
		return d != nil && d.Failover == "im/f3" && d.RedirectedClients == 1
	})
	if n := draining(); n != 1 {
		t.Errorf("%d clients are sent away, want 1", n)
	}
	withdrawDirective(t, l, a, "im/f3")
	eventually(t, "no client is sent away", func() bool { return draining() == 0 })

	stopped := make(chan struct{})
	go func() { defer close(stopped); a.stop() }()
	for i, p := range clients {
		p.heartbeatUntil(wire.DatagramDraining)
		to := connectForDatagrams(t, files, b.AddrTLS().String(), withClientID(fmt.Sprint("c", i)), withKeepAlive(60))
		eventually(t, "server b has taken over the client", func() bool {
			s, _ := readSession(t, b.store, "phone", fmt.Sprint("c", i))
			return to.roundTrip(wire.DatagramHeartbeat).Kind == wire.DatagramOK && s.Incarnation == b.config.Incarnation
		})
	}
	select {
	case <-stopped: // the server doesn't wait for other clients
	case <-time.After(testTimeout):
		t.Fatal("the server doesn't stop")
	}
	for i := range clients {
		for _, s := range sessionHistory(t, etcd.Client(), "phone", fmt.Sprint("c", i)) {
			if s.Offline {
				t.Errorf("client %d was recorded offline", i)
			}
		}
	}
}

func TestResumedServerDropsMovedDatagramClients(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	b := startServer(t, etcd.Endpoints(), "b", withDatagrams(files))
	a := startChild(t, etcd.Endpoints()[0], childTLSEnv+"="+files.cert+"\n"+files.key)
	moves := connectForDatagrams(t, files, a.tlsAddr, withClientID("moves"), withUserName("im/quick"), withKeepAlive(3)) // a lease of 5 s
	stays := connectForDatagrams(t, files, a.tlsAddr, withClientID("stays"), withUserName("im/quick"), withKeepAlive(10))
	for _, p := range []*datagramClient{moves, stays} {
		if m := p.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
			t.Fatalf("got answer %+v", m)
		}
	}
	awaitRecordedBy(t, b.store, "child.1", "moves")
	awaitRecordedBy(t, b.store, "child.1", "stays")

	a.signal(syscall.SIGSTOP)
	stopped := time.Now()
	unread := func() { // the datagrams wait in the socket until the server resumes
		moves.send(moves.nextDatagram(wire.DatagramHeartbeat))
		stays.send(stays.nextDatagram(wire.DatagramHeartbeat))
	}
	unread()
	moved := connectForDatagrams(t, files, b.AddrTLS().String(), withClientID("moves"), withUserName("im/quick"), withKeepAlive(10))
	eventually(t, "server b has taken over the client", func() bool {
		s, _ := readSession(t, b.store, "quick", "moves")
		return moved.roundTrip(wire.DatagramHeartbeat).Kind == wire.DatagramOK && s.Incarnation == b.config.Incarnation
	})
	eventually(t, "the server is stopped for longer than a lease", func() bool {
		moved.roundTrip(wire.DatagramHeartbeat)
		return time.Since(stopped) > 6*time.Second
	})
	unread()
	a.signal(syscall.SIGCONT)
	// Datagrams from before the suspension don't prove that the client is still here. Later ones
	// would.
	eventually(t, "the resumed server doesn't count the client that moved", func() bool {
		if m := stays.roundTripSkippingStale(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
			t.Fatalf("the client that stayed: got %+v, want OK", m)
		}
		return readServerRecord(t, b.store, "rollcall-system/child").Sessions["im/quick"] == 1
	})
	if m := moves.roundTripSkippingStale(wire.DatagramHeartbeat); m.Kind != wire.DatagramSessionGone {
		t.Errorf("the client that moved: got %+v, want Gone", m)
	}
	checkMovedOnce(t, etcd.Client(), "moves", b)
	if got := sessionHistory(t, etcd.Client(), "quick", "stays"); len(got) != 1 || got[0].Incarnation != "child.1" {
		t.Errorf("the client that stayed has the records %+v, want one, of the stopped server", got)
	}
}
