package controllers

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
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
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// world is an installation of Rollcall with real controllers. There are no real servers and agents.
// Instead, the test writes into etcd what they would write.
type world struct {
	t         *testing.T
	cp        *controlplane.ControlPlane
	namespace string
	etcd      *storetest.Server
	store     *store.Store
	api       client.WithWatch
	nodes     []string
	boot      int64
	seq       int64
	said      map[string]wire.AgentReport // by node
	servers   map[string]*server          // by pod
	// divertsInSlices is Config.DivertsInSlices of the controllers.
	divertsInSlices bool

	mu         sync.Mutex
	directives map[string]record.Directive
	noted      chan struct{} // closed and replaced when directives changes
}

// server is a fake server. It has a real pod, but only the test writes its data into etcd.
type server struct {
	w            *world
	pod          *corev1.Pod
	record       record.Server
	registration *store.Registration
}

// zones are the zones of the agents. Each has one node with an agent, and no server.
var zones = []string{"a", "b", "c"}

// newWorld creates an installation with an agent in each of the three zones. Each of the servers has
// 100 clients. The test has to start the controllers.
func newWorld(t *testing.T, servers int) *world {
	t.Helper()
	return newWorldOf(t, servers, zones...)
}

// newWorldOf is like newWorld, but with agents in the given zones.
func newWorldOf(t *testing.T, servers int, zones ...string) *world {
	t.Helper()
	cp := controlplane.ForTest(t)
	w := &world{
		t: t, cp: cp, namespace: cp.Namespace(t, "rollcall"), etcd: storetest.Start(t),
		boot: time.Now().UnixNano(), said: map[string]wire.AgentReport{}, servers: map[string]*server{},
		directives: map[string]record.Directive{}, noted: make(chan struct{}),
	}
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{clientgoscheme.AddToScheme, v1alpha1.AddToScheme} {
		if err := add(scheme); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	if w.api, err = client.NewWithWatch(cp.AdminConfig(), client.Options{Scheme: scheme}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.clear)
	w.store = w.open()
	go w.follow(w.store.WatchDirectives(t.Context()))
	elsewhere, err := w.store.Register(t.Context(), w.namespace+"/elsewhere", record.Server{Incarnation: "elsewhere.1"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = elsewhere.Close(context.Background()) }) // the server that the agents are connected to
	for _, zone := range zones {
		w.agent(w.namespace+"-"+zone, zone)
	}
	for i := range servers {
		w.serve(fmt.Sprintf("server-%d", i), 100)
	}
	for _, s := range w.servers {
		w.hear(s, wire.ProbeOK, zones...)
	}
	return w
}

// clear deletes the objects of this test. All tests share an API server, so the controllers of other
// tests would see them.
func (w *world) clear() {
	for _, o := range []client.Object{&v1alpha1.Presence{}, &v1alpha1.Failover{}, &corev1.Pod{}} {
		err := w.api.DeleteAllOf(context.Background(), o, client.InNamespace(w.namespace), client.GracePeriodSeconds(0))
		if err != nil {
			w.t.Errorf("deleting the objects of the test: %v", err)
		}
	}
}

// open returns a new connection to etcd, as another process would have.
func (w *world) open() *store.Store {
	w.t.Helper()
	s, err := store.Open(w.t.Context(), store.Config{
		Endpoints: w.etcd.Endpoints(), Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() {
		if err := s.Close(); err != nil {
			w.t.Errorf("closing the store: %v", err)
		}
	})
	return s
}

func (w *world) follow(updates <-chan record.WatchUpdate[string, record.Directive]) {
	for u := range updates {
		w.mu.Lock()
		if u.Reset {
			clear(w.directives)
		}
		for server, d := range u.Put {
			w.directives[server] = d
		}
		for _, server := range u.Deleted {
			delete(w.directives, server)
		}
		close(w.noted)
		w.noted = make(chan struct{})
		w.mu.Unlock()
	}
}

// directive returns the current directive for a server, or nil.
func (w *world) directive(pod string) *record.Directive {
	w.mu.Lock()
	defer w.mu.Unlock()
	if d, ok := w.directives[w.namespace+"/"+pod]; ok {
		return &d
	}
	return nil
}

// directed waits for a directive for a server. It also returns when the directive arrived.
func (w *world) directed(pod string) (record.Directive, time.Time) {
	w.t.Helper()
	deadline := time.After(harness.Patience)
	for {
		w.mu.Lock()
		d, ok := w.directives[w.namespace+"/"+pod]
		noted := w.noted
		w.mu.Unlock()
		if ok {
			return d, time.Now()
		}
		select {
		case <-noted:
		case <-deadline:
			w.t.Fatalf("%s got no directive within %v", pod, harness.Patience)
		}
	}
}

// agent creates a node with an agent that is online.
func (w *world) agent(name, zone string) {
	w.t.Helper()
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{
		Name: name, Labels: map[string]string{corev1.LabelTopologyZone: zone, "world": w.namespace},
	}}
	w.create(node)
	w.t.Cleanup(func() { _ = w.api.Delete(context.Background(), node) })
	w.nodes = append(w.nodes, name)
	w.said[name] = wire.AgentReport{Node: name, Zone: zone, BootTime: w.boot, Observations: map[string]wire.Observation{}}
	w.sessions(w.namespace+"/elsewhere", "elsewhere.1", "nodes", name+":0", name+":1")
}

// sessions writes the sessions of clients into etcd, as their server would.
func (w *world) sessions(server, incarnation, presence string, clients ...string) {
	w.t.Helper()
	bucket, err := w.store.NewBucket(w.t.Context(), server, incarnation)
	if err != nil {
		w.t.Fatal(err)
	}
	var writes []store.SessionWrite
	for _, c := range clients {
		writes = append(writes, store.SessionWrite{
			Key:     record.SessionKey{Namespace: w.namespace, Presence: presence, Client: c},
			Session: record.Session{Server: server, Incarnation: incarnation, Since: time.Now().UnixMilli(), Interval: 1000},
			Bucket:  bucket.ID,
		})
	}
	if _, err := w.store.WriteSessions(w.t.Context(), writes); err != nil {
		w.t.Fatal(err)
	}
}

// serve creates a heartbeat server: its pod, and its record in etcd.
func (w *world) serve(name string, clients int) *server {
	w.t.Helper()
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: name, Labels: map[string]string{
			"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "server", v1alpha1.AcceptingLabel: "true",
		}},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "server", Image: "none"}}},
	}
	w.create(pod)
	s := &server{w: w, pod: pod, record: record.Server{
		Incarnation: string(pod.UID) + ".1", Address: name + ".example:1883", Capacity: 1000,
		Sessions: map[string]int{w.namespace + "/apps": clients}, Takeovers: map[string]record.TakeoverCounts{},
	}}
	w.servers[name] = s
	s.register()
	return s
}

