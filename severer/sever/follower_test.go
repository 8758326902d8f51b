package sever

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// followFixture has a pod with 12 idle clients in a Service. The test runs the steps of its follower.
type followFixture struct {
	*severFixture
	FollowedPod
	taker    *fakeDrainer
	follower *podFollower
	api      client.Client
	service  *corev1.Service
	slice    *discoveryv1.EndpointSlice
	events   chan string
	now      time.Time
}

func newFollowFixture(t *testing.T, protocols ...handover.Protocol) *followFixture {
	f := &followFixture{severFixture: newSeverFixture(t, 12), events: make(chan string, 10), now: time.Now()}
	for i := range f.clients {
		f.clients[i].Cookie, f.clients[i].TCPInfo = uint64(i+1), &sockets.TCPInfo{BytesAcked: 1}
	}
	f.clients = append(f.clients, sockets.Socket{State: sockets.Listen, Local: netip.MustParseAddrPort("0.0.0.0:1883")})
	f.FollowedPod = FollowedPod{Pod: newTestPod(), Presence: &v1alpha1.Presence{}, Conns: podconns.Pod{Addresses: []netip.Addr{f.podAddress}, Port: 1883}, OnReset: func() {}}
	f.Presence.Status.FollowsEndpoints = true
	f.Presence.Spec.Servers = &v1alpha1.ServersSpec{
		Failover:        v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Handover: v1alpha1.HandoverHTTP, ClientsPerSecond: 100},
		FollowEndpoints: &v1alpha1.FollowEndpointsPolicy{CloseAfter: &metav1.Duration{Duration: 3 * time.Second}},
	}
	f.service = &corev1.Service{Name: "db", Spec: corev1.ServiceSpec{ClusterIP: clusterIP.String(), Ports: []corev1.ServicePort{{Port: 1883}}}}
	f.slice = &discoveryv1.EndpointSlice{
		Name: "db", Labels: map[string]string{discoveryv1.LabelServiceName: "db"}, AddressType: discoveryv1.AddressTypeIPv4,
		Ports: []discoveryv1.EndpointPort{{Port: new(int32(1883))}}, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.0.0.1"}}},
	}
	f.api, f.taker = fake.NewClientBuilder().Build(), &fakeDrainer{fixture: f.severFixture, protocols: protocols}
	f.severer.taker, f.severer.cfg.Followed = f.taker, f
	f.severer.kube = &kubeCluster{api: &kube.API{Client: f.api}, recorder: &events.FakeRecorder{Events: f.events}}
	f.follower = f.severer.newFollower(f.FollowedPod, newNamespaceWatch())
	f.follower.services.subscribe(f.follower, f.Pod)
	f.deliver(f.service)
	f.deliver(f.slice)
	f.pass(1)
	return f
}

func (f *followFixture) Followed() map[types.UID]FollowedPod {
	return map[types.UID]FollowedPod{f.Pod.UID: f.FollowedPod}
}
func (*followFixture) FollowedChanged() <-chan struct{} { return nil }
func (*followFixture) Observers() map[netip.Addr]bool   { return nil }
func (*followFixture) HasSyncedObservers() bool         { return true }
func (*followFixture) FailoverCache() cache.Cache       { return nil }

func (f *followFixture) must(err error) {
	if f.t.Helper(); err != nil {
		f.t.Fatal(err)
	}
}

// deliver does what the caches do with a new version of an object.
func (f *followFixture) deliver(o client.Object) {
	cached, err := strip(o.DeepCopyObject())
	f.must(err)
	f.follower.services.replace(cached, cached)
}

func (f *followFixture) routeTo(address string) {
	f.slice.Endpoints[0].Addresses[0] = address
	f.deliver(f.slice)
}

func (f *followFixture) leave() { f.routeTo("10.0.0.2") }

// turnUnready lets the pod fail its readiness probe, beside a ready peer.
func (f *followFixture) turnUnready() {
	f.Pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}}
	f.slice.Endpoints[0].Conditions.Ready = new(false)
	f.slice.Endpoints = append(f.slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{"10.0.0.2"}})
	f.deliver(f.slice)
}

func (f *followFixture) pass(seconds int) {
	for range seconds * 10 {
		f.follower.logChangedError(f.t.Context(), f.follower.step(f.t.Context(), f.now))
		f.now = f.now.Add(100 * time.Millisecond)
	}
}

// expect lets time pass, and checks the totals.
func (f *followFixture) expect(seconds, drained, closed int) {
	f.t.Helper()
	if f.pass(seconds); len(f.taker.drained) != drained || f.closedCount() != closed {
		f.t.Errorf("%d connections are drained and %d closed, want %d and %d. The last error is %q", len(f.taker.drained), f.closedCount(), drained, closed, f.follower.lastError)
	}
}

