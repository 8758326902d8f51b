package server_test

import (
	"net"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	mqtt3 "github.com/eclipse/paho.mqtt.golang"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
)

func TestClientConnectsSendsHeartbeatAndLeaves(t *testing.T) {
	t.Parallel()
	endpoints := storetest.StartEtcd(t)
	a := startServer(t, endpoints, "a", func(c *server.Config) { c.Zone, c.Node = "z1", "n1" })
	c := mustConnect(t, a.addr(), withClientID("c1"), withKeepAlive(20))
	first := awaitOnline(t, a, "phone", "c1")
	p := c.connack.Properties
	if c.connack.SessionPresent || p.ServerKeepAlive != nil || p.User.Get(wire.PropServer) != a.name || p.User.Get(wire.PropIncarnation) != a.config.Incarnation {
		t.Errorf("CONNACK: %v", c.connack)
	}
	got, _ := readSession(t, a.store, "phone", "c1")
	if got.Server != a.name || got.Principal != "alice" || got.HeartbeatIntervalMillis != 20000 || got.Since == 0 {
		t.Errorf("record: %+v", got)
	}
	eventually(t, "the server's record counts it", func() bool {
		e := readServerRecord(t, a.store, a.name)
		return e.Sessions["im/phone"] == 1 && e.Zone == "z1" && e.Node == "n1" && e.Address == a.addr() && e.Capacity == 1000
	})
	beats := a.metricValue("rollcall_server_beats_total", "", "")
	sendPing(t, c.conn)
	eventually(t, "the heartbeat is counted", func() bool { return a.metricValue("rollcall_server_beats_total", "", "") == beats+1 })
	if _, again := readSession(t, a.store, "phone", "c1"); again != first {
		t.Error("a heartbeat was written to the store")
	}
	if err := c.Disconnect(&paho.Disconnect{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the client is recorded offline", func() bool {
		got, _ := readSession(t, a.store, "phone", "c1")
		return got.Offline && got.LastSeen > 0
	})
	eventually(t, "the server's record doesn't count the client", func() bool { return len(readServerRecord(t, a.store, a.name).Sessions) == 0 })
}

// sendPing sends a PINGREQ for a paho client, which ignores the answer.
func sendPing(t testing.TB, conn net.Conn) {
	t.Helper()
	if _, err := conn.Write([]byte{0xc0, 0}); err != nil {
		t.Fatal(err)
	}
}

func TestMQTT311ClientWithoutKeepAliveGetsMaxInterval(t *testing.T) {
	t.Parallel()
	endpoints := storetest.StartEtcd(t)
	a := startServer(t, endpoints, "a")
	lost := make(chan error, 1)
	options := mqtt3.NewClientOptions().AddBroker("tcp://" + a.addr()).SetClientID("old").SetUsername("im/phone").SetPassword("alice").
		SetKeepAlive(0).SetAutoReconnect(false).SetProtocolVersion(4).SetConnectionLostHandler(func(_ mqtt3.Client, err error) { lost <- err })
	c := mqtt3.NewClient(options)
	if token := c.Connect(); !token.WaitTimeout(testTimeout) || token.Error() != nil {
		t.Fatalf("connect: %v", token.Error())
	}
	awaitOnline(t, a, "phone", "old")
	if got, _ := readSession(t, a.store, "phone", "old"); got.HeartbeatIntervalMillis != 60000 {
		t.Errorf("interval %d ms, want the Presence's maximum", got.HeartbeatIntervalMillis)
	}
	if token := c.Publish(wire.TopicHeartbeat, 1, false, `{"attributes":{"app":"chat"}}`); !token.WaitTimeout(testTimeout) || token.Error() != nil {
		t.Fatalf("beat: %v", token.Error())
	}
	eventually(t, "the attributes are recorded", func() bool {
		got, _ := readSession(t, a.store, "phone", "old")
		return got.Attributes["app"] == "chat"
	})
	// Rollcall acknowledges a message for another broker, and the client stays connected.
	if token := c.Publish("elsewhere", 1, false, "x"); !token.WaitTimeout(testTimeout) || token.Error() != nil {
		t.Errorf("a message to an unknown topic: %v", token.Error())
	}
	select {
	case err := <-lost:
		t.Errorf("the connection was lost: %v", err)
	default:
	}
	if a.refusalCount("topic") != 1 {
		t.Error("the refusal was not counted")
	}
}

