package sever

import (
	"context"
	"errors"
	"io"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// fakeTaker has a proof for all connections but the first three.
type fakeTaker struct {
	requestTaker
	prospect handover.Prospect
	err      error
	open     handover.OpenRequests
	monitor  netip.AddrPort
}

func (fakeTaker) DequeuedAt(types.UID) time.Time  { return time.Time{} }
func (fakeTaker) SuspendedAt(types.UID) time.Time { return time.Time{} }

func (fakeTaker) Session(types.UID, sockets.Socket) session.Kind { return session.None }
func (fakeTaker) StopCounting(sockets.Socket)                    {}

func (f fakeTaker) CallerOf(_ types.UID, s sockets.Socket) handover.Caller {
	return handover.Caller{Local: s.Local, Remote: s.Remote, Cookie: s.Cookie, IsMonitor: s.Remote == f.monitor}
}

func (f fakeTaker) OpenRequests(types.UID, sockets.Socket) handover.OpenRequests { return f.open }

func (f fakeTaker) Round(context.Context, handover.Order) (int, error) { return 0, f.err }

func (f fakeTaker) Prospect(_ types.UID, s sockets.Socket) handover.Prospect {
	if s.Cookie <= 3 {
		return handover.None
	}
	return f.prospect
}

func TestOnlyAWorkingHandoverDelaysAReset(t *testing.T) {
	peer := map[uint16]netip.AddrPort{1883: netip.MustParseAddrPort("10.0.0.2:1883")}
	for name, c := range map[string]struct {
		taker       fakeTaker
		receivers   map[uint16]netip.AddrPort
		wantClosed  int
		wantProblem string
	}{
		"it works":        {fakeTaker{prospect: handover.Idle}, peer, 3, ""},
		"it stands still": {fakeTaker{prospect: handover.Waiting}, peer, 10, ""},
		"it fails":        {fakeTaker{prospect: handover.Idle, err: errors.New("no route")}, peer, 10, "no route"},
		"no pod is fit":   {fakeTaker{prospect: handover.Idle}, nil, 10, errNoReceiver.Error()},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newUnansweredFixture(t, 10)
			s.severer.taker, s.receivers, s.handoversPerSecond = c.taker, c.receivers, 100
			if s.renewWatchingOrder(100, 4, nil); s.closedCount() != c.wantClosed || int(s.severed.Remaining) != 10-c.wantClosed || s.severed.HandoverProblem != c.wantProblem {
				t.Errorf("%s: the severer reports %+v, want %d closed connections and the problem %q", name, s.severed, c.wantClosed, c.wantProblem)
			}
			if s.renewWatchingOrder(100, 60, nil); s.closedCount() != 10 {
				t.Errorf("%s: after a minute, the severer has closed %d connections, want all", name, s.closedCount())
			}
		})
	}
}

// busyTaker begins a handover in each round. Its node is so slow that the list of sockets is too old for a proof.
type busyTaker struct{ fakeTaker }

func (busyTaker) Round(context.Context, handover.Order) (int, error) { return 1, nil }

func TestNoUnreadRequestIsResetWhileHandoversBegin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 10)
		s.severer.taker, s.receivers, s.handoversPerSecond = busyTaker{}, map[uint16]netip.AddrPort{1883: netip.MustParseAddrPort("10.0.0.2:1883")}, 100
		if s.renewWatchingOrder(100, 20, nil); s.closedCount() != 0 {
			t.Errorf("the severer has reset %d connections while it hands others over", s.closedCount())
		}
		if s.renewWatchingOrder(100, 60, nil); s.closedCount() != 10 {
			t.Errorf("after a minute, the severer has closed %d connections, want all", s.closedCount())
		}
	})
}

func TestAPodInServiceLosesNoConnectionBeforeACheckShowsThatItHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 10)
		s.severer.taker = fakeTaker{prospect: handover.None}
		s.renewOrder(v1alpha1.SeverOrder{ClientsPerSecond: 100, FirstWave: 10, Handover: v1alpha1.HandoverOrder{RequestsPerSecond: 100, InService: true}})
		synctest.Wait()
		s.targetErr = cannotSever(v1alpha1.ReasonNotDiverted, "The Service still routes to the pod.")
		s.renewOrderFor(100, 10, 2*time.Second)
		if s.closedCount() != 0 || s.lastCondition().reason != v1alpha1.ReasonNotDiverted {
			t.Errorf("the severer has closed %d connections, and says %+v", s.closedCount(), s.lastCondition())
		}
	})
}

