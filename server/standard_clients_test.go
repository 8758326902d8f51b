package server_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
)

func TestAnyMQTTClientIDIsAccepted(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWatchAuthenticator)
	l := subscribe(t, mustConnect(t, a.addr(), withClientID("w"), withToken("eve")), allClientsFilter(1))
	for _, name := range []string{
		"mosqsub|1234-host", "device/17", "sensor 7", "werkstatt-ö", "{uuid}", "auth0|5f7c8ec7", "+", "#", "$current", "\x1b[2J", "100%",
		strings.Repeat("a", wire.MaxClientIDBytes),
	} {
		c := mustConnect(t, a.addr(), withClientID(name))
		awaitOnline(t, a, "phone", name)
		l.awaitState(name, wire.StateOnline, a.name)
		_ = c.Disconnect(&paho.Disconnect{})
		l.awaitState(name, wire.StateOffline, a.name)
	}
}

func TestSubscriberWithoutClientIDIsNotCounted(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWatchAuthenticator)
	assigned := mustConnect(t, a.addr(), withClientID(""), withToken("eve")).connack.Properties.AssignedClientID
	if assigned == "" {
		t.Error("a client with MQTT 5 didn't get its assigned client ID")
	}
	mustConnect(t, a.addr(), withClientID(assigned), withToken("eve")) // mosquitto_sub reconnects with the assigned ID
	if got := mustConnect(t, a.addr(), withClientID("c"), withToken("eve")).connack.Properties.AssignedClientID; got != "" {
		t.Errorf("a client with an ID was given %q", got)
	}
	awaitOnline(t, a, "phone", "c")
	for _, version := range []string{"311", "5"} {
		t.Run(version, func(t *testing.T) {
			lines := runClientProgram(t, a.addr(), "mosquitto_sub", "-V", version, "-u", "im/phone", "-P", "eve", "-t", wire.PresenceTopic("im", "phone", "c"), "-F", "%p")
			if line := <-lines; !strings.Contains(line, `"state":"online"`) {
				t.Errorf("mosquitto_sub -V %s without a client ID got %q, want the online client", version, line)
			}
		})
	}
	if n := a.metricValue("rollcall_server_sessions", "kind", "client"); n != 1 {
		t.Errorf("%v clients are counted, want 1", n)
	}
	members := 0
	if _, err := a.store.ListPresence(t.Context(), "im", "phone", func(store.KeyedSession) error { members++; return nil }); err != nil || members != 1 {
		t.Errorf("%d clients are recorded, want 1 (error %v)", members, err)
	}
}

func TestHeartbeatWithoutClientIDIsRefused(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	c := mustConnect(t, a.addr(), withClientID(""))
	_, err := c.Publish(t.Context(), &paho.Publish{Topic: wire.TopicHeartbeat, QoS: 1, Payload: []byte("{}")})
	if err == nil || a.refusalCount("client-id") != 1 {
		t.Errorf("a heartbeat without a client ID: got error %v and %v counted refusals, want an error and 1", err, a.refusalCount("client-id"))
	}
	sendPing(t, c.conn) // the client is still connected
}

func TestWatchOnlyClientTakesOverNoSession(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) {
		c.Authenticator = viewerAuthenticator{watchAuthenticator{mayWatchOthers: true}}
	})
	member := mustConnect(t, a.addr(), withClientID("c"))
	awaitOnline(t, a, "phone", "c")
	first := mustConnect(t, a.addr(), withClientID("c"), withToken("viewer"))
	l := subscribe(t, mustConnect(t, a.addr(), withClientID("c"), withToken("viewer")), allClientsFilter(0))
	l.awaitState("c", wire.StateOnline, a.name)
	for name, c := range map[string]*mqtt5Client{"the member": member, "the first viewer": first} {
		select {
		case d := <-c.disconnects:
			t.Errorf("%s was disconnected: %+v", name, d)
		default:
		}
	}
}

func TestPahoReportsWrongPassword(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a")
	var output []string
	for line := range runClientProgram(t, a.addr(), "paho_cs_pub", "-t", wire.TopicHeartbeat, "-m", "{}", "-i", "w", "-u", "im/phone", "-P", "wrong") {
		output = append(output, line)
	}
	if all := strings.Join(output, "\n"); !strings.Contains(all, "code 4") { // 1 means: unacceptable protocol version
		t.Errorf("paho_cs_pub printed %q, want return code 4", all)
	}
}

