package core_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func newSessionCluster(t *testing.T, divert v1alpha1.DivertMode) *webCluster {
	w := newWebCluster(t, divert)
	w.changeServers(func(s *v1alpha1.ServersSpec) { s.Failover.MoveSessions = true })
	return w
}

// beginDrain creates a user's drain of web-0.
func (w *webCluster) beginDrain(name string) *v1alpha1.Failover {
	fo := w.API.Create(w.now, &v1alpha1.Failover{
		Namespace: "shop", Name: name, Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-0", Reason: v1alpha1.FailoverDrain},
	})
	w.apply(core.ObjectUpdate{Failover: fo})
	return fo
}

// forbidReturn fails the test if web-0 returns to service from now on, even for a moment.
func (w *webCluster) forbidReturn() {
	intercept := w.Intercept
	w.Intercept = func(e effect.Effect) bool {
		returns := false
		switch e := e.(type) {
		case effect.SetOutOfService:
			returns = len(e.Pods) == 0
		case effect.SetAcceptingLabel:
			returns = e.Pod == "shop/web-0" && e.Value != "false"
		case effect.SetReadinessGate:
			returns = e.Pod == "shop/web-0" && e.Status != corev1.ConditionFalse
		}
		if returns {
			w.t.Errorf("the pod returns to service: %+v", e)
		}
		return intercept(e)
	}
}

func (w *webCluster) wantCancelled(fo *v1alpha1.Failover, words string) {
	w.t.Helper()
	if fo = w.API.Failovers[fo.UID]; failover.ProcessingReason(fo) != v1alpha1.ReasonCancelled || fo.Status.Sever != nil {
		w.t.Errorf("the Failover %s has the status %+v", fo.Name, fo.Status)
	}
	wantWords(w.t, fo.Status.Conditions, v1alpha1.ConditionProcessing, words)
}

func TestAUsersDrainTakesOver(t *testing.T) {
	busy := slowAnswers
	busy.Ended, busy.Times.Count, busy.Times.Late = 1000, 1000, [wire.LateLimits]int32{1000, 1000}
	for name, c := range map[string]struct {
		fault  func(*webCluster)
		reason v1alpha1.FailoverReason
	}{
		"it hangs":          {faults["it hangs"], v1alpha1.FailoverOverloaded},
		"it fails requests": {faults["it fails requests"], v1alpha1.FailoverOverloaded},
		"it is on trial":    {faults["it is on trial"], v1alpha1.FailoverSlow},
		"it has a surplus":  {func(w *webCluster) { w.report("web-0", busy) }, v1alpha1.FailoverSurplus},
		"it is unreachable": {func(w *webCluster) {
			w.reportPod(w.pods["web-0"], 3, wire.Observation{Result: wire.ProbeUnreachable})
		}, v1alpha1.FailoverDead},
	} {
		// Failovers take their steps in the order of their names. The first one may not have begun yet.
		for _, drain := range []string{"mine", "yours"} {
			for i, age := range []time.Duration{0, 500 * time.Millisecond, 3 * time.Second} {
				divert := divertModes[(i+len(drain))%len(divertModes)]
				t.Run(fmt.Sprint(name, ", ", divert, ", ", drain, " after ", age), func(t *testing.T) {
					w := newSessionCluster(t, divert)
					c.fault(w)
					w.timeUntil(func() bool { return len(w.API.Failovers) > 0 })
					w.runFor(age)
					first := w.runningFailover("web-0")
					if first.Spec.Reason != c.reason {
						t.Fatalf("the first Failover has the reason %s", first.Spec.Reason)
					}
					w.forbidReturn()
					mine := w.beginDrain(drain)
					w.runFor(2 * time.Second)
					w.wantCancelled(first, "A user's drain has taken over: Failover "+drain)
					if o := w.runningFailover("web-0").Status.Sever; o == nil || o.Sessions.PerSecond == 0 || o.Sessions.After != nil {
						t.Errorf("got the order %+v, want sessions to close at once", o)
					}

					second := w.beginDrain("again")
					w.runFor(time.Second)
					w.wantCancelled(second, "Failover "+drain+" is moving the clients")

					w.reportPod(w.pods["web-0"], 3, goodAnswer)
					delete(w.reports, "web-0")
					w.reportKernel(w.pods["web-0"], wire.Observation{Result: wire.ProbeOK, Connections: new(0)})
					w.runFor(90 * time.Second)
					wantWords(t, w.API.Failovers[mine.UID].Status.Conditions, v1alpha1.ConditionProcessing, "The server has no connections left")
					w.wantOut("after its recovery", "web-0")
				})
			}
		}
	}
}

