package controllers

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// testEnv is an installation of Rollcall with real controllers. There are no real servers and agents.
// Instead, the test writes into etcd what they would write.
type testEnv struct {
	t             *testing.T
	controlPlane  *controlplane.ControlPlane
	namespace     string
	etcd          *storetest.Server
	store         *store.Store
	api           client.WithWatch
	nodes         []string
	agentBootTime int64
	reportSeq     int64
	reportsByNode map[string]wire.AgentReport
	serversByPod  map[string]*fakeServer
	// divertsInSlices is Config.HasEndpointSliceAdmission of the controllers.
	divertsInSlices bool
	// watchesServices is Config.WatchServices of the controllers that start next.
	watchesServices bool
	// derivedSettings and nodeMode are their Config.DerivedSettings and Config.NodeFailoverMode.
	derivedSettings string
	nodeMode        v1alpha1.FailoverMode
	// readers is Config.Readers of the controllers that start next.
	readers string
	// etcdProxy stands between etcd and the controllers that start next, unless it is nil.
	etcdProxy *storetest.Proxy

	mu                sync.Mutex
	directives        map[string]record.Directive
	directivesChanged chan struct{} // closed and replaced when directives changes
}

// fakeServer has a real pod, but no process: the test writes the server's data into etcd.
type fakeServer struct {
	env          *testEnv
	pod          *corev1.Pod
	record       record.Server
	registration *store.ServerRegistration
}

// agentZones are the zones of the agents. Each has one node with an agent, and no server.
var agentZones = []string{"a", "b", "c"}

// newTestEnv creates an installation with an agent in each of the three zones. Each of the servers has
// 100 clients. The test has to start the controllers. It runs in parallel with other tests.
func newTestEnv(t *testing.T, servers int) *testEnv {
	t.Helper()
	return newTestEnvWithZones(t, servers, agentZones...)
}

// newTestEnvWithZones is like newTestEnv, but with agents in the given zones.
func newTestEnvWithZones(t *testing.T, servers int, zones ...string) *testEnv {
	t.Helper()
	t.Parallel()
	return newTestEnvOn(t, controlplane.Borrow(t), servers, zones...)
}