func (s *server) name() string { return s.w.namespace + "/" + s.pod.Name }

func (s *server) register() {
	s.w.t.Helper()
	r, err := s.w.store.Register(s.w.t.Context(), s.name(), s.record)
	if err != nil {
		s.w.t.Fatal(err)
	}
	s.registration = r
	s.w.t.Cleanup(func() { _ = r.Close(context.Background()) })
}

// gone ends the server's lease in etcd, as if the server had stopped.
func (s *server) gone() {
	s.w.t.Helper()
	if err := s.registration.Close(s.w.t.Context()); err != nil {
		s.w.t.Fatal(err)
	}
}

// holds sets the number of clients in the server's record.
func (s *server) holds(clients int) {
	s.w.t.Helper()
	s.record.Sessions = map[string]int{s.w.namespace + "/apps": clients}
	s.update()
}

// takes records that clients have moved here from another server. The numbers are totals: clients that
// moved by a directive, and clients that moved on their own because of late answers.
func (s *server) takes(from *server, directive, ownTimeout int) {
	s.w.t.Helper()
	was := s.record.Takeovers[from.record.Incarnation]
	more := directive + ownTimeout - was.Total()
	takeovers := map[string]record.TakeoverCounts{}
	for origin, t := range s.record.Takeovers {
		takeovers[origin] = t
	}
	takeovers[from.record.Incarnation] = record.TakeoverCounts{Directed: directive, Late: ownTimeout}
	s.record.Takeovers = takeovers
	s.holds(s.record.TotalSessions() + more)
}

func (s *server) update() {
	s.w.t.Helper()
	if err := s.registration.Update(s.w.t.Context(), s.record); err != nil {
		s.w.t.Fatal(err)
	}
}

