package presence

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestTheStatusSaysWhyNothingIsHandedOver(t *testing.T) {
	for _, c := range []struct {
		pods         int
		obstacle     policy.HandoverObstacle
		kernel, want string
	}{
		{3, "", v1alpha1.ReasonKernelAsked, v1alpha1.ReasonKernelAsked},
		{1, "", v1alpha1.ReasonKernelAsked, v1alpha1.ReasonKernelAsked},
		{2, "", v1alpha1.ReasonKernelAsked, v1alpha1.ReasonKernelAsked},
		{2, policy.NoSparePod, v1alpha1.ReasonKernelAsked, v1alpha1.ReasonCannotHandOver},
		{2, "", v1alpha1.ReasonNoSeverer, v1alpha1.ReasonNoSeverer},
		{3, policy.NoSparePod, v1alpha1.ReasonKernelAsked, v1alpha1.ReasonCannotHandOver},
		{3, policy.ReceiverFailed, v1alpha1.ReasonKernelAsked, v1alpha1.ReasonHandoverStopped},
	} {
		report := verdict.KernelObservation{Result: string(wire.ProbeOK), ObserverOnline: c.kernel != v1alpha1.ReasonNoSeverer}
		g := serviceGroup(map[string]verdict.KernelObservation{"im/a": report})
		g.Pods, g.Handovers.Obstacle = make([]cluster.Pod, c.pods), c.obstacle
		g.Presence.Spec.Servers.Failover = v1alpha1.FailoverPolicy{Handover: v1alpha1.HandoverHTTP, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverPaced}}
		s := readyStatus()
		s.setKernelAskedCondition(g)
		if got := s.condition(v1alpha1.ConditionKernelAsked).Reason; got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestAHandoverProblemComesBeforeUncountedRequests(t *testing.T) {
	for _, c := range []struct {
		isSevererOnline bool
		want            string
	}{{true, v1alpha1.ReasonCannotHandOver}, {false, v1alpha1.ReasonNoSeverer}} {
		report := verdict.KernelObservation{Result: string(wire.ProbeOK), ObserverOnline: c.isSevererOnline, CannotCountRequests: "no eBPF"}
		g := serviceGroup(map[string]verdict.KernelObservation{"im/a": report})
		g.Pods, g.Handovers.Obstacle = make([]cluster.Pod, 3), policy.NoSparePod
		g.Presence.Spec.Servers.Failover = v1alpha1.FailoverPolicy{Handover: v1alpha1.HandoverHTTP, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverPaced}}
		s := readyStatus()
		s.setKernelAskedCondition(g)
		got := s.condition(v1alpha1.ConditionKernelAsked)
		if got.Reason != c.want || got.Status != metav1.ConditionFalse || !strings.Contains(got.Message, "Add pods") {
			t.Errorf("got %+v, want False with the reason %s, and the fix for the handover", got, c.want)
		}
	}
}
