package presence

import (
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestNewInstallationReplacesStatusOfOldOne(t *testing.T) {
	p := podGroup(verdict.Alive, verdict.Alive)
	p.Presence.Status = BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), p)
	left := UninstalledStatus(p.Presence, now)
	if left.Reason != v1alpha1.ReasonNotRunning || left.Counts.Members != 2 || meta.IsStatusConditionTrue(left.Conditions, v1alpha1.ConditionHealthy) {
		t.Errorf("after the uninstallation: got status %+v, want NotRunning and the last counts", left)
	}
	warming := warmWorld()
	warming.WarmedUp = false
	first := BuildStatus(left, resultIn(warming), p)
	if first.Reason != v1alpha1.ReasonWarmingUp {
		t.Errorf("a new controller starts with the reason %s, want WarmingUp", first.Reason)
	}
	then := BuildStatus(first, resultIn(warmWorld()), p)
	for _, c := range then.Conditions {
		if c.Reason == v1alpha1.ReasonNotRunning {
			t.Errorf("the condition %s still has the reason NotRunning", c.Type)
		}
	}
	if then.Reason != v1alpha1.ReasonModeAdvise || !meta.IsStatusConditionTrue(then.Conditions, v1alpha1.ConditionHealthy) {
		t.Errorf("after the start: got status %+v, want it healthy in mode Advise", then)
	}
}
