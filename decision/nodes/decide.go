// Package nodes decides what to do about failed nodes. It has two parts:
//
//   - OutageReconciler moves the clients of all pods of a node that is dead, frozen or cut off: see outage.go.
//   - Reconciler decides whether to taint a dead node, so that its pods run elsewhere, and which condition to set on
//     it. It also counts how many of these pods run elsewhere.
//
// If in doubt, Reconciler does less:
//
//   - While failover is stopped or in doubt (verdict.Brake.DelayFailoverUntil), no taint is added or removed.
//   - Only current evidence adds a taint. A node that merely was Dead keeps the taint that it has.
//   - A node is tainted after it was Dead without a break for the time set in the Presence. Most
//     nodes are back before that.
//   - Only a sign of life removes a taint (Alive, Isolated, AgentDown, Left), or the end of the
//     Presence that asked for it.
//   - Rollcall never removes a taint that a user or another tool has added.
//   - It never taints more nodes than may fail at once.
package nodes

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// TaintInput holds the inputs for deciding whether to taint or untaint one node.
type TaintInput struct {
	Name    string
	Verdict verdict.Verdict
	// TaintEnabled is true if a Presence wants the node tainted once it has been Dead for TaintAfter. DeadFor
	// is how long it has been Dead without a break.
	TaintEnabled        bool
	TaintAfter, DeadFor time.Duration
	// ExemptFromTainting is true if a user's annotation excludes the node.
	ExemptFromTainting bool
	// Tainted is true if the node has the taint for dead nodes. TaintedByUs is true if this Rollcall
	// installation has added that taint. AnnotatedByUs is true if the node's TaintedByAnnotation names this
	// installation, even if the taint is gone.
	Tainted, TaintedByUs, AnnotatedByUs bool
}

// TaintDecision lists the nodes to change now.
type TaintDecision struct {
	NodesToTaint, NodesToUntaint []string
	// NodesWithStaleAnnotation are the nodes whose annotation wrongly claims that this installation has
	// tainted them. The annotation must be removed, or Rollcall would mistake the next taint from a user or
	// another tool for its own.
	NodesWithStaleAnnotation []string
	// NodesOverTaintLimit are dead nodes that aren't tainted, because too many nodes are tainted already.
	NodesOverTaintLimit []string
}

// MaxTaintedNodes returns how many nodes may be tainted at once in a cluster of the given size. It is the
// same limit above which failed nodes stop all failover.
func MaxTaintedNodes(nodes int) int { return max(1, verdict.MaxFailedPercent*nodes/100) }

// decideTaints decides which nodes get or lose the taint. nodes needs to list only the nodes that are dead, or have
// a taint, a condition or an annotation for dead nodes. total is the number of all nodes in the cluster.
func decideTaints(now time.Time, nodes []TaintInput, total int, brake verdict.Brake) TaintDecision {
	var d TaintDecision
	if brake.FailoverStopped || now.Before(brake.DelayFailoverUntil) {
		return d
	}
	nodes = slices.Clone(nodes)
	slices.SortFunc(nodes, func(a, b TaintInput) int { return strings.Compare(a.Name, b.Name) })
	tainted := 0
	for _, n := range nodes {
		switch {
		case !n.Tainted:
		case n.TaintedByUs && !n.ExemptFromTainting && (!n.TaintEnabled || isRunningOrLeft(n.Verdict.State)):
			d.NodesToUntaint = append(d.NodesToUntaint, n.Name)
		default:
			tainted++
		}
	}
	for _, n := range nodes {
		switch {
		case n.Tainted || n.ExemptFromTainting || !n.TaintEnabled || n.Verdict.State != verdict.Dead || !n.Verdict.FailureProven || n.DeadFor < n.TaintAfter:
		case tainted >= MaxTaintedNodes(total):
			d.NodesOverTaintLimit = append(d.NodesOverTaintLimit, n.Name)
		default:
			tainted++
			d.NodesToTaint = append(d.NodesToTaint, n.Name)
			continue // keep the annotation, because it becomes correct once the taint is added
		}
		if n.AnnotatedByUs && !n.TaintedByUs && !n.ExemptFromTainting {
			d.NodesWithStaleAnnotation = append(d.NodesWithStaleAnnotation, n.Name)
		}
	}
	return d
}

// isRunningOrLeft reports whether a node's state shows that the node is running, or was removed from the
// cluster on purpose.
func isRunningOrLeft(s verdict.State) bool {
	return s == verdict.Alive || s == verdict.Isolated || s == verdict.AgentDown || s == verdict.Left
}
