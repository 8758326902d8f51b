package sever

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// severFixture is a severer with a cluster and connections that the test sets.
type severFixture struct {
	t        *testing.T
	severer  *Severer
	stop     func()
	failover *v1alpha1.Failover

	checkDelay time.Duration // how long a check of the pod takes
	podAddress netip.Addr
	// These two go into the orders of renewWatchingOrder.
	handoversPerSecond   int32
	runningRequestsAfter *metav1.Duration
	// unread is what Peek returns. cannotDiscard is true for a severer without the privileges of handover.
	unread        string
	cannotDiscard bool
	// origins has the clients that haven't come through the Service, by their addresses.
	origins map[netip.AddrPort]origin.Origin
	callers routes.Callers

	mu               sync.Mutex
	otherPorts       []uint16
	obstacles        map[uint16]string
	receivers        map[uint16]netip.AddrPort
	redirects        []sockets.ConntrackEntry
	targetErr        error
	destroyErr       error
	clients          []sockets.Socket
	closeTimes       []time.Time
	discarded        []netip.AddrPort // the callers whose unread bytes were discarded
	conditions       []severCondition
	severed          v1alpha1.Severed
	maxRemaining     int32 // highest number of remaining clients that was reported after a 0
	eventConnections int   // number of connections in the Event
	enteredAddresses []netip.Addr
	namespacesOpened int
	namespacesClosed int
}

func (s *severFixture) resolveTarget(context.Context, *v1alpha1.Failover, *v1alpha1.SeverOrder) (severTarget, error) {
	time.Sleep(s.checkDelay)
	s.mu.Lock()
	defer s.mu.Unlock()
	pod := podconns.Pod{Addresses: []netip.Addr{s.podAddress}, Port: 1883, OtherPorts: s.otherPorts, Observers: map[netip.Addr]bool{netip.MustParseAddr("10.0.0.99"): true}}
	t := severTarget{Pod: pod, callers: s.callers, obstacles: map[routeKey]string{}, receivers: receivers{byPort: s.receivers, isChosenBy: map[routeKey]bool{}}}
	service := &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: clusterIP.String()}}
	for _, port := range append([]uint16{pod.Port}, pod.OtherPorts...) {
		service.Spec.Ports = append(service.Spec.Ports, corev1.ServicePort{Port: int32(port)})
		t.receivers.isChosenBy[routeKey{port: port}] = s.receivers[port].IsValid()
		if obstacle := s.obstacles[port]; obstacle != "" {
			t.obstacles[routeKey{port: port}] = obstacle
		}
	}
	t.routes = routes.Service{Service: service}.Routes(&corev1.Pod{})
	return t, s.targetErr
}

// clusterIP is that of the fixture's Service.
var clusterIP = netip.MustParseAddr("10.96.0.1")

// Find implements Origins. All clients have come through the Service, except those in s.origins.
func (s *severFixture) Find(_ context.Context, flows []origin.Flow, _ time.Duration) []origin.Origin {
	found := make([]origin.Origin, len(flows))
	for i, f := range flows {
		var isListed bool
		if found[i], isListed = s.origins[f.Remote]; !isListed {
			found[i].Destination = netip.AddrPortFrom(clusterIP, f.Local.Port())
		}
	}
	return found
}

func (s *severFixture) updateStatus(_ context.Context, _ *v1alpha1.Failover, severed v1alpha1.Severed, c severCondition) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.severed.Port != 0 && s.severed.Remaining == 0 {
		s.maxRemaining = max(s.maxRemaining, severed.Remaining)
	}
	s.severed = severed
	if len(s.conditions) == 0 || s.conditions[len(s.conditions)-1] != c {
		s.conditions = append(s.conditions, c)
	}
	return nil
}

type fakeCluster struct{ *severFixture }

func (p fakeCluster) emitSeveredEvent(_ *v1alpha1.Failover, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.eventConnections = n
}

type fakePodSockets struct{ *severFixture }

func (p fakePodSockets) List(_ context.Context, q sockets.Query, visit func(sockets.Socket) error) error {
	p.mu.Lock()
	all := append([]sockets.Socket(nil), p.clients...)
	p.mu.Unlock()
	states := q.States
	if states == nil {
		states = []sockets.State{sockets.Established}
	}
	for _, s := range all {
		if q.LocalPort != 0 && q.LocalPort != s.Local.Port() || !slices.Contains(states, s.State) {
			continue
		}
		if err := visit(s); err != nil {
			return err
		}
	}
	return nil
}