func TestADrainGoesOnWithTheOrderOfAHungPod(t *testing.T) {
	for name, c := range map[string]struct {
		affinity corev1.ServiceAffinity
		hungFor  time.Duration
	}{
		"before the deadline":   {corev1.ServiceAffinityNone, 10 * time.Second},
		"after the deadline":    {corev1.ServiceAffinityNone, 35 * time.Second},
		"with session affinity": {corev1.ServiceAffinityClientIP, 35 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			// orders describes what the severer may do at each moment.
			orders := func(isDrained bool) (all []string) {
				w := newSessionCluster(t, v1alpha1.DivertEndpointSlice)
				w.apply(core.ObjectUpdate{Service: &corev1.Service{ObjectMeta: w.newObject("shop", "web"), Spec: corev1.ServiceSpec{
					ClusterIP: "10.96.0.1", Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 8080}}, SessionAffinity: c.affinity,
				}}})
				w.hang("web-0")
				w.runFor(c.hungFor)
				if isDrained {
					w.beginDrain("mine")
				}
				for range 60 {
					w.runFor(500 * time.Millisecond)
					order := "none"
					for _, fo := range w.API.Failovers {
						if o := fo.Status.Sever; o != nil {
							order = fmt.Sprint(o.Handover.ReceiverUID, o.After, o.ClientsPerSecond > 0, o.Drain.ConnectionsPerSecond > 0, o.Sessions.HasStalled)
						}
					}
					all = append(all, order)
				}
				if !w.hasHandoverOrder() {
					t.Errorf("no handover is ordered. The pod is drained: %t", isDrained)
				}
				return all
			}
			want := orders(false)
			for i, got := range orders(true) {
				if got != want[i] {
					t.Fatalf("after %d steps, got the order %q, and without the drain %q", i+1, got, want[i])
				}
			}
		})
	}
}

func TestADrainClosesTheSessionsOfASuspectPod(t *testing.T) {
	w := newSessionCluster(t, v1alpha1.DivertEndpointSlice)
	w.reportPod(w.pods["web-0"], 1, wire.Observation{Result: wire.ProbeHung})
	w.beginDrain("mine")
	w.runFor(2 * time.Second)
	if o := w.runningFailover("web-0").Status.Sever; o == nil || o.Sessions.PerSecond == 0 || o.Drain != (v1alpha1.DrainOrder{}) || o.ClientsPerSecond != 0 {
		t.Errorf("got the order %+v, want only sessions to close", o)
	}
}

func TestAFailoverGoesOnWhileADrainLacksReceivers(t *testing.T) {
	w := newSessionCluster(t, v1alpha1.DivertEndpointSlice)
	w.hang("web-0")
	w.runFor(5 * time.Second)
	first := w.runningFailover("web-0")
	for _, pod := range []string{"web-1", "web-2", "web-3"} {
		w.hang(pod)
	}
	w.runFor(time.Second)
	w.forbidReturn()
	drain := w.beginDrain("mine")
	w.runFor(5 * time.Second)
	if got := failover.ProcessingReason(w.API.Failovers[drain.UID]); got != v1alpha1.ReasonNoHeadroom || !failover.IsMovingClients(w.API.Failovers[first.UID]) {
		t.Errorf("the drain is %s, and the first Failover has %+v", got, w.API.Failovers[first.UID].Status)
	}
}

func TestAMoveIsNotUndoneWhileADrainTakesOver(t *testing.T) {
	for _, isDrained := range []bool{false, true} {
		w := newSessionCluster(t, v1alpha1.DivertEndpointSlice)
		w.report("web-0", slowAnswers)
		w.timeUntil(func() bool { return len(w.API.Failovers) > 0 })
		w.runFor(3 * time.Second)
		first, want := w.runningFailover("web-0"), v1alpha1.ReasonUndone
		for _, pod := range []string{"web-1", "web-2", "web-3"} {
			w.report(pod, answersAfter(3*time.Second, 100))
		}
		if isDrained {
			w.forbidReturn()
			w.beginDrain("yours")
			want = v1alpha1.ReasonCancelled
		}
		w.runFor(2 * time.Second)
		if got := failover.ProcessingReason(w.API.Failovers[first.UID]); got != want {
			t.Errorf("the trial is %s, want %s", got, want)
		}
	}
}

func TestADrainDuringANodesFailureKeepsThePodOut(t *testing.T) {
	w := newSessionCluster(t, v1alpha1.DivertEndpointSlice)
	w.powerOff(fleetNode(2))
	w.runFor(8 * time.Second)
	first := w.runningFailover("web-0")
	w.forbidReturn()
	drain := w.beginDrain("mine")
	w.runFor(2 * time.Minute)
	w.wantCancelled(first, "A user's drain has taken over")
	w.wantOut("after the drain", "web-0")
	wantWords(t, w.API.Failovers[drain.UID].Status.Conditions, v1alpha1.ConditionProcessing, "The server's node has failed")
}
