package server_test

import (
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/presences"
)

func TestDatagramKeyIsSentOnlyOverTLS(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files))
	asks := withUserProperty(wire.PropUDPHeartbeats, "1")
	if got := mustConnect(t, a.addr(), asks).connack.Properties.User.Get(wire.PropUDPHeartbeats); got != "" {
		t.Error("a client got a key over plain TCP")
	}
	secure := func(change ...func(*paho.Connect)) string {
		c := dialTLS(t, a.AddrTLS().String(), files.client.ClientConfig(""), append(change, withPassword("alice"))...)
		if c.connectErr != nil {
			t.Fatal(c.connectErr)
		}
		return c.connack.Properties.User.Get(wire.PropUDPHeartbeats)
	}
	if secure() != "" {
		t.Error("a client that didn't request it got a key")
	}
	if secure(asks, withUserName("rollcall-system/nodes"), withPassword("agent")) != "" {
		t.Error("an agent got a key")
	}
	if secure(asks) == "" {
		t.Error("a client that requested it over TLS got no key")
	}
	b := startServer(t, etcd.Endpoints(), "b", withDatagrams(files), func(c *server.Config) { c.ListenUDP = "" })
	c := dialTLS(t, b.AddrTLS().String(), files.client.ClientConfig(""), asks, withPassword("alice"))
	if c.connectErr != nil || c.connack.Properties.User.Get(wire.PropUDPHeartbeats) != "" {
		t.Errorf("a server without a UDP listener: got error %v and properties %v, want no key", c.connectErr, c.connack.Properties.User)
	}
}

func TestInvalidDatagramsGetNoAnswer(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files))
	p := connectForDatagrams(t, files, a.AddrTLS().String())
	other := connectForDatagrams(t, files, a.AddrTLS().String(), withClientID("other"))
	used := p.nextDatagram(wire.DatagramHeartbeat)
	p.send(used)
	p.receive()
	forged := p.nextDatagram(wire.DatagramHeartbeat)
	forged[40] ^= 1
	stolen := p.nextDatagram(wire.DatagramHeartbeat) // a datagram of another client, for this session
	copy(stolen[20:], other.nextDatagram(wire.DatagramHeartbeat)[20:])
	for _, c := range []struct {
		name   string
		b      []byte
		reason string
	}{
		{"an empty datagram", nil, "datagram"},
		{"a datagram without its first byte", p.nextDatagram(wire.DatagramHeartbeat)[1:], "datagram"},
		{"a datagram with one more byte", append(p.nextDatagram(wire.DatagramHeartbeat), 0), "datagram"},
		{"a datagram of 1400 bytes", make([]byte, 1400), "datagram"},
		{"a forged datagram", forged, "datagram-forged"},
		{"a datagram with another client's session", stolen, "datagram-forged"},
		{"a replayed datagram", used, "datagram-replayed"},
	} {
		before := a.refusalCount(c.reason)
		p.send(c.b)
		// The next datagram is answered again.
		if m := p.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
			t.Errorf("the next datagram after %s: got %+v, want OK", c.name, m)
		}
		if n := a.refusalCount(c.reason) - before; n != 1 {
			t.Errorf("%s: %v datagrams were refused as %q, want 1", c.name, n, c.reason)
		}
	}
}

func TestDatagramWithWrongTimeGetsServerTime(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files))
	c, p := connectWithDatagramKey(t, files, a.AddrTLS().String())
	eventually(t, "the PINGREQ that paho begins with is counted", func() bool { return a.metricValue("rollcall_server_beats_total", "", "") > 0 })
	c.conn.Close()
	for _, c := range []struct {
		name       string
		kind       wire.DatagramKind
		timeOffset time.Duration
		want       wire.DatagramKind
	}{
		{"old", wire.DatagramHeartbeat, -31 * time.Second, wire.DatagramClockSkew},
		{"a heartbeat from the future", wire.DatagramHeartbeat, 32 * time.Second, wire.DatagramClockSkew},
		{"an old goodbye", wire.DatagramLeave, -31 * time.Second, wire.DatagramClockSkew},
		{"a late heartbeat within the limit", wire.DatagramHeartbeat, -25 * time.Second, wire.DatagramOK},
		{"a heartbeat with the current time", wire.DatagramHeartbeat, 0, wire.DatagramOK},
	} {
		beats, skewed := a.metricValue("rollcall_server_beats_total", "", ""), a.refusalCount("datagram-skew")
		var requested uint64
		m := p.roundTrip(c.kind, func(m *wire.Datagram) {
			requested = m.ServerTimeMillis
			m.ServerTimeMillis += uint64(c.timeOffset.Milliseconds())
		})
		if m.Kind != c.want || m.ServerTimeMillis+10_000 < requested || m.ServerTimeMillis > requested+60_000 {
			t.Errorf("%s: sent at %d, got answer %+v", c.name, requested, m)
		}
		if counted := a.metricValue("rollcall_server_beats_total", "", "") > beats; counted != (c.want == wire.DatagramOK) {
			t.Errorf("%s: counted as a heartbeat: %v", c.name, counted)
		}
		if refused := a.refusalCount("datagram-skew") > skewed; refused != (c.want == wire.DatagramClockSkew) {
			t.Errorf("%s: counted as refused: %v", c.name, refused)
		}
	}
}

