package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// staticPresences implements server.Presences with a map by "namespace/name".
type staticPresences map[string]presences.Presence

func (p staticPresences) Lookup(namespace, name string) (presences.Presence, bool) {
	found, ok := p[namespace+"/"+name]
	return found, ok
}

var testPresences = staticPresences{
	"im/quick": {Kind: presences.Clients, MinInterval: time.Second, MaxInterval: 10 * time.Second, Grace: 500 * time.Millisecond},
	"im/late":  {Kind: presences.Clients, MinInterval: time.Second, MaxInterval: 10 * time.Second, Grace: 5 * time.Second},
	"im/phone": {Kind: presences.Clients, MinInterval: 5 * time.Second, MaxInterval: time.Minute, Grace: 5 * time.Second},
	"rollcall-system/nodes": {
		Kind: presences.Nodes, MinInterval: time.Second, MaxInterval: time.Second, Grace: 5 * time.Second,
	},
	"rollcall-system/servers": {Kind: presences.Servers, MinInterval: time.Second, MaxInterval: time.Minute},
}

// passwordAuthenticator accepts the passwords "agent", "alice", "bob" and "nobody". The last one has no
// rights.
type passwordAuthenticator struct{}

func (passwordAuthenticator) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
	switch name := string(c.Password); name {
	case "agent":
		return auth.Principal{Name: name, Rights: auth.Connect | auth.Report}, nil
	case "alice", "bob":
		return auth.Principal{Name: name, Rights: auth.Connect}, nil
	case "nobody":
		return auth.Principal{Name: name}, nil
	}
	return auth.Principal{}, auth.ErrCredentials
}

// instantAuthenticator is a passwordAuthenticator that the server calls on the event loop.
type instantAuthenticator struct{ passwordAuthenticator }

func (instantAuthenticator) Instant() bool { return true }

