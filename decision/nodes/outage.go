package nodes

import (
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// A node has an outage while it is dead, frozen or cut off. Rollcall then opens one Failover for the node, chooses the
// pods, and decides which endpoints must be out of service. Package failover has the steps of that Failover, and
// package serving changes the EndpointSlices.
//
// The pods themselves stay unchanged. If Rollcall made one unready, a database operator could start a failover of
// its own.

// OutageInput holds the arguments of OutageReconciler.Decide.
type OutageInput struct {
	Result     *assess.Result
	Judge      *assess.Judge
	LeaderTerm int64
	Objects    *cluster.ObjectCache
	Endpoints  *cluster.EndpointSlices
	Failovers  *failover.Tracker
	// InstallationNamespace is the namespace of this installation.
	InstallationNamespace string
	// HasEndpointSliceAdmission is true if Rollcall can take pods out of service by annotating
	// EndpointSlices. The controller then also watches EndpointSlices and Namespaces.
	HasEndpointSliceAdmission bool
}

// OutageDecision is the result of OutageReconciler.Decide: the effects for the Failovers of failed nodes, and the pods to
// keep out of service.
type OutageDecision struct {
	Effects []effect.Effect
	// OutOfServicePodsBySlice lists, for each EndpointSlice, the pods on failed nodes that must be taken out
	// of service.
	OutOfServicePodsBySlice map[*discoveryv1.EndpointSlice][]types.UID
	// LeavingPods has the pods that leave with their node, even if no slice needs to change for that.
	LeavingPods map[types.UID]bool
	// RequeueAt is when to decide again, even if nothing changes.
	RequeueAt time.Time
}

// OutageReconciler creates and reconciles the Failovers of failed nodes. It remembers the pods of those nodes.
type OutageReconciler struct {
	podsByNode map[string]*failedNodePods
	index      *failedPodIndex // see indexedPods
}

// Decide reconciles the existing Failovers of nodes, and queues a new Failover for each failed node that
// needs one.
func (rec *OutageReconciler) Decide(in OutageInput) OutageDecision {
	r := in.Result
	rec.TrackPods(in)
	d := OutageDecision{OutOfServicePodsBySlice: map[*discoveryv1.EndpointSlice][]types.UID{}, LeavingPods: map[types.UID]bool{}}
	var expectedSeverers []string
	if slices.ContainsFunc(r.NodeFailovers, func(fo *v1alpha1.Failover) bool { return !failover.IsFinished(fo) }) {
		expectedSeverers = r.ExpectedSeverers(in.Objects.NodesWithSeverer(in.InstallationNamespace))
	}
	batch := &failover.SweepBatch{OwnReports: func() []failover.SevererReport { return in.Judge.OwnSevererReports(r, expectedSeverers) }}
	open := make(map[string][]*v1alpha1.Failover, len(r.OutagesByNode)) // by node
	for node := range r.OutagesByNode {
		open[node] = nil
	}
	for _, fo := range r.NodeFailovers {
		if !failover.IsNodeBackInService(fo) {
			open[fo.Spec.Server] = append(open[fo.Spec.Server], fo)
		}
	}
	services, listed := serviceIndex{}, findListedPods(in)
	for node, failovers := range open {
		canCreate := d.canCreateFailover(in, node)
		if len(failovers) == 0 && !canCreate && !listed.hasPodOf(rec.podsByNode[node]) {
			// Don't examine the node's pods and Services, because nothing would use the result. A failed zone can have
			// thousands of such nodes.
			continue
		}
		survey := rec.surveyNode(in, node, services)
		d.RequeueAt = timing.Earliest(d.RequeueAt, survey.nextReleaseAt)
		survey.ExpectedSeverers, survey.FailedNodeCount, survey.Batch = expectedSeverers, len(r.OutagesByNode), batch
		if node == r.LoneFailedNode {
			survey.FailedNodeCount = 1
		}
		for _, fo := range failovers {
			d.stepFailover(in, fo, survey)
		}
		isQueued := canCreate && queueNodeFailover(in, survey, failovers)
		if isQueued && node != r.LoneFailedNode {
			d.takeOut(survey)
		} else {
			d.keepOut(survey, listed)
		}
	}
	renewal, next := in.Failovers.RenewBatch(r.Controller.Now, batch)
	d.Effects, d.RequeueAt = append(d.Effects, renewal...), timing.Earliest(d.RequeueAt, next)
	return d
}

// ForgetIndex makes the next decision index the pods of all failed nodes again.
func (rec *OutageReconciler) ForgetIndex() { rec.index = nil }

// stepFailover reconciles the Failover of one node, and adds the resulting effects and out-of-service pods to
// the OutageDecision.
func (d *OutageDecision) stepFailover(in OutageInput, fo *v1alpha1.Failover, survey failedNodeSurvey) {
	input := survey.NodeStepInput
	switch {
	case fo.Namespace != in.InstallationNamespace:
		input.CancelReason = "spec.scope Node works only in Rollcall's own namespace, " + in.InstallationNamespace + "."
		input.Batch = &failover.SweepBatch{} // severers ignore this Failover, so its order must not delay the others
	case in.Judge.WasPutBack(in.Result, fo):
		input.CancelReason = assess.PutBackMessage
	case !failover.IsFinished(fo):
		input.SevererReports = in.Judge.SevererReports(in.Result, fo.Spec.Server, input.ExpectedSeverers)
	}
	effects, out, next := in.Failovers.StepNode(fo, in.LeaderTerm, input)
	d.Effects, d.RequeueAt = append(d.Effects, effects...), timing.Earliest(d.RequeueAt, next)
	if out {
		d.takeOut(survey)
	}
}

// canCreateFailover reports whether a new Failover may be created for a node. Current reports must confirm
// the node's outage, and failover must not be stopped.
func (d *OutageDecision) canCreateFailover(in OutageInput, node string) bool {
	brake := in.Result.NodeFailoverBrake
	if in.Result.Controller.Now.Before(brake.DelayFailoverUntil) {
		d.RequeueAt = timing.Earliest(d.RequeueAt, brake.DelayFailoverUntil)
		return false
	}
	return !brake.FailoverStopped && in.Result.OutagesByNode[node].Proven
}

// queueNodeFailover queues the creation of a Failover for a failed node, unless an existing Failover already
// handles the same outage. It reports whether the node needs a new one.
func queueNodeFailover(in OutageInput, survey failedNodeSurvey, existing []*v1alpha1.Failover) bool {
	if slices.ContainsFunc(existing, func(fo *v1alpha1.Failover) bool {
		return fo.Namespace == in.InstallationNamespace && coversOutage(in.Failovers.WithLatestStatus(fo), survey)
	}) {
		return false
	}
	isNeeded := survey.CancelReason == "" && len(survey.Pods)+survey.AdviseModePodCount > 0 && (survey.hasWorkload || !survey.Outage.IsPlanned)
	if isNeeded {
		in.Failovers.QueueNodeCreation(survey.Now, survey.presence, survey.node, survey.Outage, len(survey.Pods) == 0)
	}
	return isNeeded
}

// coversOutage reports whether an existing Failover makes a new one unnecessary. A finished Failover doesn't
// cover the outage if the node has failed again, or if the clients of more pods must move now. Nor does one that has put
// the pods back.
func coversOutage(fo *v1alpha1.Failover, survey failedNodeSurvey) bool {
	if failover.IsNodeBackInService(fo) {
		return false
	}
	status := fo.Status
	if !failover.IsFinished(fo) || status.Node == nil || status.CompletedAt == nil {
		return true
	}
	return len(survey.Pods) <= int(status.Node.Pods) && !survey.Outage.Since.After(status.CompletedAt.Time)
}

// nodePresence returns the Presence that selects a node. If several do, it prefers Presences in Automatic
// mode, and then the oldest. If none does, it returns a placeholder in Off mode, so that Rollcall only moves
// the clients of pods that have their own Presence.
func nodePresence(in OutageInput, node string) *v1alpha1.Presence {
	var best *v1alpha1.Presence
	for _, p := range in.Result.Inventory.NodePresences {
		if p.SelectsNode(node) && (best == nil || !isAutomaticMode(best) && isAutomaticMode(p.Presence)) {
			best = p.Presence
		}
	}
	if best != nil {
		return best
	}
	return &v1alpha1.Presence{
		Namespace: in.InstallationNamespace, Name: evidence.NodesPresenceName, Labels: map[string]string{v1alpha1.InstallationLabel: in.InstallationNamespace},
		Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{Failover: v1alpha1.NodeFailoverPolicy{Mode: v1alpha1.ModeOff}}},
	}
}

func isAutomaticMode(p *v1alpha1.Presence) bool {
	return p.Spec.Nodes.FailoverMode() == v1alpha1.ModeAutomatic
}