func TestForgedDatagramsDontBlockClient(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files))
	p := connectForDatagrams(t, files, a.AddrTLS().String())
	var key [wire.DatagramKeySize]byte // stands for the key of an earlier process
	forger, err := wire.NewClientCipher(wire.DatagramSession{TableSlot: p.grant.Session.TableSlot, ConnectSeq: 7}, key)
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, wire.DatagramSize)
	for n := uint32(1); n <= 10_000 || a.refusalCount("datagram-flood") == 0; n++ {
		forger.Seal(b, wire.Datagram{Kind: wire.DatagramHeartbeat, RequestCounter: n})
		p.send(b)
		if n%100 != 0 { // wait now and then, because the socket's buffer would be full
			continue
		}
		if m := p.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
			t.Fatalf("after %d forged datagrams: got %+v, want OK", n, m)
		}
	}
}

func TestNoDatagramKeyIfMaxSkewIsTooShort(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files), func(c *server.Config) {
		signed := func(skew time.Duration) presences.Presence {
			p := testPresences["im/phone"]
			p.MaxSkew = skew
			return p
		}
		c.Presences = staticPresences{"im/strict": signed(29 * time.Second), "im/lax": signed(30 * time.Second)}
	})
	for presence, want := range map[string]bool{"im/strict": false, "im/lax": true} {
		c := dialTLS(t, a.AddrTLS().String(), files.client.ClientConfig(""), withUserProperty(wire.PropUDPHeartbeats, "1"), withPassword("alice"), withUserName(presence))
		if c.connectErr != nil {
			t.Fatal(c.connectErr)
		}
		if given := c.connack.Properties.User.Get(wire.PropUDPHeartbeats) != ""; given != want {
			t.Errorf("%s: got a key: %v", presence, given)
		}
	}
}

func TestRestartedServerIgnoresOldDatagramKeys(t *testing.T) {
	t.Parallel()
	etcd, files := storetest.Start(t), newPKI(t)
	a := startServer(t, etcd.Endpoints(), "a", withDatagrams(files))
	p := connectForDatagrams(t, files, a.AddrTLS().String())
	if m := p.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
		t.Fatalf("got answer %+v, want OK", m)
	}
	at := a.AddrUDP().String()
	a.stop()
	again := startServer(t, etcd.Endpoints(), "a", withDatagrams(files), func(c *server.Config) { c.ListenUDP = at })
	p.send(p.nextDatagram(wire.DatagramHeartbeat))
	eventually(t, "the old datagram is refused", func() bool { return again.refusalCount("datagram-forged") == 1 })
	fresh := connectForDatagrams(t, files, again.AddrTLS().String(), withClientID("fresh"))
	fresh.conn = p.conn // same socket, so an answer to the old datagram would be read first
	if m := fresh.roundTrip(wire.DatagramHeartbeat); m.Kind != wire.DatagramOK {
		t.Errorf("got answer %+v, want OK", m)
	}
}

func TestInvalidDatagramConfigIsRefused(t *testing.T) {
	t.Parallel()
	files := newPKI(t)
	good := server.Config{
		Name: "a", Namespace: "n", Incarnation: "i", Capacity: 1, ListenTLS: "127.0.0.1:0", TLS: files.server.ServerConfig(false),
		Store: &store.Store{}, Presences: testPresences, Authenticator: passwordAuthenticator{}, Logger: testLogger(t),
	}
	for _, c := range []struct {
		name   string
		change func(*server.Config)
		want   string
	}{
		{"without TLS", func(c *server.Config) {
			c.Listen, c.ListenTLS, c.TLS, c.ListenUDP = "127.0.0.1:0", "", nil, "127.0.0.1:0"
		},
			"server: ListenUDP needs ListenTLS or ListenWebSocketTLS, because clients get the key for it over TLS only"},
		{"advertised only", func(c *server.Config) { c.AdvertiseUDP = "10.0.0.1:1885" }, "server: AdvertiseUDP needs ListenUDP"},
		{"advertised without a port", func(c *server.Config) { c.ListenUDP, c.AdvertiseUDP = "127.0.0.1:0", "10.0.0.1" },
			`server: AdvertiseUDP "10.0.0.1" is not host:port`},
	} {
		config := good
		c.change(&config)
		if _, err := server.New(config); err == nil || err.Error() != c.want {
			t.Errorf("%s: %v, want %s", c.name, err, c.want)
		}
	}
}
