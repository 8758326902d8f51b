package presence

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/policy"
)

func TestTheStatusSaysWhyNothingIsHandedOver(t *testing.T) {
	for _, c := range []struct {
		pods         int
		obstacle     policy.HandoverObstacle
		kernel, want string
	}{
		{3, "", v1alpha1.ReasonKernelAsked, v1alpha1.ReasonKernelAsked},
		{2, "", v1alpha1.ReasonKernelAsked, v1alpha1.ReasonCannotHandOver},
		{2, "", v1alpha1.ReasonNoSeverer, v1alpha1.ReasonNoSeverer},
		{3, policy.NoSparePod, v1alpha1.ReasonKernelAsked, v1alpha1.ReasonCannotHandOver},
		{3, policy.ReceiverFailed, v1alpha1.ReasonKernelAsked, v1alpha1.ReasonHandoverStopped},
	} {
		g := &assess.MemberGroup{Handovers: policy.Handovers{Obstacle: c.obstacle}}
		g.Pods = make([]cluster.Pod, c.pods)
		g.Presence = &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Probe:    v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
			Failover: v1alpha1.FailoverPolicy{Handover: v1alpha1.HandoverHTTP, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverPaced}},
		}}}
		var got string
		set := withHandoverProblem(g, func(_ string, _ metav1.ConditionStatus, reason, _ string) { got = reason })
		set(v1alpha1.ConditionKernelAsked, metav1.ConditionTrue, c.kernel, "")
		if got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