func TestServerKeepAliveIsWithinPresenceBounds(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	for _, c := range []struct {
		name      string
		requested uint16
		want      uint16 // 0: the client's own keep-alive applies
	}{
		{"none", 0, 60}, {"too-short", 2, 5}, {"too-long", 3600, 60}, {"within", 30, 0},
	} {
		got := mustConnect(t, a.addr(), withClientID(c.name), withKeepAlive(c.requested)).connack.Properties.ServerKeepAlive
		switch {
		case c.want == 0 && got != nil:
			t.Errorf("%s: got a keepalive of %d s, want none", c.name, *got)
		case c.want != 0 && (got == nil || *got != c.want):
			t.Errorf("%s: got keepalive %v, want %d", c.name, got, c.want)
		}
	}
}

func TestSilentClientGoesOfflineAfterLease(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := dialRaw(t, a.addr())
	from := time.Now()
	c.send(connect5Packet("silent", "im/late", "alice", 1))
	c.expectConnack(0)
	to := time.Now()
	awaitOnline(t, a, "late", "silent")
	eventually(t, "the server's record says that it is late", func() bool {
		return readServerRecord(t, a.store, a.name).LateSessions["im/late"] == 1
	})
	if got := c.expectDisconnect(); got.ReasonCode != 0x8d {
		t.Errorf("reason %#x, want keep alive timeout", got.ReasonCode)
	}
	took := time.Since(from)
	t.Logf("expired after %v", took)
	if took < 6*time.Second {
		t.Errorf("the session expired after only %v, want 1.5 × 1 s + 5 s", took)
	}
	eventually(t, "the client is recorded offline", func() bool {
		s, _ := readSession(t, a.store, "late", "silent")
		return s.Offline && s.LastSeen <= to.UnixMilli()+200 && s.LastSeen >= from.UnixMilli()-200
	})
}

