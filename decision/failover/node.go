package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// NodeStepInput holds the inputs for one reconciliation of the Failover of a failed node.
type NodeStepInput struct {
	Now time.Time
	// CancelReason is why the Failover must not go on. It is empty if the Failover may go on.
	CancelReason string
	// Outage describes the node's failure. Its Cause is empty if the node works again, or if the node was
	// deleted and the Failover has ended.
	Outage verdict.Outage
	Brake  verdict.Brake
	// Pods are the pods on the failed node whose clients Rollcall moves, sorted by UID. AdviseModePodCount is
	// the number of further pods whose clients stay only because the mode is Advise.
	Pods               []NodePod
	AdviseModePodCount int
	// EndpointsRemoved is the number of endpoints of the failed node's pods that are currently out of
	// service.
	EndpointsRemoved int
	// ServicesUnableToReroute names the Services that still route to the failed node's pods, or have no other
	// pod, in the form "Service shop/db". If the Services are unknown, it names the pods instead.
	// ExemptClusterIPs are the cluster IPs of these Services; connections to them stay open. Both lists are
	// sorted.
	ServicesUnableToReroute, ExemptClusterIPs []string
	// ReroutedClusterIPs are the sorted cluster IPs of the pods' other Services.
	ReroutedClusterIPs []string
	// IsObservedOnly is true if the installation only observes, whatever the modes say.
	IsObservedOnly bool
	// ExpectedSeverers are the nodes whose severers should report about the failed node. SevererReports has the reports
	// that they have sent. Both lists are sorted by node.
	ExpectedSeverers []string
	SevererReports   []SevererReport
	// FailedNodeCount is the number of all nodes with an outage, or 1 if this node has failed alone.
	// Batch is shared by their Failovers.
	FailedNodeCount int
	Batch           *SweepBatch
}

// NodePod is a pod on a failed node.
type NodePod struct {
	UID types.UID
	// Addresses are the pod's addresses, in the format of a v1alpha1.SweepOrder. The list is empty if the
	// pod's connections stay open.
	Addresses []string
	// SeverAfter is how long the node must be unresponsive before Rollcall closes the idle connections to this
	// pod. The others also wait for RequestDeadlines.
	SeverAfter       time.Duration
	RequestDeadlines policy.RequestDeadlines
	// DirectDeadline also applies to all connections that were made to the pod's own address.
	DirectDeadline time.Duration
	// KeepsSessions is true while the pod stays in its Services, because clients are bound to it. Its connections stay too.
	KeepsSessions bool
	// NoClientCanMove is true if every client of the pod would reconnect to the same pod, or find no pod at
	// all. SomeClientsCannotMove is true if this applies to the clients of at least one Service.
	NoClientCanMove, SomeClientsCannotMove bool
}

// IsNodeBackInService reports whether the Failover of a node has put the node's pods back in service.
func IsNodeBackInService(fo *v1alpha1.Failover) bool {
	return fo.Status.Node != nil && fo.Status.Node.ReturnedAt != nil
}

// QueueNodeCreation queues the creation of a Failover that moves the clients of a failed node. If no Presence
// selects the node, presence is a placeholder without a UID.
func (t *Tracker) QueueNodeCreation(now time.Time, presence *v1alpha1.Presence, node string, outage verdict.Outage, adviseOnly bool) {
	key := presence.Namespace + "/" + node
	if c := t.pendingCreations[key]; c != nil && now.Before(c.expiresAt) {
		return
	}
	fo := newFailover(now, presence, node, adviseOnly)
	fo.Spec.Scope, fo.Spec.Reason, fo.Spec.DetectedAt = v1alpha1.ScopeNode, v1alpha1.FailoverDead, new(cluster.APIMicroTime(outage.Since))
	fo.Spec.Evidence = truncate(fmt.Sprintf("The node is %s: %s", outage.Cause, outage.Message), maxEvidenceLength)
	if outage.Cause == verdict.OutageFrozen {
		fo.Spec.Reason = v1alpha1.FailoverOverloaded
	}
	t.pendingCreations[key] = &pendingCreation{object: fo, expiresAt: now.Add(pendingCreationTTL)}
}

