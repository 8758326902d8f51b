package core_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reportPinned lets the severer of web-0 report its requests, and a caller that has picked the pod.
func (w *webCluster) reportPinned(counts wire.RequestCounts) {
	w.report("web-0", counts)
	o := w.reports["web-0"]
	o.HasPinnedCallers = true
	w.reports["web-0"] = o
	w.reportKernel(w.pods["web-0"], o)
}

func (w *webCluster) hangPinned() {
	w.hang("web-0")
	w.reportKernel(w.pods["web-0"], wire.Observation{Result: wire.ProbeInputUnread, Connections: new(10), HasPinnedCallers: true, Hang: hasNoPeers})
}

func (w *webCluster) wake() {
	w.reportPod(w.pods["web-0"], 3, goodAnswer)
	w.reportPinned(quickAnswers)
}

func (w *webCluster) changeServers(change func(*v1alpha1.ServersSpec)) {
	w.changePresence("web", func(p *v1alpha1.Presence) {
		p.Generation++
		change(p.Spec.Servers)
	})
}

func setInterchangeable(s *v1alpha1.ServersSpec) { s.Interchangeable = true }

// runningFailover returns the only Failover of a pod that hasn't ended.
func (w *webCluster) runningFailover(pod string) (found *v1alpha1.Failover) {
	w.t.Helper()
	for _, fo := range w.API.Failovers {
		if fo.Spec.Server != pod || failover.IsFinished(fo) {
			continue
		}
		if found != nil {
			w.t.Fatalf("%s has two running Failovers", pod)
		}
		found = fo
	}
	if found == nil {
		w.t.Fatalf("%s has no running Failover", pod)
	}
	return found
}

// timeUntil runs the cluster until a condition holds, but at most for two minutes.
func (w *webCluster) timeUntil(holds func() bool) time.Duration {
	start := w.now
	for !holds() && w.now.Sub(start) < 2*time.Minute {
		w.runFor(500 * time.Millisecond)
	}
	return w.now.Sub(start)
}

func (w *webCluster) hasChangedRouting() bool { return len(w.routingWritesBy) > 0 }

func (w *webCluster) hasHandoverOrder() bool {
	for _, fo := range w.API.Failovers {
		if o := fo.Status.Sever; o != nil && o.Handover.ReceiverUID != "" {
			return true
		}
	}
	return false
}

func wantWords(t *testing.T, conditions []metav1.Condition, kind, words string) {
	t.Helper()
	if c := meta.FindStatusCondition(conditions, kind); c == nil || !strings.Contains(c.Message, words) {
		t.Errorf("the condition %s is %+v, want the words %q", kind, c, words)
	}
}