// newTestEnvOn is like newTestEnvWithZones, but uses the given control plane.
func newTestEnvOn(t *testing.T, cp *controlplane.ControlPlane, servers int, zones ...string) *testEnv {
	t.Helper()
	env := &testEnv{
		t: t, controlPlane: cp, namespace: cp.CreateNamespace(t, "rollcall"), etcd: storetest.Start(t),
		agentBootTime: time.Now().UnixNano(), reportsByNode: map[string]wire.AgentReport{}, serversByPod: map[string]*fakeServer{},
		directives: map[string]record.Directive{}, directivesChanged: make(chan struct{}),
	}
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{clientgoscheme.AddToScheme, v1alpha1.AddToScheme} {
		if err := add(scheme); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	if env.api, err = client.NewWithWatch(cp.AdminConfig(), client.Options{Scheme: scheme}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(env.deleteTestObjects)
	env.store = env.openStore()
	go env.trackDirectives(env.store.WatchDirectives(t.Context()))
	elsewhere, err := env.store.RegisterServer(t.Context(), env.namespace+"/elsewhere", record.Server{Incarnation: "elsewhere.1"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = elsewhere.Close(context.Background()) }) // the server that the agents are connected to
	for _, zone := range zones {
		env.addAgentNode(env.namespace+"-"+zone, zone)
	}
	for i := range servers {
		env.addHeartbeatServer(fmt.Sprintf("server-%d", i), 100)
	}
	for _, s := range env.serversByPod {
		env.reportFromZones(s, wire.ProbeOK, zones...)
	}
	return env
}

// deleteTestObjects deletes the objects of this test. Later tests get the same API server, so their controllers
// would see them.
func (env *testEnv) deleteTestObjects() {
	for _, o := range []client.Object{&v1alpha1.Presence{}, &v1alpha1.Failover{}, &corev1.Pod{}} {
		err := env.api.DeleteAllOf(context.Background(), o, client.InNamespace(env.namespace), client.GracePeriodSeconds(0))
		if err != nil {
			env.t.Errorf("deleting the objects of the test: %v", err)
		}
	}
}

// openStore returns a new connection to etcd, as another process would have.
func (env *testEnv) openStore() *store.Store {
	env.t.Helper()
	return env.openStoreWithLeaderTTL(store.LeaderTTL)
}

func (env *testEnv) openStoreWithLeaderTTL(ttl time.Duration) *store.Store {
	env.t.Helper()
	endpoints := env.etcd.Endpoints()
	if env.etcdProxy != nil {
		endpoints = env.etcdProxy.Endpoints()
	}
	s, err := store.Open(env.t.Context(), store.Config{
		Endpoints: endpoints, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(), LeaderTTL: ttl,
		ServerTTL: storetest.LongServerTTL,
	})
	if err != nil {
		env.t.Fatal(err)
	}
	env.t.Cleanup(func() {
		if err := s.Close(); err != nil {
			env.t.Errorf("closing the store: %v", err)
		}
	})
	return s
}

func (env *testEnv) trackDirectives(updates <-chan record.WatchUpdate[string, record.Directive]) {
	for u := range updates {
		env.mu.Lock()
		if u.Reset {
			clear(env.directives)
		}
		maps.Copy(env.directives, u.Put)
		for _, server := range u.Deleted {
			delete(env.directives, server)
		}
		close(env.directivesChanged)
		env.directivesChanged = make(chan struct{})
		env.mu.Unlock()
	}
}

// currentDirective returns the current directive for a server, or nil.
func (env *testEnv) currentDirective(pod string) *record.Directive {
	env.mu.Lock()
	defer env.mu.Unlock()
	if d, ok := env.directives[env.namespace+"/"+pod]; ok {
		return &d
	}
	return nil
}

// waitForDirective waits for a directive for a server. It also returns when the directive arrived.
func (env *testEnv) waitForDirective(pod string) (record.Directive, time.Time) {
	env.t.Helper()
	deadline := time.After(harness.WaitTimeout)
	for {
		env.mu.Lock()
		d, ok := env.directives[env.namespace+"/"+pod]
		changed := env.directivesChanged
		env.mu.Unlock()
		if ok {
			return d, time.Now()
		}
		select {
		case <-changed:
		case <-deadline:
			env.t.Fatalf("%s got no directive within %v", pod, harness.WaitTimeout)
		}
	}
}

// addAgentNode creates a node with an agent that is online.
func (env *testEnv) addAgentNode(name, zone string) {
	env.t.Helper()
	node := &corev1.Node{
		Name: name, Labels: map[string]string{corev1.LabelTopologyZone: zone, "world": env.namespace}}
	env.create(node)
	env.t.Cleanup(func() { _ = env.api.Delete(context.Background(), node) })
	env.nodes = append(env.nodes, name)
	env.reportsByNode[name] = wire.AgentReport{Node: name, Zone: zone, BootTime: env.agentBootTime, Observations: map[string]wire.Observation{}}
	env.writeSessions(env.namespace+"/elsewhere", "elsewhere.1", "nodes", name+":0", name+":1")
}

// writeSessions writes the sessions of clients into etcd, as their server would.
func (env *testEnv) writeSessions(server, incarnation, presence string, clients ...string) {
	env.t.Helper()
	env.writeSessionsLike(record.Session{Server: server, Incarnation: incarnation, HeartbeatIntervalMillis: 1000}, presence, clients)
}

func (env *testEnv) writeSessionsLike(session record.Session, presence string, clients []string) {
	env.t.Helper()
	session.Since = time.Now().UnixMilli()
	bucket, err := env.store.NewLeaseBucket(env.t.Context(), session.Server, session.Incarnation)
	if err != nil {
		env.t.Fatal(err)
	}
	var writes []store.SessionWrite
	for _, c := range clients {
		writes = append(writes, store.SessionWrite{
			Key:     record.SessionKey{Namespace: env.namespace, Presence: presence, Client: c},
			Session: session,
			Bucket:  bucket.ID,
		})
	}
	if _, err := env.store.WriteSessions(env.t.Context(), writes); err != nil {
		env.t.Fatal(err)
	}
}

// addHeartbeatServer creates a heartbeat server: its pod, its record in etcd, and sessions that outlast the test.
func (env *testEnv) addHeartbeatServer(name string, clients int) *fakeServer {
	env.t.Helper()
	pod := &corev1.Pod{
		Namespace: env.namespace, Name: name, Labels: map[string]string{
			"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "server", v1alpha1.AcceptingLabel: "true",
		},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "server", Image: "none"}}},
	}
	env.create(pod)
	s := &fakeServer{env: env, pod: pod, record: record.Server{
		Incarnation: string(pod.UID) + ".1", Address: name + ".example:1883", Capacity: 1000,
		Sessions: map[string]int{env.namespace + "/apps": clients}, Takeovers: map[string]record.TakeoverCounts{},
	}}
	env.serversByPod[name] = s
	s.register()
	// A Failover that makes no progress for 3 s counts the sessions in etcd. Without any, it would end by itself.
	ids := make([]string, clients)
	for i := range ids {
		ids[i] = fmt.Sprintf("%s-client-%d", name, i)
	}
	env.writeSessionsLike(record.Session{Server: s.name(), Incarnation: s.record.Incarnation, HeartbeatIntervalMillis: 600_000}, "apps", ids)
	return s
}