func testLogger(t testing.TB) *slog.Logger {
	if os.Getenv("ROLLCALL_TEST_LOG") != "" {
		return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	return slog.New(slog.DiscardHandler)
}

// testTimeout is how long any step of a test may take on a busy machine.
const testTimeout = harness.WaitTimeout

func openStore(t testing.TB, endpoints []string) *store.Store {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	s, err := store.Open(ctx, store.Config{
		Endpoints: endpoints, Logger: testLogger(t), Registerer: prometheus.NewRegistry(), LeaderTTL: storetest.LongLeaderTTL,
	})
	if err != nil {
		t.Fatalf("open the store: %v", err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// testServer is a server that runs until the test ends.
type testServer struct {
	*server.Server
	t        testing.TB
	name     string // "rollcall-system/…"
	config   server.Config
	store    *store.Store
	registry *prometheus.Registry
	stop     func() // also waits until Run has returned
}

func (r *testServer) addr() string { return r.Addr().String() }

// configuredLoops returns Config.Loops for all tests. With ROLLCALL_TEST_LOOPS=-1 they use a goroutine
// for each connection.
func configuredLoops() int {
	n, _ := strconv.Atoi(os.Getenv("ROLLCALL_TEST_LOOPS"))
	return n
}

// startServer starts a server that runs until the test ends.
func startServer(t testing.TB, endpoints []string, name string, change ...func(*server.Config)) *testServer {
	t.Helper()
	registry := prometheus.NewRegistry()
	r := &testServer{t: t, name: "rollcall-system/" + name, store: openStore(t, endpoints), registry: registry}
	r.config = server.Config{
		Name: name, Namespace: "rollcall-system", Incarnation: fmt.Sprintf("%s.%d", name, time.Now().UnixNano()),
		Listen: "127.0.0.1:0", Capacity: 1000, Store: r.store, Presences: testPresences, Authenticator: instantAuthenticator{},
		Logger: testLogger(t), Registerer: registry, Loops: configuredLoops(), GapAfter: testTimeout,
	}
	for _, c := range change {
		c(&r.config)
	}
	s, err := server.New(r.config)
	if err != nil {
		t.Fatalf("new server: %v", err)
	}
	r.Server = s
	r.stop = harness.Start(t, s)
	eventually(t, name+" is ready", func() bool { return s.Ready() == nil })
	return r
}

// eventually waits until a condition is true, or fails the test.
var eventually = harness.Eventually

// readSession reads a client's record.
func readSession(t testing.TB, s *store.Store, presence, client string) (record.Session, int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	got, err := s.ReadSessions(ctx, []record.SessionKey{{Namespace: "im", Presence: presence, Client: client}})
	if err != nil {
		t.Fatalf("read %s: %v", client, err)
	}
	if got[0].CurrentSession == nil {
		return record.Session{}, 0
	}
	return *got[0].CurrentSession, got[0].Revision
}

// awaitOnline waits until a client is recorded online at a server, and returns the revision.
func awaitOnline(t testing.TB, at *testServer, presence, client string) int64 {
	t.Helper()
	var revision int64
	eventually(t, client+" is online at "+at.name, func() bool {
		s, r := readSession(t, at.store, presence, client)
		revision = r
		return s.Incarnation == at.config.Incarnation && !s.Offline
	})
	return revision
}

// pingUntilOnline is like awaitOnline, but sends heartbeats while it waits. A server that didn't know the
// client's last record needs more than the CONNECT. And a short lease may end before a slow etcd has the record.
func pingUntilOnline(t testing.TB, at *testServer, presence, client string, conn net.Conn) int64 {
	t.Helper()
	eventually(t, client+" is online at "+at.name, func() bool {
		sendPing(t, conn)
		s, _ := readSession(t, at.store, presence, client)
		return s.Incarnation == at.config.Incarnation && !s.Offline
	})
	return awaitOnline(t, at, presence, client)
}

// sessionHistory returns all versions of a client's record, the oldest first.
func sessionHistory(t testing.TB, c *clientv3.Client, presence, client string) []record.Session {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	path := "/rollcall/v1/sessions/im/" + presence + "/" + client
	var all []record.Session
	for opts := []clientv3.OpOption(nil); ; {
		got, err := c.Get(ctx, path, opts...)
		if err != nil {
			t.Fatalf("history of %s: %v", client, err)
		}
		if len(got.Kvs) == 0 {
			return all
		}
		var s record.Session
		if err := json.Unmarshal(got.Kvs[0].Value, &s); err != nil {
			t.Fatalf("history of %s: %v", client, err)
		}
		all = slices.Insert(all, 0, s)
		opts = []clientv3.OpOption{clientv3.WithRev(got.Kvs[0].ModRevision - 1)}
	}
}

// readServerRecord returns a server's own record.
func readServerRecord(t testing.TB, s *store.Store, name string) record.Server {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	return (<-s.WatchServers(ctx)).Put[name]
}

// mqtt5Client is a client of version 5, from the paho library.
type mqtt5Client struct {
	*paho.Client
	conn        net.Conn
	connack     *paho.Connack
	connectErr  error
	disconnects chan *paho.Disconnect // receives nil if the connection just ended
}

// connectMQTT5 connects a client. The result's fields connectErr and connack show whether that has worked.
func connectMQTT5(t testing.TB, addr string, change ...func(*paho.Connect)) *mqtt5Client {
	t.Helper()
	conn, err := net.DialTimeout("tcp", addr, testTimeout)
	if err != nil {
		t.Fatalf("dial: %v", err)
	}
	c := &mqtt5Client{conn: conn, disconnects: make(chan *paho.Disconnect, 8)}
	c.Client = paho.NewClient(paho.ClientConfig{
		Conn:               packets.NewThreadSafeConn(conn),
		PacketTimeout:      testTimeout,
		OnServerDisconnect: func(d *paho.Disconnect) { c.disconnects <- d },
		OnClientError:      func(error) { c.disconnects <- nil },
	})
	cp := &paho.Connect{
		ClientID: "c", KeepAlive: 5, CleanStart: true, UsernameFlag: true, Username: "im/phone",
		PasswordFlag: true, Password: []byte("alice"), Properties: &paho.ConnectProperties{RequestProblemInfo: true},
	}
	for _, f := range change {
		f(cp)
	}
	c.connack, c.connectErr = c.Client.Connect(t.Context(), cp) // the context also ends the client
	t.Cleanup(func() { conn.Close() })
	return c
}

func withClientID(name string) func(*paho.Connect) {
	return func(c *paho.Connect) { c.ClientID = name }
}
func withUserName(name string) func(*paho.Connect) {
	return func(c *paho.Connect) { c.Username = name }
}
func withToken(p string) func(*paho.Connect) { return func(c *paho.Connect) { c.Password = []byte(p) } }
func withKeepAlive(seconds uint16) func(*paho.Connect) {
	return func(c *paho.Connect) { c.KeepAlive = seconds }
}
func withUserProperty(key, value string) func(*paho.Connect) {
	return func(c *paho.Connect) { c.Properties.User.Add(key, value) }
}

// mustConnect connects a client, and fails if it is refused.
func mustConnect(t testing.TB, addr string, change ...func(*paho.Connect)) *mqtt5Client {
	t.Helper()
	c := connectMQTT5(t, addr, change...)
	if c.connectErr != nil {
		t.Fatalf("connect: %v", c.connectErr)
	}
	return c
}

// awaitDisconnect waits until the server ends the connection, and returns its DISCONNECT. That is empty if
// there was none.
func (c *mqtt5Client) awaitDisconnect(t testing.TB) *paho.Disconnect {
	t.Helper()
	select {
	case d := <-c.disconnects:
		if d == nil {
			return &paho.Disconnect{Properties: &paho.DisconnectProperties{}}
		}
		return d
	case <-time.After(testTimeout):
		t.Fatal("the server does not end the connection")
		return nil
	}
}

// refusalCount returns how often the server has refused something for this reason.
func (r *testServer) refusalCount(reason string) float64 {
	return r.metricValue("rollcall_server_refusals_total", "reason", reason)
}

func (r *testServer) metricValue(name, label, value string) float64 {
	r.t.Helper()
	families, err := r.registry.Gather()
	if err != nil {
		r.t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() != name || label != "" && (len(m.GetLabel()) != 1 || m.GetLabel()[0].GetValue() != value) {
				continue
			}
			return m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	r.t.Fatalf("there is no metric %s{%s=%q}", name, label, value)
	return 0
}