func TestAPodWithPinnedCallersStaysAsLongAsWithAffinity(t *testing.T) {
	const never, atOnce, atDeadline = 0, 500 * time.Millisecond, 28 * time.Second
	probes := func(result, kernel wire.ProbeResult) func(*webCluster) {
		return func(w *webCluster) {
			w.reportPod(w.pods["web-0"], 3, wire.Observation{Result: result})
			w.reportKernel(w.pods["web-0"], wire.Observation{Result: kernel, Connections: new(10), HasPinnedCallers: true})
		}
	}
	for name, c := range map[string]struct {
		fault func(*webCluster)
		// leaves is the earliest time, and 8 s later is the latest.
		leaves time.Duration
	}{
		"it hangs":                 {(*webCluster).hangPinned, atDeadline},
		"its severer forgets them": {func(w *webCluster) { w.hangPinned(); w.runFor(5 * time.Second); w.hang("web-0") }, atDeadline},
		"its receiver hangs too":   {func(w *webCluster) { w.hangPinned(); w.runFor(5 * time.Second); w.hang("web-1") }, atDeadline},
		"it fails requests":        {func(w *webCluster) { w.reportPinned(serverErrors) }, atDeadline},
		"it is slow":               {func(w *webCluster) { w.reportPinned(slowAnswers) }, never},
		"it answers probes late":   {probes(wire.ProbeSlow, wire.ProbeOK), atDeadline},
		"it is unreachable":        {func(w *webCluster) { w.reportPod(w.pods["web-0"], 3, wire.Observation{Result: wire.ProbeUnreachable}) }, atDeadline},
		"its process has ended":    {probes(wire.ProbeRefused, wire.ProbePortClosed), atOnce},
		"its node is dead":         {func(w *webCluster) { w.powerOff(fleetNode(2)) }, 10 * time.Second},
		"it wakes just in time":    {func(w *webCluster) { w.hangPinned(); w.runFor(27 * time.Second); w.wake() }, never},
		"it stalls again and again": {func(w *webCluster) {
			for range 6 {
				w.hangPinned()
				w.runFor(8 * time.Second)
				w.wake()
				w.runFor(20 * time.Second)
			}
		}, never},
	} {
		t.Run(name, func(t *testing.T) {
			// leavesAfter is zero if the pod never leaves.
			leavesAfter := func(affinity corev1.ServiceAffinity) (d time.Duration) {
				w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
				w.apply(core.ObjectUpdate{Service: &corev1.Service{ObjectMeta: w.newObject("shop", "web"), Spec: corev1.ServiceSpec{
					ClusterIP: "10.96.0.1", Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 8080}}, SessionAffinity: affinity,
				}}})
				w.reportPinned(quickAnswers)
				w.runFor(time.Second)
				start, onInput := w.now, w.onInput
				w.onInput = func(in core.Input) {
					onInput(in)
					if u, isSlice := in.(core.EndpointSliceUpdate); isSlice && d == 0 && u.Slice.Name == "web" && !*u.Slice.Endpoints[0].Conditions.Ready {
						d = w.now.Sub(start)
					}
				}
				c.fault(w)
				w.timeUntil(func() bool { return d != 0 })
				return d
			}
			got, want := leavesAfter(corev1.ServiceAffinityNone), leavesAfter(corev1.ServiceAffinityClientIP)
			// With affinity, one more decision passes, because the Failover must be created first.
			if (got-want).Abs() > 500*time.Millisecond || (got == never) != (c.leaves == never) || got < c.leaves || got > c.leaves+8*time.Second {
				t.Errorf("the pod leaves after %v, and with affinity after %v, want about %v", got, want, c.leaves)
			}
		})
	}
}

func TestDirectHTTP2CallersBalanceOnlyWithAHeadlessService(t *testing.T) {
	for _, isHeadless := range []bool{false, true} {
		w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
		if isHeadless {
			w.apply(core.ObjectUpdate{Service: &corev1.Service{ObjectMeta: w.newObject("shop", "web"), Spec: corev1.ServiceSpec{
				ClusterIP: corev1.ClusterIPNone, Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 8080}},
			}}})
			w.runFor(time.Second)
		}
		clear(w.routingWritesBy)
		w.hang("web-0")
		w.reportKernel(w.pods["web-0"], wire.Observation{Result: wire.ProbeInputUnread, Connections: new(10), HasDirectHTTP2Callers: true})
		w.runFor(10 * time.Second)
		if hasLeft := w.hasChangedRouting(); hasLeft != isHeadless {
			t.Errorf("the Service is headless: %t, and the pod has left it: %t", isHeadless, hasLeft)
		}
	}
}