func (s *fakeServer) name() string { return s.env.namespace + "/" + s.pod.Name }

func (s *fakeServer) register() {
	s.env.t.Helper()
	r, err := s.env.store.RegisterServer(s.env.t.Context(), s.name(), s.record)
	if err != nil {
		s.env.t.Fatal(err)
	}
	s.registration = r
	s.env.t.Cleanup(func() { _ = r.Close(context.Background()) })
}

// endLease ends the server's lease in etcd, as if the server had stopped.
func (s *fakeServer) endLease() {
	s.env.t.Helper()
	if err := s.registration.Close(s.env.t.Context()); err != nil {
		s.env.t.Fatal(err)
	}
}

// setClientCount sets the number of clients in the server's record.
func (s *fakeServer) setClientCount(clients int) {
	s.env.t.Helper()
	s.record.Sessions = map[string]int{s.env.namespace + "/apps": clients}
	s.updateRecord()
}

// recordTakeovers records that clients have moved here from another server. The numbers are totals: clients that
// moved by a directive, and clients that moved on their own because of late answers.
func (s *fakeServer) recordTakeovers(from *fakeServer, directive, ownTimeout int) {
	s.env.t.Helper()
	previous := s.record.Takeovers[from.record.Incarnation]
	added := directive + ownTimeout - previous.Total()
	takeovers := map[string]record.TakeoverCounts{}
	maps.Copy(takeovers, s.record.Takeovers)
	takeovers[from.record.Incarnation] = record.TakeoverCounts{Redirected: directive, TimedOut: ownTimeout}
	s.record.Takeovers = takeovers
	s.setClientCount(s.record.TotalSessions() + added)
}

func (s *fakeServer) updateRecord() {
	s.env.t.Helper()
	if err := s.registration.Update(s.env.t.Context(), s.record); err != nil {
		s.env.t.Fatal(err)
	}
}

// reportFromZones makes the agents of some zones report a result for a server, such as wire.ProbeHung.
func (env *testEnv) reportFromZones(s *fakeServer, result wire.ProbeResult, zones ...string) {
	env.t.Helper()
	for _, zone := range zones {
		env.reportFromZone(zone, result, s)
	}
}

// startController runs a controller until the test ends, or until stop is called.
func (env *testEnv) startController(id string) (c *Controllers, stop func()) {
	env.t.Helper()
	return env.startControllerAs(id, env.controlPlane.AdminConfig())
}

