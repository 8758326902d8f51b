package agent

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/agent/agenttest"
	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testport"
)

const agentPassword = "agent"

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "8") // the tests mostly wait, so many can run in parallel
	m.Run()
}

type fakePresences struct{}

func (fakePresences) Lookup(namespace, name string) (presences.Presence, bool) {
	return presences.Presence{
		Kind: presences.Nodes, MinInterval: time.Second, MaxInterval: time.Second, Grace: 5 * time.Second,
	}, namespace == "rc" && name == "nodes"
}

type fakeAuthenticator struct{}

func (fakeAuthenticator) Authenticate(_ context.Context, c auth.Credentials) (auth.Principal, error) {
	if string(c.Password) != agentPassword {
		return auth.Principal{}, auth.ErrCredentials
	}
	return auth.Principal{Name: "agent", Rights: auth.Connect | auth.Report}, nil
}

func testLogger() *slog.Logger {
	if os.Getenv("ROLLCALL_TEST_LOG") != "" {
		return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	return slog.New(slog.DiscardHandler)
}

// runInBackground starts run. It stops run and waits for it when the test ends or end is called.
func runInBackground(t *testing.T, what string, run func(context.Context) error) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	end = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("%s: %v", what, err)
		}
	})
	t.Cleanup(end)
	return end
}

