package assess

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestConditionsThatBlockRebalancing(t *testing.T) {
	for _, c := range []struct {
		name                            string
		change                          func(*MemberGroup)
		wantBlockReason, wantBusyReason string
		off                             bool
	}{
		{name: "all pods are ready", change: func(*MemberGroup) {}},
		{name: "rebalancing isn't set", change: func(p *MemberGroup) { p.Presence.Spec.Servers.Rebalance = nil }, off: true},
		{name: "rebalancing is off", change: func(p *MemberGroup) { p.Presence.Spec.Servers.Rebalance.Mode = v1alpha1.ModeOff }, off: true},
		{name: "the Service has affinity", change: func(p *MemberGroup) { p.Diversion.SessionAffinityServices = []string{"web"} }, wantBlockReason: v1alpha1.ReasonSessionAffinity},
		{name: "no severer reports", change: func(p *MemberGroup) { delete(p.Evidence, "shop/web-1") }, wantBlockReason: v1alpha1.ReasonConnectionsUnknown},
		{name: "a kernel can't close connections", change: func(p *MemberGroup) {
			p.Evidence["shop/web-1"] = verdict.PodEvidence{Kernel: verdict.KernelObservation{ObserverOnline: true, Result: string(wire.ProbeOK), CannotCloseConnections: true}}
		}, wantBlockReason: v1alpha1.ReasonConnectionsUnknown},
		{name: "a pod isn't ready, and not counted yet", change: func(p *MemberGroup) {
			p.Pods[1].Ready = false
			delete(p.Evidence, "shop/web-1")
		}, wantBusyReason: v1alpha1.ReasonRolloutInProgress},
		{name: "a pod is out of service", change: func(p *MemberGroup) { p.Pods[1].Ready, p.Pods[1].ReadinessGateStatus = false, corev1.ConditionFalse }},
		{name: "a pod has another revision", change: func(p *MemberGroup) {
			p.Pods[1].TemplateRevision, p.Pods[1].Owner.Name = "b", "web-b"
		}, wantBusyReason: v1alpha1.ReasonRolloutInProgress},
		{name: "the old pod is being deleted", change: func(p *MemberGroup) {
			p.Pods[1].TemplateRevision, p.Pods[1].Owner.Name, p.Pods[1].Terminating = "b", "web-b", true
		}},
		{name: "a pod is of another Deployment", change: func(p *MemberGroup) {
			p.Pods[1].TemplateRevision, p.Pods[1].Owner.Name = "b", "green-b"
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &MemberGroup{Evidence: map[string]verdict.PodEvidence{}}
			p.Presence = &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
				Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}, Rebalance: &v1alpha1.RebalancePolicy{Mode: v1alpha1.ModeAutomatic, ClientsPerSecond: 50},
			}}}
			for _, name := range []string{"shop/web-0", "shop/web-1"} {
				p.Pods = append(p.Pods, cluster.Pod{Name: name, Ready: true, TemplateRevision: "a", Owner: cluster.OwnerRef{Kind: "ReplicaSet", Name: "web-a", UID: "1"}})
				p.Evidence[name] = verdict.PodEvidence{Kernel: verdict.KernelObservation{ObserverOnline: true, Result: string(wire.ProbeOK)}}
			}
			c.change(p)
			got := p.rebalancePolicy()
			if (got == plan.ConnectionRebalancePolicy{}) != c.off || got.PermanentBlocker.Reason != c.wantBlockReason || got.TemporaryBlocker.Reason != c.wantBusyReason {
				t.Errorf("got %+v, want off %v, barred %q, busy %q", got, c.off, c.wantBlockReason, c.wantBusyReason)
			}
		})
	}
}
