package dispatch

import (
	"net/http"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// addPod adds a Presence with one pod to the bench's result, and returns a Failover of that pod.
func (b *bench) addPod(node string, reason v1alpha1.FailoverReason) *v1alpha1.Failover {
	const podName = "shop/web-0"
	group := &assess.MemberGroup{Members: []string{podName}}
	group.Presence = &v1alpha1.Presence{Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}}}}
	group.MemberKind, group.Pods = v1alpha1.SubjectServers, []cluster.Pod{{Name: podName, UID: "web-0", Node: node}}
	group.Diversion.DivertMode = v1alpha1.DivertEndpointSlice
	b.result.Groups = map[types.NamespacedName]*assess.MemberGroup{{Namespace: "shop", Name: "web"}: group}
	b.result.Inventory = &cluster.Inventory{PresenceByPod: map[string]string{podName: "shop/web"}}
	return &v1alpha1.Failover{Namespace: "shop", Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-0", Reason: reason}}
}

func finalStatus(fo *v1alpha1.Failover) effect.Effect {
	fo.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonMoved}}
	return effect.WriteFailoverStatus{Failover: fo}
}

func TestWhichFailoversWaitAfterA429(t *testing.T) {
	const waits, begins = 0, 1
	for _, tt := range []struct {
		name      string
		prepare   func(*bench, *core.Decision) effect.Effect
		wantBegun int
	}{
		{"one of several nodes waits", func(*bench, *core.Decision) effect.Effect { return nodeCreation("a") }, waits},
		{"a node that fails beside old outages doesn't", func(b *bench, _ *core.Decision) effect.Effect {
			b.result.OutagesByNode["c"], b.result.LoneFailedNode = verdict.Outage{Cause: verdict.OutageDead}, "c"
			return nodeCreation("c")
		}, begins},
		{"nor does its pod", func(b *bench, _ *core.Decision) effect.Effect {
			b.result.LoneFailedNode = "a"
			return effect.CreateFailover{Failover: b.addPod("a", v1alpha1.FailoverDead)}
		}, begins},
		{"nor does a pod that its node doesn't take out", func(b *bench, _ *core.Decision) effect.Effect {
			return effect.CreateFailover{Failover: b.addPod("a", v1alpha1.FailoverDead)}
		}, begins},
		{"nor does a user's drain", func(b *bench, d *core.Decision) effect.Effect {
			d.PodsLeavingWithNode = map[types.UID]bool{"web-0": true}
			return effect.WriteFailoverStatus{Failover: b.addPod("a", v1alpha1.FailoverDrain)}
		}, begins},
		{"a pod that leaves with its node waits", func(b *bench, d *core.Decision) effect.Effect {
			d.PodsLeavingWithNode = map[types.UID]bool{"web-0": true}
			return effect.CreateFailover{Failover: b.addPod("a", v1alpha1.FailoverDead)}
		}, waits},
		{"the end that lets a restarted pod return doesn't", func(b *bench, _ *core.Decision) effect.Effect {
			return finalStatus(b.addPod("working", v1alpha1.FailoverDead))
		}, begins},
		{"the end for a pod in a failed zone waits", func(b *bench, _ *core.Decision) effect.Effect {
			return finalStatus(b.addPod("a", v1alpha1.FailoverDead))
		}, waits},
		{"so does the end for a deleted pod", func(b *bench, _ *core.Decision) effect.Effect {
			fo := b.addPod("working", v1alpha1.FailoverDead)
			fo.Spec.Server = "deleted"
			return finalStatus(fo)
		}, waits},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runBench(t, func(b *bench) {
				b.refuse(http.MethodPost, "/failovers", "30")
				d := core.Decision{JudgeResult: b.result}
				e := tt.prepare(b, &d)
				d.EffectsToStart = []effect.Effect{e}
				b.Submit(b.t.Context(), nil, d)
				b.wantBegun(tt.wantBegun)
			})
		})
	}
}

func TestTheEndOfALoneNodeDoesNotWaitIfItReplacesAStaleOrder(t *testing.T) {
	write := finalStatus(nodeFailover("a", 0)).(effect.WriteFailoverStatus)
	write.ReplacesStaleOrder = true
	if got := priorityOf(core.Decision{JudgeResult: &assess.Result{LoneFailedNode: "a"}}, write); got.rank != rankSweepBatch {
		t.Errorf("got %+v, want the rank %d", got, rankSweepBatch)
	}
}

func TestOnlyTheRenewalOfABatchIsGivenBackSoon(t *testing.T) {
	batched := func(round int32, renews int64) *v1alpha1.Failover {
		fo := nodeFailover("a", round)
		fo.Status.Node.Sweep.Batched, fo.Status.Node.Sweep.RenewsBatch = true, renews
		return fo
	}
	d := core.Decision{JudgeResult: &assess.Result{}}
	d.JudgeResult.NodeFailovers = []*v1alpha1.Failover{batched(1, 0)}
	for _, tt := range []struct {
		name  string
		write effect.Effect
		want  priority
	}{
		{"a renewal", effect.WriteFailoverStatus{Failover: batched(1, 7)}, priority{rank: rankSweepBatch, maxWait: maxOrderWait}},
		{"a new leader's round", effect.WriteFailoverStatus{Failover: batched(2, 0)}, priority{rank: rankSweepOrder, maxWait: maxFailoverStatusWait}},
		{"other terms", effect.WriteFailoverStatus{Failover: batched(1, 0)}, priority{rank: rankSweepOrder, maxWait: maxFailoverStatusWait}},
		{"a final status", finalStatus(nodeFailover("a", 0)), priority{rank: rankFailoverStatus, maxWait: maxFailoverStatusWait}},
	} {
		tt.want.lane = bulkLane
		if got := priorityOf(d, tt.write); got != tt.want {
			t.Errorf("%s has %+v, want %+v", tt.name, got, tt.want)
		}
	}
}
