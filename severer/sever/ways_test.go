package sever

import (
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// pin lets the first clients connect to the pod's own address.
func (s *severFixture) pin(clients int) {
	s.origins = map[netip.AddrPort]origin.Origin{}
	for _, c := range s.clients[:clients] {
		s.origins[c.Remote] = origin.Origin{Destination: c.Local, Caller: origin.Workload}
	}
}

func TestPinnedCallersGetTheirResetUnlessThePodHasAnIdentity(t *testing.T) {
	for name, c := range map[string]struct {
		callers    routes.Callers
		wantClosed int
		wantReason string
	}{
		"a Deployment":                   {routes.Callers{}, 10, v1alpha1.ReasonNoneLeft},
		"a StatefulSet":                  {routes.Callers{HasIdentity: true}, 6, v1alpha1.ReasonCallersPickedPod},
		"an interchangeable StatefulSet": {routes.Callers{HasIdentity: true, AreInterchangeable: true}, 10, v1alpha1.ReasonNoneLeft},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := newDrainFixture(t, 10, handover.Other)
			s.callers = c.callers
			s.pin(4)
			s.renewWatchingOrder(100, 90, nil)
			if got := s.lastCondition(); s.closedCount() != c.wantClosed || got.reason != c.wantReason || int(s.severed.Remaining) != 10-c.wantClosed {
				t.Errorf("%s: the severer reports %+v and %+v, want %d closed connections and %s", name, s.severed, got, c.wantClosed, c.wantReason)
			}
		})
	}
}

func TestAScrapeIsNoClientOfAFailover(t *testing.T) {
	for _, hasIdentity := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s, d := newDrainFixture(t, 3, handover.Other)
			s.callers.HasIdentity, d.monitor = hasIdentity, s.clients[0].Remote
			s.pin(1)
			if s.renewWatchingOrder(100, 10, nil); s.closedCount() != 2 || s.severed.Remaining != 0 {
				t.Errorf("the severer reports %+v, want two closed connections and none left", s.severed)
			}
		})
	}
}

func TestTheKubeletsGRPCProbeIsNoClientOfAFailover(t *testing.T) {
	for age, wantRemaining := range map[time.Duration]int32{time.Second: 2, 5 * time.Second: 3} {
		synctest.Test(t, func(t *testing.T) {
			s := newUnansweredFixture(t, 3)
			s.updateConns(func(i int, c *sockets.Socket) {
				c.TCPInfo = &sockets.TCPInfo{BytesReceived: 50, TimeSinceLastSend: age, TimeSinceLastReceive: age}
				if i == 0 {
					c.Remote = netip.MustParseAddrPort("169.254.1.1:40000")
				}
			})
			s.pin(1)
			if s.renewWatchingOrder(0, 2, nil); s.severed.Remaining != wantRemaining {
				t.Errorf("after %v, the severer reports %+v, want %d remaining", age, s.severed, wantRemaining)
			}
		})
	}
}

func TestNothingIsDiscardedFromAQueueWithACallerThatStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newDrainFixture(t, 3, handover.Other)
		s.callers.HasIdentity = true
		s.pin(1)
		s.updateConns(func(_ int, c *sockets.Socket) { c.Inode, c.TCPInfo.BytesAcked, c.TCPInfo.BytesReceived = 0, 0, 50 })
		if s.renewWatchingOrder(100, 10, nil); s.closedCount() > 0 {
			t.Errorf("the severer has discarded %d connections, and with them those ahead", s.closedCount())
		}
		s.mu.Lock()
		s.clients = s.clients[1:]
		s.mu.Unlock()
		if s.renewWatchingOrder(100, 5, nil); len(s.discarded) != 2 {
			t.Errorf("after the pinned caller has left, the severer has discarded %v", s.discarded)
		}
	})
}

func TestPinnedCallersAreNotDrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, d := newDrainFixture(t, 10, handover.HTTP1)
		s.pin(4)
		for range 5 {
			s.renewOrder(v1alpha1.SeverOrder{After: &metav1.Duration{Duration: time.Minute}, Drain: v1alpha1.DrainOrder{ConnectionsPerSecond: 100, ToAnyPod: true}})
			time.Sleep(time.Second)
			synctest.Wait()
		}
		if slices.Sort(d.drained); !slices.Equal(d.drained, []uint64{5, 6, 7, 8, 9, 10}) {
			t.Errorf("the severer has drained the connections %v, want those through the Service", d.drained)
		}
	})
}

func TestOnlyTheRequestsOfAServicesClientsMayMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newDrainFixture(t, 3, handover.HTTP1)
		k := &orderKeeper{}
		s.pin(1)
		s.origins[s.clients[0].Remote], s.origins[s.clients[1].Remote] = origin.Origin{Destination: s.clients[0].Local}, origin.Origin{}
		s.severer.taker, s.handoversPerSecond = k, 100
		s.renewWatchingOrder(0, 2, nil)
		var callers []handover.Caller
		for _, c := range s.clients {
			callers = append(callers, handover.Caller{Local: c.Local, Remote: c.Remote})
		}
		if got := k.order.MayMove(t.Context(), callers); !slices.Equal(got, []bool{false, false, true}) {
			t.Errorf("a direct, an unknown and a Service's client may move: %v", got)
		}
	})
}

func TestOnlyAClientsOwnServiceKeepsIt(t *testing.T) {
	target := &severTarget{
		obstacles: map[routeKey]string{{"primary", 5432}: "no other pod"},
		receivers: receivers{isChosenBy: map[routeKey]bool{{"all", 5432}: true}},
	}
	for name, address := range map[string]string{"all": "10.96.0.1", "primary": "10.96.0.2"} {
		service := &corev1.Service{Name: name, Spec: corev1.ServiceSpec{ClusterIP: address, Ports: []corev1.ServicePort{{Port: 5432}}}}
		target.routes = append(target.routes, routes.Service{Service: service}.Routes(&corev1.Pod{})...)
	}
	for destination, want := range map[string]way{
		"10.96.0.1:5432": {hasReceiver: true},
		"10.96.0.2:5432": {obstacle: "no other pod"},
		"10.0.0.1:5432":  {obstacle: "no other pod", isPinned: true},
	} {
		c := routes.Conn{Local: netip.MustParseAddrPort("10.0.0.1:5432"), Origin: origin.Origin{Destination: netip.MustParseAddrPort(destination)}}
		if got := target.wayOf(c); got != want {
			t.Errorf("a client of %s: got %+v, want %+v", destination, got, want)
		}
	}
}
