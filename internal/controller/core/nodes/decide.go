// Package nodes decides what to do about dead nodes: whether to taint them, so that their pods
// run elsewhere, and what to say on their Node objects. It also counts how many of their pods run
// elsewhere.
//
// If in doubt, it does less:
//
//   - While failover is stopped or in doubt (verdict.Brake.HoldUntil), no taint is added or removed.
//   - Only current evidence adds a taint. A node that merely was Dead keeps the taint that it has.
//   - A node is tainted after it was Dead without a break for the time that the Presence says. Most
//     nodes are back before that.
//   - Only a sign of life removes a taint (Alive, Isolated, AgentDown, Left), or the end of the
//     Presence that asked for it.
//   - Rollcall never removes a taint that somebody else has added.
//   - It never taints more nodes than may fail at once.
package nodes

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// Node is what a decision about one node depends on.
type Node struct {
	Name    string
	Verdict verdict.Verdict
	// Wanted tells that a Presence wants the node tainted once it was Dead for the time After.
	// Silent is how long it has been Dead without a break.
	Wanted        bool
	After, Silent time.Duration
	// Exempt tells that a person's annotation excludes the node.
	Exempt bool
	// Tainted tells that the node has the taint, and Ours that this installation has added it.
	// Claimed tells that the node's annotation says so, whether or not there is a taint.
	Tainted, Ours, Claimed bool
}

// Decision is what to do now.
type Decision struct {
	// Put are the nodes to taint. Take are the nodes that lose their taint.
	Put, Take []string
	// Disown are the nodes whose annotation wrongly names this installation. Rollcall removes the
	// annotation. Otherwise the next taint that somebody else adds would count as ours.
	Disown []string
	// Held are dead nodes that aren't tainted, because too many are already.
	Held []string
}

// Limit is how many nodes of a cluster may be tainted at once: as many as may fail before failover
// stops.
func Limit(nodes int) int { return max(1, verdict.MaxFailedPercent*nodes/100) }

// Decide decides about all nodes of the cluster.
func Decide(now time.Time, nodes []Node, brake verdict.Brake) Decision {
	var d Decision
	if brake.Frozen || now.Before(brake.HoldUntil) {
		return d
	}
	nodes = slices.Clone(nodes)
	slices.SortFunc(nodes, func(a, b Node) int { return strings.Compare(a.Name, b.Name) })
	out := 0
	for _, n := range nodes {
		switch {
		case !n.Tainted:
		case n.Ours && !n.Exempt && (!n.Wanted || lives(n.Verdict.State)):
			d.Take = append(d.Take, n.Name)
		default:
			out++
		}
	}
	for _, n := range nodes {
		switch {
		case n.Tainted || n.Exempt || !n.Wanted || n.Verdict.State != verdict.Dead || !n.Verdict.Proven || n.Silent < n.After:
		case out >= Limit(len(nodes)):
			d.Held = append(d.Held, n.Name)
		default:
			out++
			d.Put = append(d.Put, n.Name)
			continue // the new taint makes the annotation right
		}
		if n.Claimed && !n.Ours && !n.Exempt {
			d.Disown = append(d.Disown, n.Name)
		}
	}
	return d
}

// lives tells whether a node runs, or has left on purpose.
func lives(s verdict.State) bool {
	return s == verdict.Alive || s == verdict.Isolated || s == verdict.AgentDown || s == verdict.Left
}
