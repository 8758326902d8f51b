package presence

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func TestStatusSaysWhatPodsWithoutProbesMiss(t *testing.T) {
	group := podGroup(verdict.Alive)
	p := group.Presence
	p.Spec.Servers.Service = "db"
	p.Status.FromService = &v1alpha1.ServiceSettings{
		Service: "db", Selector: map[string]string{"app": "db"}, Probe: v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}}, Message: "The readiness probe runs a command.",
	}
	group.Presence = p.Resolved()
	all := BuildStatus(v1alpha1.PresenceStatus{}, resultIn(warmWorld()), group).Conditions
	probe := meta.FindStatusCondition(all, v1alpha1.ConditionProbeAccepted)
	if probe.Status != metav1.ConditionTrue || probe.Reason != v1alpha1.ReasonKernelOnly || !strings.Contains(probe.Message, "It misses") || !strings.Contains(probe.Message, "runs a command. Set") {
		t.Errorf("got %+v", probe)
	}
	if !meta.IsStatusConditionFalse(all, v1alpha1.ConditionFewObservers) || meta.FindStatusCondition(all, v1alpha1.ConditionCalibrating) != nil {
		t.Errorf("the conditions ask for observers or answers: %+v", all)
	}
	if got := SummaryReason(p, []metav1.Condition{*probe}); got != v1alpha1.ReasonKernelOnly {
		t.Errorf("the reason is %s", got)
	}
	unknown := metav1.Condition{Type: v1alpha1.ConditionHealthy, Status: metav1.ConditionUnknown, Reason: v1alpha1.ReasonUnknown}
	noSeverer := metav1.Condition{Type: v1alpha1.ConditionKernelAsked, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonNoSeverer}
	if got := SummaryReason(p, []metav1.Condition{*probe, unknown, noSeverer}); got != v1alpha1.ReasonNoSeverer {
		t.Errorf("without a severer, the reason is %s", got)
	}
}