func openStore(t *testing.T, endpoints []string) *store.Store {
	t.Helper()
	s, err := store.Open(t.Context(), store.Config{Endpoints: endpoints, Logger: testLogger()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// storeView tracks the observations and suspicions in the store.
type storeView struct {
	t            *testing.T
	changed      chan struct{}
	mu           sync.Mutex
	observations map[record.ObservationKey]record.Observation
	suspicions   map[record.SuspicionKey]record.Suspicion
	writeCount   int
}

func applyUpdates[K comparable, V any](r *storeView, updates <-chan record.WatchUpdate[K, V], all map[K]V) {
	for u := range updates {
		r.mu.Lock()
		if u.Reset {
			clear(all)
		}
		maps.Copy(all, u.Put)
		for _, k := range u.Deleted {
			delete(all, k)
		}
		r.writeCount += len(u.Put) + len(u.Deleted)
		r.mu.Unlock()
		timing.Wake(r.changed)
	}
}

func newStoreView(t *testing.T, s *store.Store) *storeView {
	r := &storeView{
		t: t, changed: make(chan struct{}, 1),
		observations: map[record.ObservationKey]record.Observation{}, suspicions: map[record.SuspicionKey]record.Suspicion{},
	}
	runInBackground(t, "record", func(ctx context.Context) error {
		var watches sync.WaitGroup
		watches.Go(func() { applyUpdates(r, s.WatchObservations(ctx), r.observations) })
		watches.Go(func() { applyUpdates(r, s.WatchSuspicions(ctx), r.suspicions) })
		watches.Wait()
		return nil
	})
	return r
}

// waitUntil waits for a condition, and returns how long that took.
func (r *storeView) waitUntil(what string, ok func() bool) time.Duration {
	r.t.Helper()
	at, timeout := time.Now(), time.After(waitTimeout)
	for {
		r.mu.Lock()
		done := ok()
		r.mu.Unlock()
		if done {
			return time.Since(at)
		}
		select {
		case <-r.changed:
		case <-timeout:
			r.mu.Lock()
			defer r.mu.Unlock()
			r.t.Fatalf("timed out waiting until %s; observations %v, suspicions %v", what, r.observations, r.suspicions)
		}
	}
}

// countObservations counts the observers that report a probe result for a server.
func (r *storeView) countObservations(server string, result wire.ProbeResult) (n int) {
	for k, o := range r.observations {
		if k.Pod == server && o.Result == result {
			n++
		}
	}
	return n
}

// countSuspicions counts the agents that report a state for a node.
func (r *storeView) countSuspicions(node string, state wire.NodeState) (n int) {
	for k, s := range r.suspicions {
		if k.Node == node && s.State == state {
			n++
		}
	}
	return n
}

// unresponsivePort returns a port that doesn't answer, because its accept queue is full.
func unresponsivePort(t *testing.T, ip [4]byte) (port int) {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: ip}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	name, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	port = name.(*unix.SockaddrInet4).Port
	address := fmt.Sprintf("%d.%d.%d.%d:%d", ip[0], ip[1], ip[2], ip[3], port)
	for failed := 0; failed < 2; { // a single failure could come from a slow machine
		c, err := net.DialTimeout("tcp", address, 500*time.Millisecond)
		if err != nil {
			failed++
			continue
		}
		failed = 0
		t.Cleanup(func() { c.Close() })
	}
	return port
}

// This test runs five agents, two heartbeat servers and etcd. There are also a third server that hangs, and
// two nodes that don't exist.
func TestAgentsReportHungServersAndLostNodes(t *testing.T) {
	t.Parallel()
	limits := probe.Limits{MaxAnswerTime: 500 * time.Millisecond, OverloadWindow: time.Second}
	etcd := storetest.StartEtcd(t)
	rec := newStoreView(t, openStore(t, etcd))
	c := &fakeCluster{}
	for i := range 2 {
		name := fmt.Sprintf("s-%d", i)
		s, err := server.New(server.Config{
			Name: name, Namespace: "rc", Incarnation: name + ".1", Listen: "127.0.0.1:0", Capacity: 1000,
			Store: openStore(t, etcd), Presences: fakePresences{}, Authenticator: fakeAuthenticator{}, Logger: testLogger(), Registerer: prometheus.NewRegistry(),
		})
		if err != nil {
			t.Fatal(err)
		}
		runInBackground(t, name, s.Run)
		c.targets = append(c.targets, Target{
			Pod: "rc/" + name, Address: s.Addr().String(), Limits: limits, ObserverCount: 3,
			Node: fmt.Sprintf("n%d", i), Presence: "rc/servers",
		})
	}
	chat := agenttest.NewServer(t, "im/chat-0")
	c.targets = append(c.targets, Target{
		Pod: "im/chat-0", Address: chat.Address, Limits: limits, ObserverCount: 3,
		Node: "n2", Presence: "im/chat",
	})
	// n5 and n6 never answer, so the agents can't know whether they are dead.
	kubelet := unresponsivePort(t, [4]byte{127, 0, 0, 7})
	for i := range 7 {
		n := fmt.Sprintf("n%d", i)
		c.nodes = append(c.nodes, Node{Name: n, Zone: fmt.Sprintf("z%d", i%3), Address: fmt.Sprintf("127.0.0.%d", i+1)})
		c.agents = append(c.agents, Peer{Node: n, GossipAddress: fmt.Sprintf("127.0.0.%d:%d", i+1, testport.For(t))})
	}
	c.targets[0].ObserverCount = 6 // every agent except the one on the pod's node; n5 and n6 run no agent
	var end []func()
	for i := range 5 {
		host, port, err := net.SplitHostPort(c.agents[i].GossipAddress)
		if err != nil {
			t.Fatal(err)
		}
		gossip := gossip.Config{BindAddr: host, Key: []byte("0123456789abcdef")}
		if _, err := fmt.Sscan(port, &gossip.BindPort); err != nil {
			t.Fatal(err)
		}
		agentCluster := &fakeCluster{clusterSnapshot: c.clusterSnapshot, changed: make(chan struct{})}
		a, err := New(Config{
			Node: c.nodes[i].Name, Cluster: agentCluster, Servers: []string{c.targets[0].Address, c.targets[1].Address},
			Presence: "rc/nodes", Token: func(context.Context) (string, error) { return agentPassword, nil },
			Gossip: gossip, KubeletPort: kubelet,
			Logger: testLogger().With("self", c.nodes[i].Name), Registerer: prometheus.NewRegistry(),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := a.Ready(); err == nil {
			t.Errorf("%s is ready before it runs", c.nodes[i].Name)
		}
		end = append(end, runInBackground(t, c.nodes[i].Name, a.Run))
	}
	// Find out which of the running agents observes what.
	watchers := map[string]int{}
	for i := range 5 {
		a := computeAssignment(c.nodes[i].Name, "rc", c, func(string) bool { return false })
		for _, s := range a.podsToProbe {
			watchers[s.Pod]++
		}
		for _, n := range a.nodesToPing {
			watchers[n.Node]++
		}
	}
	t.Logf("watchers: %v", watchers)

	took := rec.waitUntil("all reports are recorded", func() bool {
		ok := rec.countSuspicions("n5", wire.NodeSilent) == watchers["n5"] && rec.countSuspicions("n6", wire.NodeSilent) == watchers["n6"]
		for _, s := range c.targets {
			ok = ok && rec.countObservations(s.Pod, wire.ProbeOK) == watchers[s.Pod]
		}
		for _, n := range c.nodes[:5] {
			ok = ok && rec.countSuspicions(n.Name, wire.NodeAlive) == watchers[n.Name]
		}
		return ok
	})
	t.Logf("all reports are recorded after %v", took)
	for k, o := range rec.observations {
		if o.Zone != c.nodes[k.Observer[1]-'0'].Zone || o.ObserverBootTime == 0 || o.Incarnation == "" && !strings.HasPrefix(k.Pod, "im/") {
			t.Errorf("%v: %+v", k, o)
		}
	}

	t.Log("nothing is written while nothing changes")
	writes := func() int {
		rec.mu.Lock()
		defer rec.mu.Unlock()
		return rec.writeCount
	}
	// A busy machine causes changes too, so wait for a quiet time.
	count, quietSince := writes(), time.Now()
	harness.Eventually(t, "3 s without a write to etcd", func() bool {
		if now := writes(); now != count {
			count, quietSince = now, time.Now()
		}
		return time.Since(quietSince) >= 3*time.Second
	})

	t.Log("chat-0 hangs")
	chat.Hang()
	took = rec.waitUntil("all observers of chat-0 report it as hung", func() bool { return rec.countObservations("im/chat-0", wire.ProbeHung) == watchers["im/chat-0"] })
	t.Logf("this took %v", took)
	chat.Resume()
	rec.waitUntil("all observers of chat-0 report it as OK", func() bool { return rec.countObservations("im/chat-0", wire.ProbeOK) == watchers["im/chat-0"] })

	t.Log("the agent of n4 stops in order")
	end[4]()
	took = rec.waitUntil("all reporters report that n4 has left", func() bool { return rec.countSuspicions("n4", wire.NodeLeft) == watchers["n4"] })
	t.Logf("recorded after %v", took)
	for _, e := range end {
		e()
	}
	expectNoAgentGoroutines(t)
}

// expectNoAgentGoroutines checks that the agents have left no goroutines. Servers and etcd still run in this
// process.
func expectNoAgentGoroutines(t *testing.T) {
	t.Helper()
	timeout := time.After(waitTimeout)
	again := time.NewTicker(20 * time.Millisecond)
	defer again.Stop()
	for {
		buf := make([]byte, 4<<20)
		var left []string
		for g := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
			calls := stackFunctions(g)
			for _, pkg := range []string{"rollcall/agent/gossip", "rollcall/agent.(*peerWatcher)", "rollcall/agent.(*Agent)", "rollcall/agent/prober", "rollcall/internal/report", "rollcall/client.", "hashicorp/memberlist"} {
				if strings.Contains(calls, pkg) && !strings.Contains(calls, "agenttest") {
					left = append(left, g)
					break
				}
			}
		}
		if len(left) == 0 {
			return
		}
		select {
		case <-again.C:
		case <-timeout:
			t.Fatalf("%d goroutines are still running:\n%s", len(left), strings.Join(left, "\n\n"))
		}
	}
}

// stackFunctions returns only the functions in a stack trace. The paths of files could contain anything.
func stackFunctions(trace string) string {
	var names strings.Builder
	for line := range strings.Lines(trace) {
		if !strings.HasPrefix(line, "\t") {
			names.WriteString(line)
		}
	}
	return names.String()
}

func TestConfigIsChecked(t *testing.T) {
	good := func() Config {
		return Config{
			Node: "n1", Cluster: &fakeCluster{}, Presence: "rc/nodes",
			Logger: testLogger(), Registerer: prometheus.NewRegistry(),
		}
	}
	if _, err := New(good()); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		change func(*Config)
		want   string
	}{
		"without a cluster":                           {func(c *Config) { c.Cluster = nil }, "Cluster"},
		"a node name that isn't valid in a client ID": {func(c *Config) { c.Node = "a\x00b" }, "client ID"},
		"a negative port":                             {func(c *Config) { c.KubeletPort = -1 }, "kubelet port -1"},
		"a Presence without a namespace":              {func(c *Config) { c.Presence = "nodes" }, "namespace/presence"},
		"a gossip key of a wrong size":                {func(c *Config) { c.Gossip.Key = []byte("x") }, "key of 1 bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := good()
			c.change(&cfg)
			if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want one with %q", err, c.want)
			}
		})
	}
}
