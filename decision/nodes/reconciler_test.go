package nodes

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

const installation = "rollcall"

var start = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// resultWithNodes returns a judgement in which all nodes have the same state. It has a Presence for each
// mode, with the mode as its name.
func resultWithNodes(now time.Time, state verdict.State, nodes map[string]cluster.Node, modes ...v1alpha1.OnDeadMode) *assess.Result {
	r := &assess.Result{
		Controller: verdict.ControllerState{Now: now, WarmedUp: true}, NodeJudgement: verdict.Judgement{Verdicts: map[string]verdict.Verdict{}},
		Inventory: &cluster.Inventory{Nodes: nodes}, Groups: map[types.NamespacedName]*assess.MemberGroup{},
	}
	group := assess.MemberGroup{MemberKind: v1alpha1.SubjectNodes}
	for name := range nodes {
		group.Members = append(group.Members, name)
		r.NodeJudgement.Verdicts[name] = verdict.Verdict{State: state, FailureProven: true}
	}
	for _, mode := range modes {
		presenceGroup := group
		presenceGroup.Presence = &v1alpha1.Presence{
			Namespace: installation, Name: string(mode),
			Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{OnDead: v1alpha1.OnDeadPolicy{Mode: mode, After: &metav1.Duration{}}}},
		}
		r.Groups[presenceGroup.Key()] = &presenceGroup
	}
	return r
}

func taintOpsOf(effects []effect.Effect) (all []effect.TaintOp) {
	for _, e := range effects {
		if t, ok := e.(effect.UpdateTaint); ok {
			all = append(all, t.Op)
		}
	}
	return all
}

func TestBlockedTaintIsReportedOnlyInTaintMode(t *testing.T) {
	const taint, advise = v1alpha1.OnDeadTaint, v1alpha1.OnDeadAdvise
	k := Reconciler{InstallationNamespace: installation}
	two := map[string]cluster.Node{"a": {}, "b": {}}
	for _, c := range []struct {
		what    string
		denied  bool
		state   verdict.State
		modes   []v1alpha1.OnDeadMode
		wantOps []effect.TaintOp
		blocked bool
	}{
		{"all nodes are alive", false, verdict.Alive, []v1alpha1.OnDeadMode{taint, advise}, nil, false},
		{"two nodes are dead, and one may be tainted", false, verdict.Dead, []v1alpha1.OnDeadMode{taint, advise}, []effect.TaintOp{effect.TaintAdd}, true},
		{"the nodes are alive again", false, verdict.Alive, []v1alpha1.OnDeadMode{taint, advise}, nil, false},
		{"the controller has no permission", true, verdict.Dead, []v1alpha1.OnDeadMode{taint, advise}, nil, true},
		{"no Presence has the mode Taint any more", true, verdict.Dead, []v1alpha1.OnDeadMode{advise}, nil, false},
	} {
		r := resultWithNodes(start, c.state, two, c.modes...)
		effects, _ := k.Decide(Input{Result: r, LeaderTerm: 1, Pods: func(func(*corev1.Pod) bool) {}, CanTaint: !c.denied, TaintPermissionDenied: c.denied})
		if got := taintOpsOf(effects); !slices.Equal(got, c.wantOps) {
			t.Errorf("%s: got taint changes %v, want %v", c.what, got, c.wantOps)
		}
		for mode, want := range map[v1alpha1.OnDeadMode]bool{taint: c.blocked, advise: false} {
			if _, blocked := k.EvacuationStatus(start, types.NamespacedName{Namespace: installation, Name: string(mode)}); blocked.Exists() != want {
				t.Errorf("%s: the Presence with mode %s got the problem %+v", c.what, mode, blocked)
			}
		}
	}
}

// Pods of a tainted node are counted often while some don't run elsewhere.
func TestPodsOfATaintedNodeAreCounted(t *testing.T) {
	k := Reconciler{InstallationNamespace: installation}
	a := map[string]cluster.Node{"a": {NodeMarkers: cluster.NodeMarkers{HasDeadNodeTaint: true, TaintedAt: start, TaintedBy: installation}}}
	pod := func(name, node string, ready, terminating bool) *corev1.Pod {
		p := &corev1.Pod{
			Namespace: strings.Repeat("n", 63), Name: name, UID: types.UID(name), CreationTimestamp: metav1.NewTime(start),
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db", UID: "db", Controller: new(true)}},
			Spec:            corev1.PodSpec{NodeName: node},
		}
		if terminating {
			p.DeletionTimestamp = new(metav1.NewTime(start))
		}
		if ready {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		}
		return p
	}
	counted := 0
	pods := []*corev1.Pod{pod(strings.Repeat("b", 253), "a", false, true)}
	decide := func(after time.Duration) (events []effect.Effect, next time.Duration) {
		effects, at := k.Decide(Input{Result: resultWithNodes(start.Add(after), verdict.Dead, a, v1alpha1.OnDeadTaint), LeaderTerm: 1, CanTaint: true, Pods: func(yield func(*corev1.Pod) bool) {
			counted++
			for _, p := range pods {
				if !yield(p) {
					return
				}
			}
		}})
		return effects, at.Sub(start)
	}
	if _, next := decide(time.Second); next != time.Second+activePodCountInterval || counted != 1 {
		t.Errorf("the first time: pods were counted %d times, next after %v", counted, next)
	}
	if _, next := decide(time.Second + activePodCountInterval/2); next != time.Second+activePodCountInterval || counted != 1 {
		t.Errorf("between two counts: pods were counted %d times, next after %v", counted, next)
	}
	all, _ := k.EvacuationStatus(start, types.NamespacedName{Namespace: installation, Name: string(v1alpha1.OnDeadTaint)})
	if len(all) != 1 || all[0].Pods != 1 || all[0].Message == "" || len(all[0].Message) > 1024 { // the API limits the message to 1024 characters
		t.Errorf("got evacuations %+v, want one of 1 pod, with a message of at most 1024 bytes", all)
	}
	pods = append(pods, pod("db-0", "b", true, false))
	events, next := decide(5 * time.Second)
	if len(events) != 1 || events[0].(effect.Event).Reason != "PodsElsewhere" {
		t.Errorf("all pods run elsewhere: got %v, want the Event PodsElsewhere", events)
	}
	if _, next = decide(next); next < idlePodCountInterval {
		t.Errorf("after all pods run elsewhere, they are counted again after %v, want at least idlePodCountInterval", next)
	}
}