func TestTheOtherClientsOfAPinnedPodMoveAtOnce(t *testing.T) {
	for _, divert := range divertModes {
		t.Run(string(divert), func(t *testing.T) {
			usual, w := newWebCluster(t, divert), newWebCluster(t, divert)
			usual.hang("web-0")
			clear(w.routingWritesBy)
			w.hangPinned()
			if got, want := w.timeUntil(w.hasHandoverOrder), usual.timeUntil(usual.hasHandoverOrder); got > want {
				t.Errorf("the first handover comes after %v, and in another hang after %v", got, want)
			}
			w.runFor(20 * time.Second)
			fo := w.runningFailover("web-0")
			if o := fo.Status.Sever; w.hasChangedRouting() || !o.Handover.InService || o.Drain != (v1alpha1.DrainOrder{}) || o.ClientsPerSecond != 0 || o.Interchangeable {
				t.Errorf("got the order %+v, want handovers and drains from a pod in service", o)
			}
			wantWords(t, fo.Status.Conditions, v1alpha1.ConditionProcessing, "servers.interchangeable")
			wantWords(t, w.presences["web"].Status.Conditions, v1alpha1.ConditionFrozen, "servers.interchangeable")

			w.runFor(12 * time.Second)
			w.wantOut("after the deadline", "web-0")
			if o := w.runningFailover("web-0").Status.Sever; o.Handover.InService || o.ClientsPerSecond == 0 {
				t.Errorf("got the order %+v after the deadline, want resets", o)
			}
		})
	}
}

func TestAHeldPodCountsAsMovedOnlyAfterAHandover(t *testing.T) {
	for handedOver, want := range []string{v1alpha1.ReasonRecovered, v1alpha1.ReasonMoved} {
		w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
		w.hangPinned()
		w.runFor(8 * time.Second)
		fo := w.runningFailover("web-0").DeepCopy()
		fo.Status.Severed = &v1alpha1.Severed{Port: 8080, Connections: int32(handedOver), HandedOver: int32(handedOver), Remaining: 9}
		w.apply(core.ObjectUpdate{Failover: w.API.Update(fo)})
		w.wake()
		w.runFor(30 * time.Second)
		if got := w.presences["web"].Status.Hangs; len(got) != 1 || got[0].Outcome != want {
			t.Errorf("after %d handovers, got %+v, want the outcome %s", handedOver, got, want)
		}
	}
}

func TestAPodThatHasLeftIsNotPutBackForPinnedCallers(t *testing.T) {
	for _, divert := range divertModes {
		w := newWebCluster(t, divert)
		w.hang("web-0")
		w.runFor(5 * time.Second)
		clear(w.routingWritesBy)
		w.hangPinned()
		w.runFor(5 * time.Second)
		w.wantOut(string(divert), "web-0")
		if w.hasChangedRouting() || w.runningFailover("web-0").Status.Sever.Handover.InService {
			t.Errorf("%s: the pod has returned", divert)
		}
	}
}

func TestInterchangeableReachesARunningFailover(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	w.hangPinned()
	w.runFor(5 * time.Second)
	w.changeServers(setInterchangeable)
	w.runFor(2 * time.Second)
	w.wantOut("with interchangeable", "web-0")
	if o := w.runningFailover("web-0").Status.Sever; !o.Interchangeable || o.Handover.InService {
		t.Errorf("got the order %+v", o)
	}
	w.changeServers(func(s *v1alpha1.ServersSpec) { s.Interchangeable = false })
	w.runFor(500 * time.Millisecond)
	if o := w.runningFailover("web-0").Status.Sever; o.Interchangeable {
		t.Errorf("got the order %+v after the field was removed", o)
	}
}

func TestAUsersDrainTakesAPinnedPodOut(t *testing.T) {
	for name, before := range map[string]func(*webCluster){
		"it works": (*webCluster).wake,
		"it hangs": (*webCluster).hangPinned,
		// The Failover begins a moment later, so the drain arrives just when that Failover changes its rate.
		"its Failover writes at the same time": func(w *webCluster) {
			w.hang("web-0")
			w.reportKernel(w.pods["web-0"], wire.Observation{Result: wire.ProbeInputUnread, Connections: new(10), HasPinnedCallers: true})
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
			before(w)
			w.runFor(5 * time.Second)
			w.apply(core.ObjectUpdate{Failover: w.API.Create(w.now, &v1alpha1.Failover{
				Namespace: "shop", Name: "mine", Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-0", Reason: v1alpha1.FailoverDrain},
			})})
			w.runFor(5 * time.Second)
			w.wantOut("during the drain", "web-0")
			if fo := w.runningFailover("web-0"); fo.Name != "mine" || fo.Status.Sever == nil {
				t.Errorf("got %s with %+v, want the user's drain with an order", fo.Name, fo.Status)
			}
		})
	}
}