func TestAReceiverIsReadyInTheClientsService(t *testing.T) {
	pod := &corev1.Pod{Name: "1", UID: "1", Labels: map[string]string{"app": "web", v1alpha1.AcceptingLabel: "false"}}
	var services []routes.Service
	add := func(name, app string, port int32, pods ...string) {
		service := &corev1.Service{Name: name, Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": app, v1alpha1.AcceptingLabel: "true"}, Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromInt32(port)}},
		}}
		slice := &discoveryv1.EndpointSlice{Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}, Ports: []discoveryv1.EndpointPort{{Port: &port}}}
		for _, p := range pods {
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
				Addresses: []string{"10.0.0." + p}, TargetRef: &corev1.ObjectReference{Name: p, UID: types.UID(p)},
				Conditions: discoveryv1.EndpointConditions{Ready: new(p != "4"), Serving: new(p != "5"), Terminating: new(p == "6")},
			})
		}
		services = append(services, routes.Service{Service: service, Slices: []discoveryv1.EndpointSlice{*slice}})
	}
	add("all", "web", 8080, "1", "2", "3", "4", "5", "6", "8", "9")
	add("canary", "web", 8080, "1", "3", "4", "5", "6", "8", "9")
	add("primary", "web", 9090, "1", "9")
	add("other", "shop", 8080, "7")
	all := routesTo(pod, services)
	chosenBy := func(order v1alpha1.HandoverOrder) (names []string, isLast bool) {
		found := findReceivers(all, order)
		for key := range found.isChosenBy {
			names = append(names, key.service)
		}
		slices.Sort(names)
		return names, found.isLast
	}
	for receiver, want := range map[types.UID][]string{"3": {"all", "canary"}, "2": {"all"}, "1": nil, "4": nil, "5": nil, "6": nil, "7": nil, "9": nil} {
		if got, _ := chosenBy(v1alpha1.HandoverOrder{ReceiverUID: receiver}); !slices.Equal(got, want) {
			t.Errorf("receiver %s: got the Services %v, want %v", receiver, got, want)
		}
	}
	if got, isLast := chosenBy(v1alpha1.HandoverOrder{ReceiverUID: "9", ToLastPod: true}); !isLast || len(got) != 3 {
		t.Errorf("with toLastPod: got the Services %v, and that it is the last pod: %t. Want all three of the last pod", got, isLast)
	}
	if _, isLast := chosenBy(v1alpha1.HandoverOrder{ReceiverUID: "3", ToLastPod: true}); isLast {
		t.Error("a receiver with ready peers counts as the last pod")
	}
}

func TestIdleConnectionsOfAnApplicationThatReadsOnGetTheirReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 10)
		s.severer.taker, s.receivers, s.handoversPerSecond = fakeTaker{prospect: handover.Idle}, map[uint16]netip.AddrPort{1883: netip.MustParseAddrPort("10.0.0.2:1883")}, 100
		s.updateConns(func(i int, c *sockets.Socket) {
			if c.ReadQueue = 0; i > 0 { // the application has just read a request on the first
				c.TCPInfo.TimeSinceLastReceive = time.Hour
			}
		})
		readAnother := func(i int, c *sockets.Socket) {
			if i == 0 {
				c.TCPInfo.DataSegmentsReceived++
			}
		}
		if s.renewWatchingOrder(100, 15, readAnother); s.closedCount() < 9 {
			t.Errorf("the severer has closed %d connections, want the 9 idle ones", s.closedCount())
		}
	})
}

// slowTaker hands one request over, which never gets its answer.
type slowTaker struct {
	fakeTaker
	hasTaken bool
}

func (f *slowTaker) Round(_ context.Context, o handover.Order) (int, error) {
	if f.hasTaken {
		return 0, nil
	}
	f.hasTaken = true
	o.OnTaken()
	return 1, nil
}

func TestAFailoverWaitsAMinuteForTheAnswersOfItsHandovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newUnansweredFixture(t, 3)
		s.severer.taker, s.receivers, s.handoversPerSecond = &slowTaker{}, map[uint16]netip.AddrPort{1883: netip.MustParseAddrPort("10.0.0.2:1883")}, 100
		if s.renewWatchingOrder(100, 10, nil); s.closedCount() != 3 || s.severed.Remaining != 1 {
			t.Errorf("the severer reports %+v, want one remaining request", s.severed)
		}
		if s.renewWatchingOrder(100, 60, nil); s.severed.Remaining != 0 {
			t.Errorf("after a minute, the severer reports %+v", s.severed)
		}
	})
}

func TestAFailoverCountsTheHandoversWithoutAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, taker := newUnansweredFixture(t, 3), &orderKeeper{}
		s.severer.taker, s.receivers, s.handoversPerSecond = taker, map[uint16]netip.AddrPort{1883: netip.MustParseAddrPort("10.0.0.2:1883")}, 100
		s.renewWatchingOrder(100, 1, nil)
		for _, result := range []error{nil, io.ErrUnexpectedEOF, nil} {
			taker.order.OnTaken()
			taker.order.OnEnd(result)
		}
		if s.renewWatchingOrder(100, 1, nil); s.severed.HandedOver != 3 || s.severed.Unanswered != 1 {
			t.Errorf("the severer reports %+v, want three handovers, and one without an answer", s.severed)
		}
	})
}

// orderKeeper keeps the last order of a round.
type orderKeeper struct {
	fakeTaker
	order handover.Order
}

func (k *orderKeeper) Round(_ context.Context, o handover.Order) (int, error) {
	k.order = o
	return 0, nil
}