// StepNode reconciles the Failover of a failed node once. outOfService is true if the node's pods must be
// kept out of their Services. next is when to call StepNode again, even if nothing changes.
func (t *Tracker) StepNode(fo *v1alpha1.Failover, term int64, input NodeStepInput) (effects []effect.Effect, outOfService bool, next time.Time) {
	run := &t.entries[cluster.KeyOf(fo)].runState
	if run.leaderTerm != term {
		*run = failoverRunState{leaderTerm: term, status: fo.Status, writtenStatus: fo.Status}
	}
	if run.inflightStatus == nil && !isSameOrder(sweepOrderOf(&fo.Status), sweepOrderOf(&run.writtenStatus)) {
		// The API server has stored a write that was cancelled or timed out. The watch's lag can't be the cause, because
		// HandleStatusResult keeps fo at least as new as the last successful write.
		run.writtenStatus = fo.Status
	}
	s := nodeStep{
		NodeStepInput: input, failover: withStatus(fo, *run.status.DeepCopy()), sweep: &run.sweep,
		storedOrder: sweepOrderOf(&fo.Status), latestBatch: t.batch.number,
	}
	s.advance()
	isStale := s.joinBatch(fo)
	run.status = s.failover.Status
	interval := statusWriteInterval
	if input.FailedNodeCount > MaxUnbatchedNodes {
		interval = manyNodesStatusInterval
	}
	write, writeAt := run.statusWriteEffectEvery(interval, fo, input.Now)
	if write != nil {
		write.ReplacesStaleOrder = isStale
		effects = append(effects, *write)
	}
	return effects, s.keepsPodsOutOfService(), timing.Earliest(s.requeueAt, writeAt)
}

// nodeStep holds the state of one reconciliation of a failed node's Failover. Its methods update the
// Failover's status and the progress of closing connections.
type nodeStep struct {
	NodeStepInput
	failover  *v1alpha1.Failover
	sweep     *sweepProgress
	requeueAt time.Time
	// storedOrder is the order that the API server has, or nil.
	storedOrder *v1alpha1.SweepOrder
	// latestBatch is the highest number that this controller has given to the batch.
	latestBatch int64
}

// keepsPodsOutOfService reports whether the failed node's pods must stay out of their Services. That is the
// case from the start of the Failover until the node recovers.
func (s *nodeStep) keepsPodsOutOfService() bool {
	return !IsNodeBackInService(s.failover) && slices.Contains([]string{v1alpha1.ReasonMoving, v1alpha1.ReasonMoved, v1alpha1.ReasonNotCounted}, ProcessingReason(s.failover))
}

func (s *nodeStep) advance() {
	status := &s.failover.Status
	status.ObservedGeneration, status.DetectedAt = s.failover.Generation, s.failover.Spec.DetectedAt
	status.DecidedAt = cmp.Or(status.DecidedAt, new(cluster.APIMicroTime(s.Now)))
	status.Node = cmp.Or(status.Node, &v1alpha1.NodeFailoverStatus{})
	if s.keepsPodsOutOfService() {
		status.Node.EndpointsRemoved = max(status.Node.EndpointsRemoved, int32(s.EndpointsRemoved))
	}
	if IsMovingClients(s.failover) {
		s.updateSeveredCounts()
	}
	mode := s.failover.Spec.Mode
	if (mode == v1alpha1.ModeAutomatic && !IsFinished(s.failover) || IsMovingClients(s.failover)) && len(s.Pods) == 0 && s.Outage.Cause != "" {
		s.CancelReason = cmp.Or(s.CancelReason, "The node's pods are no longer to be moved: a mode or a label has changed.")
	}
	switch {
	case IsFinished(s.failover):
	case s.CancelReason != "":
		s.finish(v1alpha1.ReasonCancelled, s.CancelReason)
	case s.Outage.Cause == "":
		s.finish(v1alpha1.ReasonRecovered, "The node works again, and its pods are back in service. "+s.summary())
	case mode == v1alpha1.ModeAdvise && len(s.Pods) > 0:
		s.finish(v1alpha1.ReasonAdvised, onlyAdviceMessage)
	case !IsMovingClients(s.failover) && len(s.Pods) == 0:
		s.finish(v1alpha1.ReasonAdvised, fmt.Sprintf("The node is %s. Rollcall would move the clients of %s. %s", s.Outage.Cause, formatCount(s.AdviseModePodCount, "pod"), s.automaticModeHint()))
	case !IsMovingClients(s.failover) && s.Brake.FailoverStopped:
		s.setState(v1alpha1.ReasonPending, StoppedProblem(s.Brake).Message())
	default:
		s.moveClients()
	}
	if (s.CancelReason != "" || s.Outage.Cause == "") && !IsNodeBackInService(s.failover) {
		status.Node.ReturnedAt = new(cluster.APIMicroTime(s.Now))
	}
}

// automaticModeHint says how to have the clients of all pods moved.
func (s *nodeStep) automaticModeHint() string {
	if s.IsObservedOnly {
		return problem.Usual(v1alpha1.ReasonObserveOnly).Message()
	}
	return "To have them moved, set nodes.failover.mode of the Presence to Automatic."
}

