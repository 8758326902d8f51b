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
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// rules are the Presences of the tests.
type rules map[string]presences.Presence

func (p rules) Lookup(namespace, name string) (presences.Presence, bool) {
	found, ok := p[namespace+"/"+name]
	return found, ok
}

var known = rules{
	"im/quick": {Kind: presences.Clients, MinInterval: time.Second, MaxInterval: 10 * time.Second, Grace: 500 * time.Millisecond},
	"im/late":  {Kind: presences.Clients, MinInterval: time.Second, MaxInterval: 10 * time.Second, Grace: 5 * time.Second},
	"im/phone": {Kind: presences.Clients, MinInterval: 5 * time.Second, MaxInterval: time.Minute, Grace: 5 * time.Second},
	"rollcall-system/nodes": {
		Kind: presences.Nodes, MinInterval: time.Second, MaxInterval: time.Second, Grace: 5 * time.Second,
	},
	"rollcall-system/servers": {Kind: presences.Servers, MinInterval: time.Second, MaxInterval: time.Minute},
}

// clients accepts the passwords "agent", "alice", "bob" and "nobody". The last one has no
// rights.
type clients struct{}

func (clients) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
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

// instant are clients that are authenticated on the event loop.
type instant struct{ clients }

func (instant) Instant() bool { return true }

func logger(t testing.TB) *slog.Logger {
	if os.Getenv("ROLLCALL_TEST_LOG") != "" {
		return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	return slog.New(slog.DiscardHandler)
}

// patience is how long anything may take on a busy machine.
const patience = harness.Patience

func open(t testing.TB, endpoints []string) *store.Store {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	s, err := store.Open(ctx, store.Config{Endpoints: endpoints, Logger: logger(t), Registerer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatalf("open the store: %v", err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// running is a server that runs until the test ends.
type running struct {
	*server.Server
	t        testing.TB
	name     string // "rollcall-system/…"
	config   server.Config
	store    *store.Store
	registry *prometheus.Registry
	stop     func() // also waits for the end
}

func (r *running) addr() string { return r.Addr().String() }

// loops returns Config.Loops for all tests. With ROLLCALL_TEST_LOOPS=-1 they use a goroutine
// for each connection.
func loops() int {
	n, _ := strconv.Atoi(os.Getenv("ROLLCALL_TEST_LOOPS"))
	return n
}

// start starts a server that runs until the test ends.
func start(t testing.TB, endpoints []string, name string, change ...func(*server.Config)) *running {
	t.Helper()
	registry := prometheus.NewRegistry()
	r := &running{t: t, name: "rollcall-system/" + name, store: open(t, endpoints), registry: registry}
	r.config = server.Config{
		Name: name, Namespace: "rollcall-system", Incarnation: fmt.Sprintf("%s.%d", name, time.Now().UnixNano()),
		Listen: "127.0.0.1:0", Capacity: 1000, Store: r.store, Presences: known, Authenticator: instant{},
		Logger: logger(t), Registerer: registry, Loops: loops(), GapAfter: patience,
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

// eventually waits until something is true.
var eventually = harness.Eventually

// readSession reads a client's record.
func readSession(t testing.TB, s *store.Store, presence, client string) (record.Session, int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	got, err := s.ReadSessions(ctx, []record.SessionKey{{Namespace: "im", Presence: presence, Client: client}})
	if err != nil {
		t.Fatalf("read %s: %v", client, err)
	}
	if got[0].Current == nil {
		return record.Session{}, 0
	}
	return *got[0].Current, got[0].Revision
}

// online waits until a client is recorded online at a server, and returns the revision.
func online(t testing.TB, at *running, presence, client string) int64 {
	t.Helper()
	var revision int64
	eventually(t, client+" is online at "+at.name, func() bool {
		s, r := readSession(t, at.store, presence, client)
		revision = r
		return s.Incarnation == at.config.Incarnation && !s.Offline
	})
	return revision
}

// onlineBeating does the same while the client sends heartbeats. A server that didn't know the
// client's last record needs more than the CONNECT.
func onlineBeating(t testing.TB, at *running, presence, client string, conn net.Conn) int64 {
	t.Helper()
	eventually(t, client+" is online at "+at.name, func() bool {
		ping(t, conn)
		s, _ := readSession(t, at.store, presence, client)
		return s.Incarnation == at.config.Incarnation && !s.Offline
	})
	return online(t, at, presence, client)
}

// history returns all versions of a client's record, the oldest first.
func history(t testing.TB, c *clientv3.Client, presence, client string) []record.Session {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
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

// entry returns a server's own record.
func entry(t testing.TB, s *store.Store, name string) record.Server {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return (<-s.WatchServers(ctx)).Put[name]
}

// v5 is a client of version 5, from the paho library.
type v5 struct {
	*paho.Client
	conn net.Conn
	ack  *paho.Connack
	err  error
	gone chan *paho.Disconnect // receives nil if the connection just ended
}

// connect5 connects a client. err and ack say whether that has worked.
func connect5(t testing.TB, addr string, change ...func(*paho.Connect)) *v5 {
	t.Helper()
	conn, err := net.DialTimeout("tcp", addr, patience)
	if err != nil {
		t.Fatalf("dial: %v", err)
	}
	c := &v5{conn: conn, gone: make(chan *paho.Disconnect, 8)}
	c.Client = paho.NewClient(paho.ClientConfig{
		Conn:               packets.NewThreadSafeConn(conn),
		PacketTimeout:      patience,
		OnServerDisconnect: func(d *paho.Disconnect) { c.gone <- d },
		OnClientError:      func(error) { c.gone <- nil },
	})
	cp := &paho.Connect{
		ClientID: "c", KeepAlive: 5, CleanStart: true, UsernameFlag: true, Username: "im/phone",
		PasswordFlag: true, Password: []byte("alice"), Properties: &paho.ConnectProperties{RequestProblemInfo: true},
	}
	for _, f := range change {
		f(cp)
	}
	c.ack, c.err = c.Client.Connect(t.Context(), cp) // the context also ends the client
	t.Cleanup(func() { conn.Close() })
	return c
}

func id(name string) func(*paho.Connect)    { return func(c *paho.Connect) { c.ClientID = name } }
func user(name string) func(*paho.Connect)  { return func(c *paho.Connect) { c.Username = name } }
func password(p string) func(*paho.Connect) { return func(c *paho.Connect) { c.Password = []byte(p) } }
func every(seconds uint16) func(*paho.Connect) {
	return func(c *paho.Connect) { c.KeepAlive = seconds }
}
func says(key, value string) func(*paho.Connect) {
	return func(c *paho.Connect) { c.Properties.User.Add(key, value) }
}

// must connects a client, and fails if it is refused.
func must(t testing.TB, addr string, change ...func(*paho.Connect)) *v5 {
	t.Helper()
	c := connect5(t, addr, change...)
	if c.err != nil {
		t.Fatalf("connect: %v", c.err)
	}
	return c
}

// ends waits until the server ends the connection, and returns its DISCONNECT. That is empty if
// there was none.
func (c *v5) ends(t testing.TB) *paho.Disconnect {
	t.Helper()
	select {
	case d := <-c.gone:
		if d == nil {
			return &paho.Disconnect{Properties: &paho.DisconnectProperties{}}
		}
		return d
	case <-time.After(patience):
		t.Fatal("the server does not end the connection")
		return nil
	}
}

// refused returns how often the server has refused something for this reason.
func (r *running) refused(reason string) float64 {
	return r.metric("rollcall_server_refusals_total", "reason", reason)
}

func (r *running) metric(name, label, value string) float64 {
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