func TestAnyPacketRenewsLease(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := mustConnect(t, a.addr(), withUserName("im/quick"), withKeepAlive(3)) // a lease of 5 s
	beat := time.NewTicker(500 * time.Millisecond)
	defer beat.Stop()
	for range 14 { // 7 s
		select {
		case d := <-c.disconnects:
			t.Fatalf("the client was disconnected: %+v", d)
		case <-beat.C:
			if _, err := c.Publish(t.Context(), &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 0}); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestSecondConnectionTakesOverSession(t *testing.T) {
	t.Parallel()
	endpoints := storetest.Start(t)
	a := startServer(t, endpoints.Endpoints(), "a")
	first := mustConnect(t, a.addr(), withClientID("c"))
	epoch := awaitOnline(t, a, "phone", "c")
	second := mustConnect(t, a.addr(), withClientID("c"))
	if d := first.awaitDisconnect(t); d.ReasonCode != 0x8e {
		t.Errorf("the first connection got DISCONNECT %#x, want session taken over", d.ReasonCode)
	}
	if other := connectMQTT5(t, a.addr(), withClientID("c"), withToken("bob")); other.connectErr == nil || other.connack.ReasonCode != 0x87 {
		t.Errorf("another principal got %v, want not authorized", other.connack)
	}
	if a.refusalCount("principal") != 1 {
		t.Error("the refusal was not counted")
	}
	if _, again := readSession(t, a.store, "phone", "c"); again != epoch {
		t.Error("a takeover on the same server was written")
	}
	select {
	case d := <-second.disconnects:
		t.Errorf("the second connection was closed: %+v", d)
	default:
	}
}

func TestSessionMovesToAnotherServer(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	first := mustConnect(t, a.addr(), withClientID("c"))
	epoch := awaitOnline(t, a, "phone", "c")
	awaitServerHint(t, a, b)
	second := mustConnect(t, b.addr(), withClientID("c"), withUserProperty(wire.PropPreviousServer, a.addr()+" "+wire.LeaveReasonTimedOut))
	if later := pingUntilOnline(t, b, "phone", "c", second.conn); later <= epoch {
		t.Errorf("got epoch %d, want more than %d", later, epoch)
	}
	if d := first.awaitDisconnect(t); d.ReasonCode != 0x8e {
		t.Errorf("the first connection got DISCONNECT %#x, want session taken over", d.ReasonCode)
	}
	eventually(t, "the takeover is counted for the first server", func() bool {
		got := readServerRecord(t, b.store, b.name).Takeovers[a.config.Incarnation]
		return got.ClientInitiated() == 1 && got.Total() == 1
	})
	eventually(t, "the first server has no session left", func() bool { return readServerRecord(t, a.store, a.name).TotalSessions() == 0 })
	for _, s := range sessionHistory(t, etcd.Client(), "phone", "c") {
		if s.Offline {
			t.Error("the client was recorded offline while it moved")
		}
	}
	// A server finds out that a client ID has a session of another credential elsewhere only when it records
	// the client.
	other := mustConnect(t, a.addr(), withClientID("c"), withToken("bob"))
	if d := other.awaitDisconnect(t); d.ReasonCode != 0x87 {
		t.Errorf("another principal got %#x, want not authorized", d.ReasonCode)
	}
}

func TestAgentsAreNotCountedAsClients(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	awaitServerHint(t, a, b)
	agent := record.SessionKey{Namespace: "rollcall-system", Presence: "nodes", Client: "n1:0"}
	for _, at := range []*testServer{a, b} {
		c := mustConnect(t, at.addr(), withClientID(agent.Client), withUserName("rollcall-system/nodes"), withToken("agent"), withKeepAlive(1), withUserProperty(wire.PropPreviousServer, a.addr()+" "+wire.LeaveReasonConnectionLost))
		eventually(t, "the agent is recorded at "+at.name, func() bool {
			sendPing(t, c.conn)
			got, err := at.store.ReadSessions(t.Context(), []record.SessionKey{agent})
			return err == nil && got[0].CurrentSession != nil && got[0].CurrentSession.Incarnation == at.config.Incarnation
		})
		c = mustConnect(t, at.addr(), withClientID("c"), withUserProperty(wire.PropPreviousServer, a.addr()+" "+wire.LeaveReasonConnectionLost))
		pingUntilOnline(t, at, "phone", "c", c.conn)
	}
	eventually(t, "the client is counted", func() bool {
		e := readServerRecord(t, b.store, b.name)
		return e.Sessions["im/phone"] == 1 && e.Takeovers[a.config.Incarnation].Total() > 0
	})
	if e := readServerRecord(t, b.store, b.name); e.TotalSessions() != 1 || e.Takeovers[a.config.Incarnation].Total() != 1 {
		t.Errorf("after a client and an agent came from the other server: got record %+v, want only the client counted", e)
	}
}

// awaitServerHint waits until server a suggests b, and no other server, to its clients.
func awaitServerHint(t testing.TB, a, b *testServer) {
	t.Helper()
	eventually(t, a.name+" knows "+b.name, func() bool {
		c := mustConnect(t, a.addr(), withClientID("looks"))
		defer c.Disconnect(&paho.Disconnect{})
		l := wire.ParseServers(c.connack.Properties.User.Get(wire.PropServers))
		return len(l) == 1 && l[0].Address == b.addr()
	})
}

func TestReconnectToAnotherServerIsNeverOffline(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	c := mustConnect(t, a.addr(), withClientID("c"), withUserName("im/quick"), withKeepAlive(5))
	pingUntilOnline(t, a, "quick", "c", c.conn)
	c.conn.Close()
	again := mustConnect(t, b.addr(), withClientID("c"), withUserName("im/quick"), withKeepAlive(5), withUserProperty(wire.PropPreviousServer, a.addr()+" "+wire.LeaveReasonConnectionLost))
	pingUntilOnline(t, b, "quick", "c", again.conn)
	eventually(t, "the first server has no session left", func() bool { return readServerRecord(t, a.store, a.name).TotalSessions() == 0 })
	got := sessionHistory(t, etcd.Client(), "quick", "c")
	if len(got) != 2 || got[0].Offline || got[1].Offline {
		t.Errorf("written: %+v, want online at a, then online at b", got)
	}
}

func TestShutdownSendsClientsToOtherServers(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a"), startServer(t, etcd.Endpoints(), "b")
	awaitServerHint(t, a, b)
	c := mustConnect(t, a.addr(), withClientID("c"))
	awaitOnline(t, a, "phone", "c")
	a.stop()
	d := c.awaitDisconnect(t)
	if d.ReasonCode != 0x8b || d.Properties.User.Get(wire.PropServers) == "" {
		t.Errorf("got DISCONNECT %+v, want server shutting down, with other servers", d)
	}
	if e := readServerRecord(t, b.store, a.name); e.Address != "" {
		t.Error("the stopped server's record still exists")
	}
	if got, _ := readSession(t, b.store, "phone", "c"); got.Offline {
		t.Error("the client was recorded offline")
	}
	if a.Ready() == nil {
		t.Error("the stopped server is ready")
	}
}
