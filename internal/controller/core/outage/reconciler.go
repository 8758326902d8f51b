// Package outage moves the clients of all pods of a node that is dead, frozen or cut off. It opens one Failover for
// the node, chooses the pods, and says which endpoints must be out of service. Package failover has the steps of
// that Failover, and package serving changes the EndpointSlices.
//
// It never changes a pod: database operators start their own failovers when a pod isn't Ready.
package outage

import (
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// State is what a decision depends on.
type State struct {
	Result    *judge.Result
	Judge     *judge.Judge
	Term      int64
	Objects   *cluster.ObjectCache
	Endpoints *cluster.EndpointSlices
	Failovers *failover.Failovers
	// Installation is the namespace of this installation.
	Installation string
	// DivertsInSlices tells that the controller sees EndpointSlices and Namespaces, and that admission
	// takes endpoints out of service.
	DivertsInSlices bool
}

// Decision is what to do now.
type Decision struct {
	Effects []effect.Effect
	// OutOfService are the pods that the annotation of each EndpointSlice must name.
	OutOfService map[*discoveryv1.EndpointSlice][]types.UID
	// Next is when to decide again, even if nothing changes.
	Next time.Time
}

// Reconciler remembers the pods of failed nodes.
type Reconciler struct {
	residents map[string]*residents `snapshot:"residents"` // by node
}

// Decide opens Failovers for nodes that have failed, and takes the next step of all others.
func (k *Reconciler) Decide(s State) Decision {
	r := s.Result
	k.Observe(s)
	d := Decision{OutOfService: map[*discoveryv1.EndpointSlice][]types.UID{}}
	open := map[string][]*v1alpha1.Failover{} // by node
	for node := range r.Outages {
		open[node] = nil
	}
	for _, fo := range r.NodeFailovers {
		if !failover.Returned(fo) {
			open[fo.Spec.Server] = append(open[fo.Spec.Server], fo)
		}
	}
	for node, failovers := range open {
		found := k.survey(s, node)
		for _, fo := range failovers {
			d.step(s, fo, found)
		}
		if d.mayOpen(s, node) {
			openFailover(s, found, failovers)
		}
	}
	return d
}

// step takes the next step of one Failover.
func (d *Decision) step(s State, fo *v1alpha1.Failover, found survey) {
	facts := found.NodeFacts
	switch {
	case fo.Namespace != s.Installation:
		facts.Forbidden = "spec.scope Node works only in Rollcall's own namespace, " + s.Installation + "."
	case !failover.Finished(fo):
		facts.Severers = s.Judge.SevererReports(s.Result, fo.Spec.Server)
	}
	effects, out, next := s.Failovers.StepNode(fo, s.Term, facts)
	d.Effects, d.Next = append(d.Effects, effects...), timing.Earliest(d.Next, next)
	if out {
		for slice, pods := range found.endpoints {
			d.OutOfService[slice] = append(d.OutOfService[slice], pods...)
		}
	}
}

// mayOpen tells whether the evidence and the brake allow a new Failover for a node.
func (d *Decision) mayOpen(s State, node string) bool {
	brake := s.Result.OutageBrake
	if s.Result.World.Now.Before(brake.HoldUntil) {
		d.Next = timing.Earliest(d.Next, brake.HoldUntil)
		return false
	}
	return s.Result.Outages[node].Proven && !brake.Frozen
}

// openFailover opens a Failover for a node, unless one of the existing ones is enough.
func openFailover(s State, found survey, existing []*v1alpha1.Failover) {
	if slices.ContainsFunc(existing, func(fo *v1alpha1.Failover) bool { return fo.Namespace == s.Installation && covers(fo, found) }) {
		return
	}
	if found.Forbidden == "" && len(found.Pods)+found.Advised > 0 {
		s.Failovers.OpenNode(found.Now, found.presence, found.node, found.Outage, len(found.Pods) == 0)
	}
}

// covers tells whether a Failover does all that a node needs. One that has ended doesn't if the node has failed
// again, or if more pods are to be moved now.
func covers(fo *v1alpha1.Failover, found survey) bool {
	status := fo.Status
	if !failover.Finished(fo) || status.Node == nil || status.CompletedAt == nil {
		return true
	}
	return len(found.Pods) <= int(status.Node.Pods) && !found.Outage.Since.After(status.CompletedAt.Time)
}

// presenceOf returns the Presence that selects a node. Of several, it prefers mode Automatic, and then the oldest.
// Without one, only the pods of other Presences are moved, and the result has mode Off.
func presenceOf(s State, node string) *v1alpha1.Presence {
	var found *v1alpha1.Presence
	for i := range s.Result.Inventory.Presences {
		p := &s.Result.Inventory.Presences[i]
		if p.SelectsNode(node) && (found == nil || !automatic(found) && automatic(p.Presence)) {
			found = p.Presence
		}
	}
	if found != nil {
		return found
	}
	return &v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: s.Installation, Name: evidence.NodesPresence, Labels: map[string]string{v1alpha1.InstallationLabel: s.Installation},
		},
		Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{Failover: v1alpha1.NodeFailoverPolicy{Mode: v1alpha1.ModeOff}}},
	}
}

func automatic(p *v1alpha1.Presence) bool {
	return p.Spec.Nodes.FailoverMode() == v1alpha1.ModeAutomatic
}
