package nodes

import (
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// affectedNodes caches the nodes that are dead, or have a taint, a condition or an annotation for dead nodes. No
// other node needs a decision.
type affectedNodes struct {
	nodes          map[string]cluster.Node
	nodeGeneration int // that of the result from which nodes was computed
}

// of returns the affected nodes of a result.
func (a *affectedNodes) of(r *assess.Result) map[string]cluster.Node {
	if a.nodeGeneration == r.NodeGeneration && r.NodeGeneration != 0 {
		return a.nodes
	}
	*a = affectedNodes{map[string]cluster.Node{}, r.NodeGeneration}
	for name, n := range r.Inventory.Nodes {
		if n.HasDeadNodeTaint || n.TaintedBy != "" || n.MarkedDeadBy != "" || r.NodeJudgement.Verdicts[name].State == verdict.Dead {
			a.nodes[name] = n
		}
	}
	return a.nodes
}

// hasMode reports whether a group is a Presence of nodes that isn't rejected, and acceptMode returns true for its
// onDead.mode.
func hasMode(group *assess.MemberGroup, acceptMode func(v1alpha1.OnDeadMode) bool) bool {
	return group.MemberKind == v1alpha1.SubjectNodes && group.RejectReason == "" && acceptMode(group.Presence.Spec.Nodes.OnDead.Mode)
}

// presenceByNode returns the Presence that selects each of the given nodes. It only considers the modes that
// acceptMode accepts. If several Presences select a node, the first by name wins.
func presenceByNode(r *assess.Result, nodes map[string]cluster.Node, acceptMode func(v1alpha1.OnDeadMode) bool) map[string]*v1alpha1.Presence {
	if len(nodes) == 0 {
		return nil
	}
	all := map[string]*v1alpha1.Presence{}
	for _, group := range r.Groups {
		if !hasMode(group, acceptMode) {
			continue
		}
		for _, n := range group.Members {
			if _, wanted := nodes[n]; wanted && (all[n] == nil || group.Presence.Name < all[n].Name) {
				all[n] = group.Presence
			}
		}
	}
	return all
}
