package presence

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
)

func TestStatusListsEvacuationsOfTaintedNodes(t *testing.T) {
	at := func(s int) metav1.MicroTime { return metav1.NewMicroTime(now.Add(time.Duration(s) * time.Second)) }
	took := &metav1.Duration{Duration: 4 * time.Second}
	tainted := &assess.Result{Controller: warmWorld(), Inventory: &cluster.Inventory{Nodes: map[string]cluster.Node{"a": {NodeMarkers: cluster.NodeMarkers{HasDeadNodeTaint: true, TaintedAt: at(0).Time}}}}}
	untainted := &assess.Result{Controller: warmWorld(), Inventory: &cluster.Inventory{Nodes: map[string]cluster.Node{"a": {}}}}
	measured := v1alpha1.Evacuation{Node: "a", TaintedAt: at(0), Pods: 2, Elsewhere: 2, Took: took}
	var s v1alpha1.PresenceStatus

	mergeEvacuations(&s, []v1alpha1.Evacuation{measured}, nil, "", tainted)
	if e := s.Evacuations[0]; e.UntaintedAt != nil || e.Took == nil {
		t.Errorf("before a new leader has checked the node: got %+v, want the last evacuation", e)
	}
	mergeEvacuations(&s, []v1alpha1.Evacuation{measured}, []v1alpha1.Evacuation{{Node: "a", TaintedAt: at(0), Took: &metav1.Duration{Duration: time.Hour}}}, "", tainted)
	if e := s.Evacuations[0]; *e.Took != *took {
		t.Errorf("a new leader replaced the first duration by %v", e.Took)
	}
	mergeEvacuations(&s, []v1alpha1.Evacuation{measured}, nil, "", untainted)
	if e := s.Evacuations[0]; e.UntaintedAt == nil || e.Took == nil {
		t.Errorf("after the taint was removed: got %+v, want the time of this", e)
	}
	mergeEvacuations(&s, s.Evacuations, []v1alpha1.Evacuation{{Node: "a", TaintedAt: at(100)}}, "", tainted)
	if e := s.Evacuations[0]; len(s.Evacuations) != 1 || e.UntaintedAt != nil || e.Took != nil {
		t.Errorf("after the node failed again: got %+v, want one new evacuation", s.Evacuations)
	}

	var many []v1alpha1.Evacuation
	for i := range 20 {
		many = append(many, v1alpha1.Evacuation{Node: string(rune('b' + i)), TaintedAt: at(i), UntaintedAt: new(at(i + 1))})
	}
	mergeEvacuations(&s, many, []v1alpha1.Evacuation{{Node: "a", TaintedAt: at(0)}}, "", tainted)
	if len(s.Evacuations) != v1alpha1.MaxEvacuations || s.Evacuations[0].Node != "a" || s.Evacuations[1].Node != "u" {
		t.Errorf("got %d evacuations, starting with nodes %s and %s, want MaxEvacuations, a and u", len(s.Evacuations), s.Evacuations[0].Node, s.Evacuations[1].Node)
	}
}