// moveClients keeps the failed node's pods out of service. Once a pod's SeverAfter delay has passed, it
// orders the severers on the other nodes to close the connections to that pod.
func (s *nodeStep) moveClients() {
	node := s.failover.Status.Node
	node.Pods = max(node.Pods, int32(len(s.Pods)))
	severable, wait := s.severablePods()
	spared := s.sparedRequests(severable)
	s.sweep.setPods(s.Pods)
	switch {
	case s.Brake.FailoverStopped:
		s.holdSweep("Rollcall closes no connections now. " + StoppedProblem(s.Brake).Message())
	case !s.Outage.Proven:
		s.holdSweep("Rollcall closes no connections, because the node may be back.")
	case s.runSweep(severable, spared):
		s.setState(v1alpha1.ReasonMoving, "The severers close the connections to the node's pods.")
	case slices.ContainsFunc(s.Pods, func(p NodePod) bool { return p.KeepsSessions }):
		s.holdSweep(s.summary() + " Pods with session affinity or pinned callers stay in their Services until the node is known to be dead, " +
			"or until their deadline (servers.failover.sever.after).")
	case wait > 0:
		s.holdSweep(fmt.Sprintf("The node's pods leave their Services. Rollcall closes their connections if the node stays silent for %v.", wait))
	case !spared.isEmpty():
		s.holdSweep(s.summary() + " " + s.describeSparedRequests(spared))
	case len(s.ServicesUnableToReroute) > 0:
		s.holdSweep(fmt.Sprintf("%s Connections to %s stay open until another pod takes over.", s.summary(), abbreviateList(s.ServicesUnableToReroute)))
	case len(s.sweep.SweptPods) == 0:
		s.finish(v1alpha1.ReasonNotCounted, s.summary()+" Clients may still wait, because the connections of these pods are to stay open.")
	case s.sweep.MissedConnectionsMessage != "":
		s.finish(v1alpha1.ReasonNotCounted, s.summary()+" Clients may still wait. "+s.sweep.MissedConnectionsMessage)
	default:
		s.finish(v1alpha1.ReasonMoved, s.summary())
	}
}

// severablePods returns the pods whose connections may be closed now. wait is the shortest SeverAfter of the
// pods that are still waiting, and zero if there are none.
func (s *nodeStep) severablePods() (severable []NodePod, wait time.Duration) {
	for _, p := range s.Pods {
		switch at := s.Outage.Since.Add(p.SeverAfter); {
		case len(p.Addresses) == 0, p.KeepsSessions:
		case s.Now.Before(at):
			s.requeueAt, wait = timing.Earliest(s.requeueAt, at), min(cmp.Or(wait, p.SeverAfter), p.SeverAfter)
		case !p.NoClientCanMove:
			severable = append(severable, p)
		}
	}
	return severable, wait
}

// summary describes what the Failover has done so far.
func (s *nodeStep) summary() string {
	node, closed := s.failover.Status.Node, formatCount(int(s.failover.Status.Moved), "connection")
	if s.sweep.AreCountsIncomplete {
		closed = "at least " + closed
	}
	text := fmt.Sprintf("Rollcall removed %s of %s from Services, and closed %s.",
		formatCount(int(node.EndpointsRemoved), "endpoint"), formatCount(int(node.Pods), "pod"), closed)
	if s.AdviseModePodCount > 0 && s.Outage.Cause != "" {
		text += fmt.Sprintf(" The clients of %s stay. %s", formatCount(s.AdviseModePodCount, "other pod"), s.automaticModeHint())
	}
	return text
}

// holdSweep withdraws the order to close connections from the Failover's status. The pods stay out of
// service.
func (s *nodeStep) holdSweep(message string) {
	s.failover.Status.Node.Sweep = nil
	s.setState(v1alpha1.ReasonMoving, message)
}

func (s *nodeStep) setState(reason, message string) {
	setStateConditions(&s.failover.Status, s.failover.Generation, s.Now, reason, message)
}

func (s *nodeStep) finish(reason, message string) {
	s.setState(reason, message)
	s.failover.Status.CompletedAt, s.failover.Status.Node.Sweep = new(cluster.APIMicroTime(s.Now)), nil
}

// formatCount returns a number with its noun, such as "2 pods".
func formatCount(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// maxListedNames is how many names a message has before it only counts the rest.
const maxListedNames = 3

// abbreviateList joins the first names, and states how many more there are.
func abbreviateList(names []string) string { return listFirstOf(names, len(names)) }

// listFirstOf is abbreviateList for a list of which only the beginning is known.
func listFirstOf(first []string, total int) string {
	if total <= maxListedNames {
		return strings.Join(first, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(first[:maxListedNames], ", "), total-maxListedNames)
}