func (f *followFixture) expectOneEvent(text string) {
	f.t.Helper()
	if len(f.events) != 1 {
		f.t.Fatalf("got %d Events, want one", len(f.events))
	}
	if got := <-f.events; !strings.HasPrefix(got, "Normal ClientsStay") || !strings.Contains(got, text) {
		f.t.Errorf("got the Event %q, want one with %q", got, text)
	}
}

func TestHTTPIsDrainedAndOnlyOtherConnectionsAreClosed(t *testing.T) {
	f := newFollowFixture(t, handover.HTTP1, handover.HTTP2, handover.Streaming, handover.Other)
	if f.namespacesOpened > 0 || f.follower.nextStepIn(f.now) != untilWoken {
		t.Error("the follower works while the pod is in its Service")
	}
	f.leave()
	f.expect(1, 0, 0)
	f.expect(2, 6, 0)
	f.taker.remove(f.taker.drained[0])
	f.expect(20, 6, 3)
	m := f.severer.metrics
	got := [...]float64{
		testutil.ToFloat64(m.departuresTotal.WithLabelValues("deselected")), testutil.ToFloat64(m.followedConnsTotal.WithLabelValues(wayDrained)),
		testutil.ToFloat64(m.followedConnsTotal.WithLabelValues(wayClosed)), testutil.ToFloat64(m.closedConnsTotal), // an alert uses the last one
	}
	if got != [...]float64{1, 1, 3, 0} || len(f.events) > 0 {
		t.Errorf("got the metrics %v and %d Events", got, len(f.events))
	}
}

func TestARolloutDrainsNoCallerThatHasPickedThePod(t *testing.T) {
	f := newFollowFixture(t, handover.HTTP1)
	f.Presence.Spec.Servers.FollowEndpoints.CloseAfter = nil
	f.pin(2)
	f.leave()
	f.expect(20, 10, 0)
	f.expectOneEvent("keeps 2 of its connections. Their callers have picked the pod")
	f.Presence.Spec.Servers.Interchangeable = true
	f.expect(2, 12, 0)
}

func TestClosingIsPacedAndStopsWhenThePodReturns(t *testing.T) {
	f := newFollowFixture(t, handover.Other)
	f.Presence.Spec.Servers.Failover.Sever.ClientsPerSecond = new(int32(2))
	f.leave()
	f.expect(5, 0, 4)
	f.routeTo("10.0.0.1")
	f.expect(10, 0, 4)
	if f.namespacesOpened != f.namespacesClosed {
		t.Error("the pod's namespace stays open")
	}
}

func TestClosingSparesReplicasAndWaitsForAnswers(t *testing.T) {
	f := newFollowFixture(t, handover.Other)
	replica := newTestPod()
	replica.UID, replica.Status.PodIPs = "pod-2", []corev1.PodIP{{IP: f.clients[0].Remote.Addr().String()}}
	f.must(f.api.Create(t.Context(), replica))
	f.clients[1].TCPInfo.TimeSinceLastSend = time.Second
	f.leave()
	f.expect(7, 0, 10)
	f.expect(60, 0, 11)
	f.expectOneEvent("keeps 1 of its connections. They come from pods of the same application")
}

func TestWhatKeepsTheFollowerFromActing(t *testing.T) {
	paused := map[string]string{v1alpha1.PausedAnnotation: ""}
	for name, c := range map[string]struct {
		change          func(*followFixture)
		drained, closed int
	}{
		"the controller":    {func(f *followFixture) { f.Presence.Status.FollowsEndpoints = false }, 0, 0},
		"the mode":          {func(f *followFixture) { f.Presence.Spec.Servers.Failover.Mode = v1alpha1.ModeAdvise }, 0, 0},
		"a paused Presence": {func(f *followFixture) { f.Presence.Annotations = paused }, 0, 0},
		"a paused pod":      {func(f *followFixture) { f.Pod.Annotations = paused }, 0, 0},
		"no closeAfter":     {func(f *followFixture) { f.Presence.Spec.Servers.FollowEndpoints.CloseAfter = nil }, 6, 0},
		"no handover":       {func(f *followFixture) { f.Presence.Spec.Servers.Failover.Handover = "" }, 0, 12},
		"a closed port":     {func(f *followFixture) { f.clients = f.clients[:12] }, 0, 6},
		"the affinity of an Ingress": {func(f *followFixture) {
			f.Presence.Status.SessionAffinities = []v1alpha1.SessionAffinity{{Service: "db"}}
			cached, _ := kube.StripPresence(f.Presence)
			*f.Presence = *cached.(*v1alpha1.Presence)
		}, 0, 0},
		"a cookie in the Service's annotations": {func(f *followFixture) {
			f.service.Annotations = map[string]string{"haproxy.org/cookie-persistence": "route"}
			f.deliver(f.service)
		}, 0, 0},
		"a Failover's order": {func(f *followFixture) {
			lease := orderLease{lastRenewedAt: &metav1.MicroTime{}, renewalSeenAt: f.now}
			f.severer.jobs[types.NamespacedName{}] = &severJob{failover: f.failover, order: &v1alpha1.SeverOrder{PodUID: f.Pod.UID}, orderLease: lease}
		}, 0, 0},
		"a hang's Failover without an order": {func(f *followFixture) {
			f.failover.Spec.Reason, f.failover.Spec.Incarnation = v1alpha1.FailoverOverloaded, string(f.Pod.UID)
			f.deliverFailover()
		}, 0, 0},
		"an API server that is down": {func(f *followFixture) {
			fail := func(context.Context, client.WithWatch, client.ObjectList, ...client.ListOption) error {
				return errors.New("down")
			}
			f.severer.kube.api.Client = interceptor.NewClient(nil, interceptor.Funcs{List: fail})
		}, 6, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFollowFixture(t, handover.HTTP1, handover.Other)
			c.change(f)
			f.leave()
			f.expect(4, c.drained, c.closed)
		})
	}
}