func (p fakePodSockets) ListConntrack(visit func(sockets.ConntrackEntry)) error {
	for _, e := range p.redirects {
		visit(e)
	}
	return nil
}

func (p fakePodSockets) NamespaceInode() (uint64, error) { return 1, nil }

func (p fakePodSockets) Refresh(_ context.Context, connections []sockets.Socket, visit func(sockets.Socket)) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range connections {
		for _, c := range p.clients {
			if c.Remote == s.Remote && c.Local == s.Local {
				visit(c)
			}
		}
	}
	return nil
}

func (p fakePodSockets) Destroy(_ context.Context, s sockets.Socket) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.destroyErr != nil {
		return p.destroyErr
	}
	for i, c := range p.clients {
		if c.Remote == s.Remote && c.Local == s.Local {
			p.clients = append(p.clients[:i], p.clients[i+1:]...)
			p.closeTimes = append(p.closeTimes, time.Now())
			return nil
		}
	}
	return sockets.ErrSocketGone
}

func (p fakePodSockets) CanDiscard() bool           { return !p.cannotDiscard }
func (p fakePodSockets) Peek(sockets.Socket) []byte { return []byte(p.unread) }

func (p fakePodSockets) Discard(ctx context.Context, _ types.UID, s sockets.Socket) error {
	err := p.Destroy(ctx, s)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.discarded = append(p.discarded, s.Remote)
	}
	return err
}

func (p fakePodSockets) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.namespacesClosed++
	return nil
}

// newSeverFixture returns a fixture with clients that are connected to server-2.
func newSeverFixture(t *testing.T, clients int) *severFixture {
	t.Helper()
	s := &severFixture{t: t, podAddress: netip.MustParseAddr("10.0.0.1"), failover: &v1alpha1.Failover{
		Namespace: "im", Name: "fo", UID: "fo-1",
		Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2"},
	}}
	s.setProcessing(metav1.ConditionTrue)
	for i := range clients {
		s.addClient("10.0.0.1:1883", fmt.Sprintf("10.1.%d.%d:40000", i/250, i%250))
	}
	s.startSeverer()
	return s
}

func (s *severFixture) startSeverer() {
	s.t.Helper()
	var err error
	s.severer, err = newSeverer(Config{Node: "here", Namespace: "rollcall", Origins: s, Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()},
		fakeCluster{s}, func(_ context.Context, addresses []netip.Addr) (podSockets, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.namespacesOpened++
			s.enteredAddresses = addresses
			return fakePodSockets{s}, nil
		})
	if err != nil {
		s.t.Fatal(err)
	}
	s.stop = s.severer.enableJobs(s.t.Context())
	s.t.Cleanup(s.stop)
}

func (s *severFixture) addClient(local, remote string) {
	s.clients = append(s.clients, sockets.Socket{
		State: sockets.Established, Local: netip.MustParseAddrPort(local), Remote: netip.MustParseAddrPort(remote),
	})
}

func (s *severFixture) setProcessing(status metav1.ConditionStatus) {
	meta.SetStatusCondition(&s.failover.Status.Conditions, metav1.Condition{
		Type: v1alpha1.ConditionProcessing, Status: status, Reason: v1alpha1.ReasonMoving,
	})
}

// deliverFailover sends the current Failover to the severer.
func (s *severFixture) deliverFailover() {
	s.severer.onFailoverChanged(StripFailover(s.failover.DeepCopy()))
}

// renewOrder adds the target and the time to an order, and delivers it. The order must have all its limits,
// because the severer may act on it at once.
func (s *severFixture) renewOrder(order v1alpha1.SeverOrder) {
	order.Installation, order.Node, order.PodUID, order.Port = "rollcall", "here", "pod-1", intstr.FromString("mqtt")
	order.RenewedAt = metav1.NowMicro()
	s.failover.Status.Sever = &order
	s.deliverFailover()
}

// renewOrderFor keeps renewing the order for a time.
func (s *severFixture) renewOrderFor(rate, firstWave int32, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		s.renewOrder(v1alpha1.SeverOrder{ClientsPerSecond: rate, FirstWave: firstWave})
		time.Sleep(min(time.Second, time.Until(end)))
	}
	synctest.Wait()
}

func (s *severFixture) closedCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.closeTimes)
}

func (s *severFixture) lastCondition() severCondition {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.conditions) == 0 {
		return severCondition{}
	}
	return s.conditions[len(s.conditions)-1]
}
