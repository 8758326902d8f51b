package assess

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// groupWithHandover returns the pods a to d. Those in hung are Overloaded.
func groupWithHandover(hung string) *MemberGroup {
	g := &MemberGroup{Judgement: verdict.Judgement{Verdicts: map[string]verdict.Verdict{}}}
	g.Presence = &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Probe:    v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
		Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Handover: v1alpha1.HandoverHTTP, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverPaced}},
	}}}
	for _, name := range []string{"a", "b", "c", "d"} {
		state := verdict.Alive
		if strings.Contains(hung, name) {
			state = verdict.Overloaded
		}
		g.Pods = append(g.Pods, cluster.Pod{Name: "shop/" + name, UID: types.UID(name), Ready: true})
		g.Judgement.Verdicts["shop/"+name] = verdict.Verdict{State: state}
	}
	return g
}

func failoverOfShop(pod string, reason v1alpha1.FailoverReason) *v1alpha1.Failover {
	return &v1alpha1.Failover{Namespace: "shop", Name: pod, Spec: v1alpha1.FailoverSpec{Server: pod, Reason: reason}}
}

func planAsNewLeader(g *MemberGroup, failovers ...*v1alpha1.Failover) {
	result := &Result{Controller: verdict.ControllerState{Now: time.Unix(100, 0)}, Inventory: &cluster.Inventory{}}
	a := podAssessor{groupSteps{Judge: New(Config{}, time.Time{}), result: result, input: Input{IsLeader: true}, group: g}}
	a.planHandovers(failovers)
	for _, fo := range failovers {
		fo.Status.Handover = g.handoverStatus(fo)
	}
}

func TestANewLeaderKnowsTheReceiverAndItsFailure(t *testing.T) {
	first, second := failoverOfShop("a", v1alpha1.FailoverOverloaded), failoverOfShop("c", v1alpha1.FailoverOverloaded)
	planAsNewLeader(groupWithHandover("ab"), first)
	planAsNewLeader(groupWithHandover("a"), first)
	if h := first.Status.Handover; h.Receiver != "c" || h.Message != "" {
		t.Errorf("got %+v, want the receiver c", h)
	}
	planAsNewLeader(groupWithHandover("ac"), first, second)
	planAsNewLeader(groupWithHandover("a"), first)
	for _, fo := range []*v1alpha1.Failover{first, second} {
		if h := fo.Status.Handover; !h.ReceiverFailed || !strings.Contains(h.Message, "Pod c ") {
			t.Errorf("%s: got %+v, want no handovers because of c", fo.Name, h)
		}
	}
}

func TestAHungProcessKeepsRequestsWithSessionAffinity(t *testing.T) {
	for name, c := range map[string]struct {
		diversion    cluster.Diversion
		wantReceiver string
	}{
		"no Service has affinity":         {wantReceiver: "b"},
		"the pod can leave the Service":   {diversion: cluster.Diversion{AffinityService: "web"}},
		"the pod can't leave the Service": {diversion: cluster.Diversion{SessionAffinityServices: []string{"web"}}},
	} {
		g, fo := groupWithHandover(""), failoverOfShop("a", v1alpha1.FailoverStuck)
		g.Diversion = c.diversion
		planAsNewLeader(g, fo)
		if h := fo.Status.Handover; h.Receiver != c.wantReceiver || strings.Contains(h.Message, "Service web ") != (c.wantReceiver == "") {
			t.Errorf("%s: got %+v, want the receiver %q", name, h, c.wantReceiver)
		}
	}
}

func TestTheReceiverSuitsTheServiceAndAnswersItsOwnClients(t *testing.T) {
	// The pod b shares the node of the hung pod.
	for name, c := range map[string]struct{ localService, failing, want string }{
		"another node":                {want: "c"},
		"no pod that fails":           {failing: "c", want: "d"},
		"the same node with Local":    {localService: "web", want: "b"},
		"no other node despite Local": {localService: "web", failing: "b"},
	} {
		g, fo := groupWithHandover("a"), failoverOfShop("a", v1alpha1.FailoverOverloaded)
		g.Pods[0].Node, g.Pods[1].Node, g.Diversion.LocalPolicyService = "node1", "node1", c.localService
		g.Evidence = map[string]verdict.PodEvidence{"shop/" + c.failing: {Kernel: verdict.KernelObservation{Requests: wire.RequestCounts{Ended: 10, Errors: 9}}}}
		planAsNewLeader(g, fo)
		if h := fo.Status.Handover; h.Receiver != c.want || strings.Contains(h.Message, "Service web ") != (c.want == "") {
			t.Errorf("%s: got %+v, want the receiver %q", name, h, c.want)
		}
	}
}

func TestTheReceiverHasTheServiceAccountOfTheHungPod(t *testing.T) {
	for _, want := range []string{"b", "d", ""} {
		g, fo := groupWithHandover("a"), failoverOfShop("a", v1alpha1.FailoverOverloaded)
		for i := range g.Pods {
			// Each pod has labels of its own, so these don't decide.
			p := &g.Pods[i]
			if p.PolicyKey = uint64(i); p.Name == "shop/a" || p.Name == "shop/"+want {
				p.ServiceAccount = "canary"
			}
		}
		planAsNewLeader(g, fo)
		if h := fo.Status.Handover; h.Receiver != want || strings.Contains(h.Message, "ServiceAccount") != (want == "") {
			t.Errorf("got %+v, want the receiver %q", h, want)
		}
	}
}

func TestAPodThatLimitsOneTenantCanBeTheReceiver(t *testing.T) {
	g, fo := groupWithHandover("a"), failoverOfShop("a", v1alpha1.FailoverOverloaded)
	g.Evidence = map[string]verdict.PodEvidence{}
	for _, p := range g.Pods {
		g.Evidence[p.Name] = verdict.PodEvidence{Kernel: verdict.KernelObservation{Requests: wire.RequestCounts{Ended: 100, Shed: 70, ShedOfOneClient: 70}}}
	}
	if planAsNewLeader(g, fo); fo.Status.Handover.Receiver == "" {
		t.Errorf("got %+v, want a receiver", fo.Status.Handover)
	}
}