// hear makes the agents of some zones report a result for a server, such as wire.ProbeHung.
func (w *world) hear(s *server, band wire.ProbeResult, from ...string) {
	w.t.Helper()
	for _, zone := range from {
		w.both(zone, band, s)
	}
}

// controller runs a controller until the test ends, or until stop is called.
func (w *world) controller(id string) (c *Controllers, stop func()) {
	w.t.Helper()
	return w.controllerAs(id, w.cp.AdminConfig())
}

// controllerAs is like controller, but with the permissions of the given config.
func (w *world) controllerAs(id string, config *rest.Config) (c *Controllers, stop func()) {
	w.t.Helper()
	level := slog.LevelWarn
	if testing.Verbose() {
		level = slog.LevelInfo
	}
	c, err := New(Config{
		Store: w.open(), RestConfig: config, Namespace: w.namespace, ID: id, DivertsInSlices: w.divertsInSlices,
		RecordingTime: 30 * time.Second, RecordingMemory: 1 << 30, // so a segment takes 5 s
		Logger:     slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("replica", id),
		Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Errorf("controller %s: %v", id, err)
		}
		w.replay(c, time.Time{})
		w.replay(c, time.Now().Add(-5*time.Second))
	})
	w.t.Cleanup(stop)
	return c, stop
}

// replay repeats what a controller has recorded since a time. The decisions must be the same.
func (w *world) replay(c *Controllers, since time.Time) {
	recorded, err := c.loop.recording.Since(since)
	if err != nil {
		w.t.Error(err)
		return
	}
	var lines bytes.Buffer
	if err := recorded.Write(&lines); err != nil {
		w.t.Error(err)
	}
	decisions := 0
	err = core.Replay(&lines, func(at time.Time, now, recorded []byte) error {
		decisions++
		if !bytes.Equal(now, recorded) {
			return fmt.Errorf("at %v, the decision is now\n%s\nbut was in the recording\n%s", at, now, recorded)
		}
		return nil
	})
	if err != nil || decisions == 0 && c.loop.lastResult() != nil { // a controller may stop before its first decision
		w.t.Errorf("replay of %s from %v on after %d decisions: %v", c.cfg.ID, recorded.From, decisions, err)
	}
}

// ready waits until a controller is ready.
func (w *world) ready(c *Controllers) {
	w.t.Helper()
	w.eventually("the controller is ready", func() bool { return c.Ready() == nil })
}

// watchServers creates the Presence for the heartbeat servers.
func (w *world) watchServers(mode v1alpha1.FailoverMode) *v1alpha1.Presence {
	w.t.Helper()
	p := &v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "servers"},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app.kubernetes.io/component": "server"}},
			Port:     port("mqtt"), Probe: v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
			Overload: v1alpha1.OverloadSpec{Recovery: metav1.Duration{Duration: time.Second}},
			Failover: v1alpha1.FailoverPolicy{Mode: mode},
		}},
	}
	w.create(p)
	return p
}

// watchClients creates the Presence for the clients.
func (w *world) watchClients() {
	w.t.Helper()
	w.create(&v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "apps"},
		Spec: v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{
			Grace: &metav1.Duration{Duration: 500 * time.Millisecond},
		}},
	})
}

func (w *world) create(o client.Object) {
	w.t.Helper()
	if err := w.api.Create(w.t.Context(), o); err != nil {
		w.t.Fatal(err)
	}
}

// both makes the agent of a zone report the same result for several servers, in a single report.
func (w *world) both(zone string, band wire.ProbeResult, servers ...*server) {
	w.t.Helper()
	node := w.namespace + "-" + zone
	r := w.said[node]
	observations := map[string]wire.Observation{}
	for server, o := range r.Observations {
		observations[server] = o
	}
	for _, s := range servers {
		observations[s.name()] = wire.Observation{
			Result: band, Since: time.Now(), Address: s.record.Address, Incarnation: s.record.Incarnation, AnswerMicros: 1000,
		}
	}
	w.seq++
	r.Seq, r.Observations = w.seq, observations
	w.said[node] = r
	if err := w.store.PutReport(w.t.Context(), r); err != nil {
		w.t.Fatal(err)
	}
}
