package presence

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// setSpreadCondition sets the condition Spread of a Presence of nodes. The condition says whether Rollcall would
// survive the failure of any one node, and would have enough agents left to prove that failure. A cluster of one
// node doesn't get the condition, because nothing survives the failure of that node.
func (s statusEditor) setSpreadCondition(inventory *cluster.Inventory, group *assess.MemberGroup) {
	switch crowded, nodes := inventory.CrowdedNode, len(inventory.Nodes); {
	case nodes <= 1, nodes < cluster.MinNodesForFailover && !asksForAction(group.Presence):
		s.remove(v1alpha1.ConditionSpread)
	case nodes < cluster.MinNodesForFailover:
		s.set(v1alpha1.ConditionSpread, metav1.ConditionFalse, v1alpha1.ReasonTooFewNodes, fmt.Sprintf(
			"Rollcall can't handle the failure of a node: the cluster has %d nodes, and two others must agree. Pods that hang are still handled.", nodes))
	case crowded.Node != "":
		p := problem.Newf(v1alpha1.ReasonNodeAtRisk, "Node %s runs %d of Rollcall's %d %s pods. If it fails, Rollcall stops, and moves no clients. "+
			"Rollcall moves a pod without a volume by itself once another node has room for it.",
			crowded.Node, crowded.PodCount, crowded.TotalPods, crowded.Component)
		p.Fix += " Or set the Helm value " + crowded.Component + ".tolerations."
		s.report(v1alpha1.ConditionSpread, metav1.ConditionFalse, p)
	default:
		s.set(v1alpha1.ConditionSpread, metav1.ConditionTrue, v1alpha1.ReasonSpread, "The replicas of Rollcall's own pods run on different nodes.")
	}
}