// reportSpared lets the severer of web-0 report that it leaves two connections open.
func (w *webCluster) reportSpared(reason string) *v1alpha1.Failover {
	fo := w.runningFailover("web-0").DeepCopy()
	fo.Status.Severed = &v1alpha1.Severed{Port: 8080, Connections: 8, Remaining: 2}
	meta.SetStatusCondition(&fo.Status.Conditions, metav1.Condition{Type: v1alpha1.ConditionSevering, Status: metav1.ConditionFalse, Reason: reason})
	w.apply(core.ObjectUpdate{Failover: w.API.Update(fo)})
	return fo
}

func TestSparedConnectionsDoNotKeepTheNextFailedPodInService(t *testing.T) {
	for _, reason := range []string{v1alpha1.ReasonCallersPickedPod, v1alpha1.ReasonRequestsRunning} {
		t.Run(reason, func(t *testing.T) {
			w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
			w.changeServers(func(s *v1alpha1.ServersSpec) { s.Failover.MaxServers = intstr.FromInt32(1) })
			w.hang("web-0")
			w.runFor(35 * time.Second)
			w.reportSpared(reason)
			w.runFor(3 * time.Minute)
			w.runningFailover("web-0")
			w.hang("web-3")
			w.runFor(5 * time.Second)
			w.wantOut("after the second hang", "web-0", "web-3")
		})
	}
}

func TestAFailoverWaitsForCallersThatKeepTheirPod(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	w.hangPinned()
	w.runFor(35 * time.Second)
	fo := w.reportSpared(v1alpha1.ReasonCallersPickedPod)
	w.runFor(5 * time.Minute)
	w.wantFailovers("web-0")
	wantWords(t, w.runningFailover("web-0").Status.Conditions, v1alpha1.ConditionProcessing, "their connections stay open")

	w.wake()
	w.runFor(15 * time.Second)
	w.wantOut("after the hang")
	if got := failover.ProcessingReason(w.API.Failovers[fo.UID]); got != v1alpha1.ReasonRecovered {
		t.Errorf("the Failover has ended as %s", got)
	}
}

func TestTheReceiverHasTheLabelsOfTheHungPodIfPossible(t *testing.T) {
	for _, c := range []struct {
		canaries []int
		receiver string
	}{
		{[]int{2, 3}, "web-1"},
		{[]int{0, 2}, "web-2"},
		{[]int{0}, "web-3"}, // no pod is alike, so its severer compares the policies
	} {
		w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
		for _, i := range c.canaries {
			w.changePod(fmt.Sprint("web-", i), func(p *corev1.Pod) { p.Labels["track"] = "canary" })
		}
		w.hang("web-0")
		w.runFor(5 * time.Second)
		h := w.runningFailover("web-0").Status.Handover
		if h.Receiver != c.receiver || !w.hasHandoverOrder() {
			t.Errorf("with the canaries %v, got %+v, want the receiver %q", c.canaries, h, c.receiver)
		}
	}
}

func TestThePresenceSaysThatOriginsAreUnknown(t *testing.T) {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	w.reportKernel(w.pods["web-0"], wire.Observation{Result: wire.ProbeOK, Connections: new(10), CannotTellOrigins: "node-7 doesn't answer"})
	w.runFor(15 * time.Second)
	s := w.presences["web"].Status
	wantWords(t, s.Conditions, v1alpha1.ConditionKernelAsked, "node-7 doesn't answer")
	if s.Reason != v1alpha1.ReasonOriginsUnknown || s.Protection.Hang != "wait 30s (origin)" {
		t.Errorf("got the reason %q and %+v", s.Reason, s.Protection)
	}
	w.changeServers(setInterchangeable)
	w.runFor(2 * time.Second)
	if s := w.presences["web"].Status; s.Reason != "" || !s.Protection.HandsOver {
		t.Errorf("with interchangeable, got the reason %q and %+v", s.Reason, s.Protection)
	}
}