func TestADeselectedPodIsReleasedAfterItsClients(t *testing.T) {
	f, isReleased := newFollowFixture(t, handover.HTTP1), false
	f.service.Spec.SessionAffinity, f.Release = corev1.ServiceAffinityClientIP, func() { isReleased = true }
	f.deliver(f.service)
	f.follower.setPod(f.FollowedPod)
	f.pass(5)
	f.leave()
	f.expect(20, 0, 0)
	f.expectOneEvent("Service db has sessionAffinity")
	if staying := testutil.ToFloat64(f.severer.metrics.stayingConns); isReleased || staying != 12 {
		t.Errorf("%v connections stay, and the pod is released: %v", staying, isReleased)
	}
	f.clients = nil
	if f.pass(1); !isReleased || testutil.CollectAndCount(f.severer.metrics.stayingConns) > 0 {
		t.Error("the pod is still followed without clients")
	}
}

func TestTheSevererWatchesTheEndpointSlicesOfARealAPIServer(t *testing.T) {
	t.Parallel()
	cp, f := controlplane.ForTest(t), newFollowFixture(t, handover.Other)
	f.Pod.Namespace, f.Presence.Spec.Servers.FollowEndpoints.CloseAfter.Duration = cp.CreateNamespace(t, "follow"), 0
	f.Pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	api, err := kube.New(cp.AdminConfig())
	f.must(err)
	f.severer.kube.api, f.api, f.slice.Endpoints[0].Conditions.Ready = api, api, new(false)
	f.service.Spec.ClusterIP, f.service.Spec.ExternalIPs = "", []string{clusterIP.String()}
	for _, o := range []client.Object{f.service, f.slice} {
		o.SetNamespace(f.Pod.Namespace)
		f.must(api.Create(t.Context(), o))
	}
	f.severer.wg.Go(func() { f.severer.followEndpoints(t.Context()) })
	harness.Eventually(t, "the severer has read the Service", func() bool { return len(f.events) > 0 })
	f.expectOneEvent("Service db has no other ready pod")
	f.slice.Endpoints[0].Conditions.Ready = nil
	f.slice.Endpoints[0].Addresses[0] = "10.0.0.2"
	f.must(api.Update(t.Context(), f.slice))
	harness.Eventually(t, "the connections are closed", func() bool { return f.closedCount() == 12 })
}

func TestAnUnreadyPodIsDrainedAsFarAsItsPeersHaveRoom(t *testing.T) {
	for room, want := range map[v1alpha1.Room]int{"": 12, v1alpha1.RoomDoubtful: 4, v1alpha1.RoomNone: 0} {
		f := newFollowFixture(t, handover.HTTP2)
		f.Presence.Status.RoomForUnready = room
		f.turnUnready()
		if f.pass(5); len(f.taker.drained) < want-1 || len(f.taker.drained) > want {
			t.Errorf("with the room %q, %d connections are drained, want about %d", room, len(f.taker.drained), want)
		}
		if room == v1alpha1.RoomNone {
			f.expectOneEvent("too busy for more clients")
		}
	}
}

func TestATerminatingPodIsDrainedAtOnceAndAnEventCountsTheRest(t *testing.T) {
	f := newFollowFixture(t, handover.HTTP1)
	f.Presence.Spec.Servers.Failover.ClientsPerSecond, f.Pod.DeletionTimestamp = 500, new(metav1.Now())
	f.Presence.Spec.Servers.FollowEndpoints.CloseAfter = nil
	f.leave()
	f.follower.mostClients = 5000
	if f.expect(2, 12, 0); f.taker.order.Limit < 5000 {
		t.Errorf("the first round may drain only %d of 5,000 connections", f.taker.order.Limit)
	}
	f.taker.remove(f.taker.drained[:9]...)
	f.pass(1)
	f.clients = nil // the server exits
	f.pass(2)
	f.expectOneEvent("still had 3 of its 5000 connections")
	if got := testutil.ToFloat64(f.severer.metrics.followedConnsTotal.WithLabelValues(wayDrained)); got != 9 {
		t.Errorf("%v connections count as drained, want 9", got)
	}
}
