package presence

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
)

func TestReasonShowsWhyClientsWillNotBeMoved(t *testing.T) {
	condition := func(kind string, status metav1.ConditionStatus, reason string) metav1.Condition {
		return metav1.Condition{Type: kind, Status: status, Reason: reason}
	}
	var (
		ready        = condition(v1alpha1.ConditionReady, metav1.ConditionTrue, v1alpha1.ReasonJudging)
		alive        = condition(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive)
		overloaded   = condition(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonOverloaded)
		notFollowing = condition(v1alpha1.ConditionDiverted, metav1.ConditionFalse, v1alpha1.ReasonNotFollowing)
		unlabelled   = condition(v1alpha1.ConditionDiverted, metav1.ConditionFalse, v1alpha1.ReasonNotLabelled)
		notAsked     = condition(v1alpha1.ConditionDiverted, metav1.ConditionFalse, v1alpha1.ReasonNotAsked)
		otherPort    = condition(v1alpha1.ConditionDiverted, metav1.ConditionTrue, v1alpha1.ReasonOtherPortNotDiverted)
		paused       = condition(v1alpha1.ConditionFrozen, metav1.ConditionTrue, v1alpha1.ReasonPaused)
		oneSource    = condition(v1alpha1.ConditionFewObservers, metav1.ConditionTrue, v1alpha1.ReasonOneSource)
		unknown      = condition(v1alpha1.ConditionHealthy, metav1.ConditionUnknown, "Unknown")
		refused      = condition(v1alpha1.ConditionProbeAccepted, metav1.ConditionFalse, v1alpha1.ReasonProbeRefused)
		noSeverer    = condition(v1alpha1.ConditionKernelAsked, metav1.ConditionFalse, v1alpha1.ReasonNoSeverer)
	)
	for _, c := range []struct {
		name       string
		mode       v1alpha1.FailoverMode
		sever      v1alpha1.SeverMode
		conditions []metav1.Condition
		want       string
	}{
		{"nothing is wrong", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, alive}, ""},
		{"a Service would send clients back", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, alive, notFollowing}, v1alpha1.ReasonNotFollowing},
		{"a Service would send clients back, and a server hangs", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, overloaded, notFollowing}, v1alpha1.ReasonNotFollowing},
		{"some servers lack the label, and another hangs", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, overloaded, unlabelled}, v1alpha1.ReasonOverloaded},
		{"some servers lack the label", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, alive, unlabelled}, v1alpha1.ReasonNotLabelled},
		{"the controller can't tell", v1alpha1.ModeAutomatic, "", []metav1.Condition{condition(v1alpha1.ConditionReady, metav1.ConditionFalse, v1alpha1.ReasonStoreAway), overloaded, notFollowing}, v1alpha1.ReasonStoreAway},
		{"Rollcall is paused", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, alive, paused}, v1alpha1.ReasonPaused},
		{"mode Advise, and automatic failover wouldn't work", v1alpha1.ModeAdvise, "", []metav1.Condition{ready, alive, notFollowing}, v1alpha1.ReasonNotFollowing},
		{"mode Advise, and a server hangs", v1alpha1.ModeAdvise, "", []metav1.Condition{ready, overloaded, notFollowing}, v1alpha1.ReasonOverloaded},
		{"mode Advise, and pods aren't taken out of service", v1alpha1.ModeAdvise, "", []metav1.Condition{ready, alive, notAsked}, v1alpha1.ReasonModeAdvise},
		{"mode Automatic, and pods aren't taken out of service", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, alive, notAsked}, v1alpha1.ReasonNotAsked},
		{"mode Off wants no failover", v1alpha1.ModeOff, "", []metav1.Condition{ready, alive, notFollowing, paused}, v1alpha1.ReasonModeOff},
		{"only one source reports on a server", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, overloaded, oneSource}, v1alpha1.ReasonOneSource},
		{"the servers refuse the probe", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, unknown, refused}, v1alpha1.ReasonProbeRefused},
		{"one server refuses the probe, and another hangs", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, overloaded, refused}, v1alpha1.ReasonOverloaded},
		{"connections are to be closed, and no severer runs", v1alpha1.ModeAutomatic, v1alpha1.SeverPaced, []metav1.Condition{ready, alive, noSeverer}, v1alpha1.ReasonNoSeverer},
		{"a Service for another port would keep a failed pod", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, alive, otherPort}, v1alpha1.ReasonOtherPortNotDiverted},
		{"a Service for another port keeps a pod that hangs", v1alpha1.ModeAutomatic, "", []metav1.Condition{ready, overloaded, otherPort}, v1alpha1.ReasonOverloaded},
		{"no severer runs, and severing is off", v1alpha1.ModeAutomatic, v1alpha1.SeverOff, []metav1.Condition{ready, alive, noSeverer}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
				Failover: v1alpha1.FailoverPolicy{Mode: c.mode, Sever: v1alpha1.SeverPolicy{Mode: c.sever}},
			}}}
			if got := SummaryReason(p, c.conditions); got != c.want {
				t.Errorf("got reason %q, want %q", got, c.want)
			}
		})
	}
}