func TestLongTokenIsAcceptedInMQTT311AndMQTT5(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("t", 8<<10)
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) { c.Authenticator = singlePasswordAuthenticator(long) })
	for _, version := range []string{"311", "5"} {
		for range runClientProgram(t, a.addr(), "mosquitto_pub", "-V", version, "-i", "v"+version, "-q", "1", "-u", "im/phone", "-P", long, "-t", wire.TopicHeartbeat, "-m", "{}") {
			t.Error("mosquitto_pub printed an error")
		}
	}
	if n := a.metricValue("rollcall_server_beats_total", "", ""); n < 2 || a.refusalCount("too-large")+a.refusalCount("credentials") != 0 {
		t.Errorf("got %v heartbeats from two clients with long tokens, want 2, and no refusals", n)
	}
}

// withShortInterval sets a Presence whose clients must send a heartbeat every two seconds.
func withShortInterval(c *server.Config) {
	c.Presences = staticPresences{"im/phone": {Kind: presences.Clients, MinInterval: time.Second, MaxInterval: 2 * time.Second}}
}

// Some clients, such as paho C, ignore the keep-alive in CONNACK and ping at their own
// interval, or never.
func TestClientIgnoringServerKeepAliveStaysOnline(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withShortInterval)
	runClientProgram(t, a.addr(), "paho_c_sub", "-V", "5", "-k", "60", "-i", "paho-c", "-u", "im/phone", "-P", "alice", "-t", "x")
	idle := map[string]*rawClient{}
	for name, connect := range map[string][]byte{
		"long-5": connect5Packet("long-5", "im/phone", "alice", 60), "none-5": connect5Packet("none-5", "im/phone", "alice", 0),
		"none-3": withoutKeepAlive(connect311Packet(4, "none-3", "im/phone", "alice")),
	} {
		idle[name] = dialRaw(t, a.addr())
		idle[name].send(connect)
	}
	names := []string{"paho-c", "long-5", "none-5", "none-3"}
	began := map[string]int64{}
	for _, name := range names {
		awaitOnline(t, a, "phone", name)
		s, _ := readSession(t, a.store, "phone", name)
		began[name] = s.Since
	}
	lives := time.NewTimer(10 * time.Second) // three leases
	defer lives.Stop()
	<-lives.C
	for _, name := range names {
		if s, _ := readSession(t, a.store, "phone", name); s.Offline || s.Since != began[name] {
			t.Errorf("%s: %+v", name, s)
		}
	}
	for name, r := range idle { // a client that has vanished is still found
		r.conn.Close()
		eventually(t, name+" is offline", func() bool { s, _ := readSession(t, a.store, "phone", name); return s.Offline })
	}
}

func withoutKeepAlive(connect []byte) []byte {
	connect[11] = 0
	return connect
}

// singlePasswordAuthenticator accepts only its own value as the password.
type singlePasswordAuthenticator string

func (o singlePasswordAuthenticator) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
	if string(c.Password) != string(o) {
		return auth.Principal{}, auth.ErrCredentials
	}
	return auth.Principal{Name: "one", Rights: auth.Connect}, nil
}

// viewerAuthenticator also accepts the password "viewer", which may watch but not connect.
type viewerAuthenticator struct{ watchAuthenticator }

func (s viewerAuthenticator) Authenticate(ctx context.Context, c auth.Credentials) (auth.Principal, error) {
	if string(c.Password) == "viewer" {
		return auth.Principal{Name: "viewer", Rights: auth.Watch}, nil
	}
	return s.watchAuthenticator.Authenticate(ctx, c)
}

// Thousands of connections from one address never send a CONNECT. Clients with another address
// can still connect. The test takes much CPU time, so it runs alone.
func TestSilentConnectionsDontBlockNewClients(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes a while")
	}
	a := startServer(t, storetest.StartEtcd(t), "a")
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	for range 3000 {
		c, err := from.DialContext(t.Context(), "tcp", a.addr())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	begun := time.Now()
	for i := range 10 {
		mustConnect(t, a.addr(), withClientID(fmt.Sprint("c", i)))
	}
	t.Logf("%v connections were dropped for newer ones, ten clients connected within %v", a.refusalCount("strangers"), time.Since(begun))
}
