package presence

import (
	"fmt"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
)

// setSpreadCondition sets the condition Spread of a Presence of nodes. It says whether Rollcall would outlive any
// one node, and could prove its failure. A cluster of one node has no such condition, because nothing outlives
// that node.
func setSpreadCondition(s *v1alpha1.PresenceStatus, inventory *cluster.Inventory, group *assess.MemberGroup, set conditionSetter) {
	switch crowded, nodes := inventory.CrowdedNode, len(inventory.Nodes); {
	case nodes <= 1, nodes < cluster.MinNodesForFailover && !asksForAction(group.Presence):
		meta.RemoveStatusCondition(&s.Conditions, v1alpha1.ConditionSpread)
	case nodes < cluster.MinNodesForFailover:
		set(v1alpha1.ConditionSpread, metav1.ConditionFalse, v1alpha1.ReasonTooFewNodes, fmt.Sprintf(
			"Rollcall can't handle the failure of a node: the cluster has %d nodes, and two others must agree. Pods that hang are still handled. "+
				"Add a node, or set the modes of this Presence to Advise.", nodes))
	case crowded.Node != "":
		set(v1alpha1.ConditionSpread, metav1.ConditionFalse, v1alpha1.ReasonNodeAtRisk, fmt.Sprintf(
			"Node %s runs %d of Rollcall's %d %s pods. If it fails, Rollcall stops, and moves no clients. "+
				"Rollcall moves a pod without a volume by itself once another node has room for it. Add or uncordon a node if this lasts, or set the Helm value %s.tolerations.",
			crowded.Node, crowded.PodCount, crowded.TotalPods, crowded.Component, crowded.Component))
	default:
		set(v1alpha1.ConditionSpread, metav1.ConditionTrue, v1alpha1.ReasonSpread, "The replicas of Rollcall's own pods run on different nodes.")
	}
}