func TestReasonShowsThatPodsWaitForACallee(t *testing.T) {
	p := &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{}}}
	for _, mode := range []v1alpha1.FailoverMode{v1alpha1.ModeAutomatic, v1alpha1.ModeAdvise} {
		for _, healthy := range []metav1.ConditionStatus{metav1.ConditionTrue, metav1.ConditionFalse} {
			p.Spec.Servers.Failover.Mode = mode
			s := readyStatus()
			s.set(v1alpha1.ConditionHealthy, healthy, v1alpha1.ReasonWaitsForCallee, "The pod web-0 waits for the pod cart-0 of the Service cart.")
			s.Reason = SummaryReason(p, s.Conditions)
			s.setHealthyUnknownIfCannotAct(nil, p)
			if c := s.condition(v1alpha1.ConditionHealthy); s.Reason != v1alpha1.ReasonWaitsForCallee || c.Status != healthy || c.Reason != s.Reason {
				t.Errorf("mode %s, Healthy=%s: got the reason %q and %+v", mode, healthy, s.Reason, c)
			}
		}
	}
}

func TestFewObserversConditionAllowsSmallClusters(t *testing.T) {
	for _, c := range []struct {
		name       string
		coverage   assess.ObserverCoverage
		wantStatus metav1.ConditionStatus
	}{
		{"every server has all observers", assess.ObserverCoverage{WantedObservers: 3, NodeCount: 9}, metav1.ConditionFalse},
		{"three nodes, with two observers per server", assess.ObserverCoverage{WantedObservers: 3, NodeCount: 3, LimitedByClusterSize: true}, metav1.ConditionFalse},
		{"an agent is missing", assess.ObserverCoverage{WantedObservers: 3, NodeCount: 5, PodsWithTooFewAgents: []string{"im/server-1"}, AgentsOnExamplePod: 2}, metav1.ConditionTrue},
		{"more observers are set than there are nodes", assess.ObserverCoverage{WantedObservers: 9, NodeCount: 4, PodsWithTooFewAgents: []string{"im/server-1"}, AgentsOnExamplePod: 3}, metav1.ConditionTrue},
		{"two nodes, with a stand-in", assess.ObserverCoverage{WantedObservers: 3, NodeCount: 2, LimitedByClusterSize: true, FallbacksReplaceAllMissing: true}, metav1.ConditionFalse},
		{"one node, with a second source", assess.ObserverCoverage{WantedObservers: 3, NodeCount: 1, LimitedByClusterSize: true}, metav1.ConditionFalse},
		{"one node, with one source", assess.ObserverCoverage{WantedObservers: 3, NodeCount: 1, PodsLackingEvidence: []string{"im/server-1"}, AgentsOnExamplePod: 1}, metav1.ConditionTrue},
		{"one node without an agent", assess.ObserverCoverage{WantedObservers: 3, NodeCount: 1, PodsLackingEvidence: []string{"im/server-1"}}, metav1.ConditionTrue},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := readyStatus()
			s.setObserversCondition(podGroup(), c.coverage)
			if got := s.condition(v1alpha1.ConditionFewObservers); got.Status != c.wantStatus || got.Message == "" {
				t.Errorf("got %+v, want %s", got, c.wantStatus)
			}
		})
	}
}