// startControllerAs is like startController, but with the permissions of the given config.
func (env *testEnv) startControllerAs(id string, config *rest.Config) (c *Controllers, stop func()) {
	env.t.Helper()
	level := slog.LevelWarn
	if testing.Verbose() {
		level = slog.LevelInfo
	}
	c, err := New(Config{
		Store: env.openStore(), RestConfig: config, Namespace: env.namespace, ID: id, DivertsInSlices: env.divertsInSlices,
		WatchServices: env.watchesServices, DerivedSettings: env.derivedSettings, NodeFailoverMode: env.nodeMode, Readers: env.readers,
		RecordingTime: time.Hour, RecordingMemory: 1 << 30,
		Logger:     slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("test", env.t.Name(), "replica", id),
		Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		env.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(env.t.Context())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			env.t.Errorf("controller %s: %v", id, err)
		}
		env.verifyReplay(c)
	})
	env.t.Cleanup(stop)
	return c, stop
}

// verifyReplay repeats what a controller has recorded since its start. The decisions must be the same.
func (env *testEnv) verifyReplay(c *Controllers) {
	recorded, err := c.loop.recording.Since(time.Time{})
	if err != nil {
		env.t.Error(err)
		return
	}
	var lines bytes.Buffer
	if err := recorded.Write(&lines); err != nil {
		env.t.Error(err)
	}
	decisions := 0
	err = core.Replay(&lines, func(at time.Time, now, recorded []byte) error {
		decisions++
		if !bytes.Equal(now, recorded) {
			return fmt.Errorf("at %v, the decision is now\n%s\nbut was in the recording\n%s", at, now, recorded)
		}
		return nil
	})
	if err != nil || decisions == 0 && c.loop.loadLatestJudgement() != nil { // a controller may stop before its first decision
		env.t.Errorf("replay of %s from %v on after %d decisions: %v", c.cfg.ID, recorded.From, decisions, err)
	}
}

// waitUntilReady waits until a controller is ready.
func (env *testEnv) waitUntilReady(c *Controllers) {
	env.t.Helper()
	env.eventually("the controller is ready", func() bool { return c.Ready() == nil })
}

// createServersPresence creates the Presence for the heartbeat servers.
func (env *testEnv) createServersPresence(mode v1alpha1.FailoverMode) *v1alpha1.Presence {
	env.t.Helper()
	p := env.serversPresence(DefaultServersPresence, mode)
	env.create(p)
	return p
}

// serversPresence returns a Presence that selects the heartbeat servers.
func (env *testEnv) serversPresence(name string, mode v1alpha1.FailoverMode) *v1alpha1.Presence {
	return &v1alpha1.Presence{
		Namespace: env.namespace, Name: name,
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app.kubernetes.io/component": "server"}},
			Port:     namedPort("mqtt"), Probe: v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
			Overload: v1alpha1.OverloadSpec{Recovery: metav1.Duration{Duration: time.Second}},
			Failover: v1alpha1.FailoverPolicy{Mode: mode},
		}},
	}
}

// createClientsPresence creates the Presence for the clients.
func (env *testEnv) createClientsPresence() {
	env.t.Helper()
	env.create(&v1alpha1.Presence{
		Namespace: env.namespace, Name: "apps",
		Spec: v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{
			Grace: &metav1.Duration{Duration: 500 * time.Millisecond},
		}},
	})
}

func (env *testEnv) create(o client.Object) {
	env.t.Helper()
	if err := env.api.Create(env.t.Context(), o); err != nil {
		env.t.Fatal(err)
	}
}

// reportFromZone makes the agent of a zone report the same result for several servers, in a single report.
func (env *testEnv) reportFromZone(zone string, result wire.ProbeResult, servers ...*fakeServer) {
	env.t.Helper()
	node := env.namespace + "-" + zone
	r := env.reportsByNode[node]
	observations := map[string]wire.Observation{}
	maps.Copy(observations, r.Observations)
	for _, s := range servers {
		observations[s.name()] = wire.Observation{
			Result: result, Since: time.Now(), Address: s.record.Address, Incarnation: s.record.Incarnation, AnswerTimeMicros: 1000,
		}
	}
	env.reportSeq++
	r.Seq, r.Observations = env.reportSeq, observations
	env.reportsByNode[node] = r
	if err := env.store.PutAgentReport(env.t.Context(), r); err != nil {
		env.t.Fatal(err)
	}
}
