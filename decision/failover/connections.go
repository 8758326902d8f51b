package failover

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// minTimeWithoutConnections is how long a pod must have had no connections before its Failover ends.
	// The wait is needed because clients can reconnect to the pod until its Services stop routing to it.
	minTimeWithoutConnections = 5 * time.Second
	// maxInitialConnCountAge is the maximum age of the other pods' connection counts when a Failover
	// begins. During a Failover, the counts are reported more often.
	maxInitialConnCountAge = 3 * time.Second
	// firstConnectionCountTimeout is how long a Failover that a user has created waits for the first report
	// of how many connections the pod has.
	firstConnectionCountTimeout = 10 * time.Second
	// maxExitNoticeDelay is how long after the end of its connections the controller may learn that a pod has exited.
	maxExitNoticeDelay = 3 * time.Second
)

// ConnectionCounts holds the numbers of TCP connections of pods behind a Service, as reported by the severers
// on their nodes. A Failover of such a pod measures its progress by these numbers, because the pod can't ask
// its clients to reconnect, and the clients don't report their previous pod.
type ConnectionCounts struct {
	// OnSourcePod is the number of connections to the pod whose clients are being moved. It is negative
	// if the number is unknown.
	OnSourcePod, OnOtherPods int
	// UnreadableReason says why the severer on the node of that pod can't see its connections. It is empty
	// if the severer can, or doesn't report.
	UnreadableReason string
	// HasShutDown is true if that pod terminates, and no longer listens.
	HasShutDown bool
}

// ConnectionProgress tracks how the connection counts have changed during a Failover. The leader keeps it in
// memory between two reconciliations.
type ConnectionProgress struct {
	// Initialized reports whether the other fields are set.
	Initialized bool
	// InitialCountOnOtherPods is the number of connections that the other pods had before the Failover.
	// LowestCountOnSource is the lowest number of connections seen so far on the pod whose clients are
	// being moved.
	InitialCountOnOtherPods int
	LowestCountOnSource     int
	// NoConnectionsSince is when the pod lost its last connection, or zero while it has connections.
	// LastProgressAt is when LowestCountOnSource last decreased. To prevent a timeout, LastProgressAt also
	// advances while the Failover is held, while the order to close connections has expired, and while
	// Rollcall leaves connections open on purpose.
	NoConnectionsSince time.Time
	LastProgressAt     time.Time
	// SeveredIfAllMove is the count that the severer reaches if it moves all connections that the pod last had.
	// EndedWithPod is true if the pod lost the last of them when it exited.
	SeveredIfAllMove int
	EndedWithPod     bool
}

// isPodGone reports whether the Presence no longer has the Failover's pod.
func (s podStep) isPodGone() bool {
	return !s.pod.Exists || s.pod.Incarnation != s.Progress.Incarnation
}

// trackLastConnections records when and how the pod has lost its last connection. left is how many it has now.
func (s *podStep) trackLastConnections(in StepInput, left int) {
	c := &s.Progress.Connections
	if left > 0 {
		c.SeveredIfAllMove = left + in.severedConnections()
	} else if !c.Initialized {
		c.SeveredIfAllMove = int(s.Status.Pending + s.Status.MovedBy.Severed)
	}
	if left != 0 {
		c.NoConnectionsSince, c.EndedWithPod = time.Time{}, false
		return
	}
	if in.Sever.isHeld() { // new connections still arrive
		c.NoConnectionsSince = in.Now
	}
	c.NoConnectionsSince = timing.Earliest(c.NoConnectionsSince, in.Now)
	if (s.isPodGone() || s.pod.Connections.HasShutDown) && in.Now.Sub(c.NoConnectionsSince) <= maxExitNoticeDelay {
		c.EndedWithPod = true
	}
}

// cancelAfterExit ends a drain or a trial after its pod has exited with clients. They may have reconnected, but the
// Failover hasn't moved them.
func (s podStep) cancelAfterExit(fo *v1alpha1.Failover, in StepInput) Step {
	severed := in.severedConnections()
	unmoved := s.Progress.Connections.SeveredIfAllMove - severed
	moved := max(severed, s.Progress.ClientsToMove-unmoved)
	s.Status.Moved, s.Status.Pending = int32(moved), int32(unmoved)
	s.Status.MovedBy = v1alpha1.MovedBy{Severed: int32(severed), OwnTimeout: int32(moved - severed)}
	return s.finish(fo, in, v1alpha1.ReasonCancelled, fmt.Sprintf("The pod exited or left the Presence before its clients had moved, "+
		"so requests may have failed. Connections left when last counted: %d.", unmoved))
}

func (in StepInput) severedConnections() int {
	if in.SevererReport == nil {
		return 0
	}
	return int(in.SevererReport.Connections)
}

// remainingConnections returns how many connections the pod has, or a negative number if that isn't known. While
// the severer has an order, it prefers the count in the Failover's status.severed, which is more recent than the
// severer's regular report.
func (s podStep) remainingConnections(in StepInput) int {
	switch d := in.SevererReport; {
	case s.isPodGone():
		return 0 // the connections ended with their pod
	case s.pod.Connections.UnreadableReason != "" && (d == nil || d.Connections+d.Remaining == 0):
		return -1 // the severer finds no connections because it can't see them
	case s.Status.Sever != nil && d != nil && d.Port != 0 && (in.PodState != verdict.Dead || s.pod.Connections.OnSourcePod > 0):
		return int(d.Remaining)
	}
	return s.pod.Connections.OnSourcePod
}

// settleTime returns how long the pod must have had no connections before its Failover ends. A client that has got a
// reset can still reach a hung pod for a while. Only a Failover in progress frees that client again. The reset may
// have come from the Failover before this one.
func (s podStep) settleTime(in StepInput) time.Duration {
	d := in.SevererReport
	hasResetClients := d != nil && d.Connections > d.HandedOver+d.Drained
	if (hasResetClients || s.Progress.WasOutOfService) && in.PodState != verdict.Alive && !s.isPodGone() {
		return policy.ResetTrackingTime
	}
	return minTimeWithoutConnections
}

// trackConnections updates a Failover's status from the connection counts, and ends the Failover when its pod
// has no connections left.
//
// The number of moved clients is an estimate, and never decreases. It is the larger of two numbers. One is how many
// connections the severer has closed. The other is how many connections the other pods have gained, but at most
// as many as this pod has lost. If the Failover ends because no connection is left, all clients count as moved.
// The exception is a working pod that exits: see cancelAfterExit.
func (s podStep) trackConnections(fo *v1alpha1.Failover, in StepInput) Step {
	c, left := &s.Progress.Connections, s.remainingConnections(in)
	if left < 0 && s.Progress.ClientsToMove == 0 && in.severedConnections() == 0 && s.Status.Moved == 0 && s.pod.NodeSweep.NodeFailoverName == "" {
		return s.handleUnknownConnCount(fo, in)
	}
	// More clients may have connected since the Failover began. The remaining and the closed connections are counted at
	// different moments, so their sum can have a connection twice.
	clients := max(s.Progress.ClientsToMove, left, in.severedConnections())
	hasNewClients := clients > s.Progress.ClientsToMove
	s.Progress.ClientsToMove = clients
	justStarted := in.Now.Sub(s.Progress.StartedAt) < maxInitialConnCountAge && in.severedConnections() == 0 && s.Status.Moved == 0
	if !c.Initialized || justStarted {
		c.InitialCountOnOtherPods = s.pod.Connections.OnOtherPods - int(s.Status.Moved)
	}
	// Count only a new lowest number of connections as progress. Otherwise short-lived connections, such as
	// probes, would look like progress each time they close.
	if fewer := left >= 0 && (left < c.LowestCountOnSource || c.LowestCountOnSource < 0); !c.Initialized || fewer || hasNewClients {
		c.LowestCountOnSource, c.LastProgressAt = left, in.Now
	}
	// The order to close connections expires while the API server is down, because it can't be renewed. That
	// time must not count toward the Failover's timeout.
	orderExpired := s.Status.Sever != nil && in.Now.Sub(s.Status.Sever.RenewedAt.Time) > v1alpha1.SeverOrderGood
	if orderExpired || in.Sever.isHeld() || s.Progress.Pace.HoldReason != "" || s.keepsConnectionsOpen(in) {
		c.LastProgressAt = in.Now
	}
	s.trackLastConnections(in, left)
	c.Initialized = true

	gone := 0
	switch {
	case left >= 0:
		gone = max(0, clients-left)
	case in.PodState == verdict.Dead || s.pod.NodeSweep.NodeFailoverName != "":
		gone = clients
	}
	moved := max(int(s.Status.Moved), min(gone, s.pod.Connections.OnOtherPods-c.InitialCountOnOtherPods), in.severedConnections())
	if moved > int(s.Status.Moved) {
		if s.Status.Moved == 0 {
			s.Status.FirstMovedAt = new(cluster.APIMicroTime(in.Now))
		}
		s.Progress.LastClientMovedAt = in.Now
	}
	pending := left
	if left < 0 {
		pending = max(0, clients-moved)
	}
	severed := min(moved, in.severedConnections())
	s.Status.Moved, s.Status.Pending = int32(moved), int32(pending)
	s.Status.MovedBy = v1alpha1.MovedBy{Severed: int32(severed), OwnTimeout: int32(moved - severed)}

	if s.pod.NodeSweep.NodeFailoverName != "" && in.PodState != verdict.Alive {
		return s.followNodeSweep(fo, in)
	}

	deadline := c.LastProgressAt.Add(MinMoveTimeout)
	switch isSettled := in.Now.Sub(timing.Latest(c.NoConnectionsSince, s.Progress.LastClientMovedAt, s.Progress.StartedAt)) >= s.settleTime(in); {
	case isSettled && c.EndedWithPod && c.SeveredIfAllMove > in.severedConnections() && !isForFailedPod(fo):
		return s.cancelAfterExit(fo, in)
	case left == 0 && isSettled:
		// The other pods' counts can miss these clients, because severers report small changes late.
		s.Status.Moved = int32(max(moved, clients))
		s.Status.MovedBy.OwnTimeout = s.Status.Moved - s.Status.MovedBy.Severed
		if IsTrial(fo) {
			return s.finish(fo, in, v1alpha1.ReasonMoved, "All clients moved while the server was out of service on trial.")
		}
		gained := min(moved, max(0, s.pod.Connections.OnOtherPods-c.InitialCountOnOtherPods))
		return s.finish(fo, in, v1alpha1.ReasonMoved, s.describeMove(in, clients, gained))
	case left < 0 && in.PodState == verdict.Dead && clients > 0 && pending == 0 && isSettled:
		return s.finish(fo, in, v1alpha1.ReasonMoved, fmt.Sprintf("The other servers gained %d connections, as many as the failed server had.", moved))
	case isForFailedPod(fo) && in.PodState == verdict.Alive:
		return s.finish(fo, in, v1alpha1.ReasonRecovered, fmt.Sprintf("The server answers again and keeps its clients. Connections left: %d.", pending))
	case !in.Now.Before(deadline) && IsTrial(fo):
		return s.finish(fo, in, v1alpha1.ReasonTimedOut, fmt.Sprintf("Connections that couldn't be drained during the trial: %d.", pending))
	case !in.Now.Before(deadline) && left < 0 && s.pod.Connections.UnreadableReason != "":
		return s.finish(fo, in, v1alpha1.ReasonNotCounted, fmt.Sprintf("Connections left when last counted: %d.%s", pending, s.unreadableMessage()))
	case !in.Now.Before(deadline) && left < 0:
		reason := v1alpha1.ReasonTimedOut
		if in.PodState == verdict.Dead { // don't report a timeout, because the number of pending clients is only an estimate
			reason = v1alpha1.ReasonNotCounted
		}
		return s.finish(fo, in, reason, fmt.Sprintf(
			"Connections left when last counted: %d. No severer has reported from the server's node for %v.", pending, MinMoveTimeout))
	case !in.Now.Before(deadline):
		return s.finish(fo, in, v1alpha1.ReasonTimedOut, fmt.Sprintf("Connections left: %d. None closed in the last %v%s.", pending, MinMoveTimeout, in.notSeveringReason()))
	}
	s.RequeueAfter = min(failoverRecheckInterval, deadline.Sub(in.Now))
	return s.adjustMoveRate(fo, in).orderSeveringOfPod(fo, in)
}

// describeMove says how the pod has lost its connections.
func (s podStep) describeMove(in StepInput, clients, gained int) string {
	had := fmt.Sprintf("The server has no connections left. It had %d", clients)
	if lossless := s.describeLosslessMoves(in); lossless != "" {
		return had + "." + lossless
	}
	return fmt.Sprintf("%s: the severer closed %d, and the other servers gained %d.", had, in.severedConnections(), gained)
}

// describeLosslessMoves returns sentences to append to a count of connections, or "" if the severer has only reset them.
// A handover and a drain also close a connection, but they mustn't read like a reset.
func (s Step) describeLosslessMoves(in StepInput) (text string) {
	d := in.SevererReport
	switch {
	case d == nil || d.HandedOver+d.Drained+d.Sessions == 0:
		return ""
	case d.HandedOver > 0 && s.Status.Handover.ReceiverFailed:
		text = fmt.Sprintf(" The requests of %d were handed over to another pod, which then failed too.", d.HandedOver)
	case d.Unanswered > 0:
		text = fmt.Sprintf(" The requests of %d were handed over to another pod, but %d of them got no complete answer.", d.HandedOver, d.Unanswered)
	case d.HandedOver > 0:
		text = fmt.Sprintf(" The requests of %d were handed over, and answered by another pod.", d.HandedOver)
	}
	if d.Drained > 0 {
		text += fmt.Sprintf(" The severer drained %d, so their clients send the next requests elsewhere.", d.Drained)
	}
	switch {
	case d.Sessions == 1:
		text += " The severer closed 1 session, so that its client reconnects."
	case d.Sessions > 1:
		text += fmt.Sprintf(" The severer closed %d sessions, so that their clients reconnect.", d.Sessions)
	}
	switch reset := d.Connections - d.HandedOver - d.Drained - d.Sessions; {
	case reset > 0:
		return text + fmt.Sprintf(" The severer reset %d.", reset)
	case d.Sessions+d.Unanswered > 0:
		return text
	}
	return text + " None was reset."
}

// followNodeSweep handles the Failover of a pod whose whole node has failed. The pod's connections
// can't be counted there, so its Failover ends when the node's Failover has closed the connections on all
// other nodes.
func (s podStep) followNodeSweep(fo *v1alpha1.Failover, in StepInput) Step {
	const failed = "The server's node has failed. "
	sweep := s.pod.NodeSweep
	switch {
	case !sweep.Done:
		s.Progress.Connections.LastProgressAt, s.Status.Sever, s.RequeueAfter = in.Now, nil, failoverRecheckInterval
		s.setState(fo, in, v1alpha1.ReasonMoving, failed+"Failover "+sweep.NodeFailoverName+" closes the connections to all its pods.")
		return s.Step
	case sweep.MissedConnectionsMessage != "":
		return s.finish(fo, in, v1alpha1.ReasonNotCounted, failed+"Failover "+sweep.NodeFailoverName+" may have missed connections. "+sweep.MissedConnectionsMessage)
	}
	// The other pods' counts can miss these clients, because severers report small changes late.
	s.Status.Moved = max(s.Status.Moved, int32(s.Progress.ClientsToMove))
	s.Status.Pending, s.Status.MovedBy = 0, v1alpha1.MovedBy{Severed: s.Status.Moved}
	return s.finish(fo, in, v1alpha1.ReasonMoved, failed+"Failover "+sweep.NodeFailoverName+" has closed the connections to all its pods. "+
		"This pod's count is the last one from before the failure.")
}

// handleUnknownConnCount handles a Failover whose pod's connections have never been counted. A Failover
// that a user has created ends soon, because waiting doesn't help. A Failover of a failed pod waits
// longer, because the pod may recover, or a severer may start and count the connections.
func (s podStep) handleUnknownConnCount(fo *v1alpha1.Failover, in StepInput) Step {
	wait := firstConnectionCountTimeout
	if isForFailedPod(fo) {
		wait = MinMoveTimeout
	}
	switch left := s.Progress.StartedAt.Add(wait).Sub(in.Now); {
	case isForFailedPod(fo) && in.PodState == verdict.Alive:
		return s.finish(fo, in, v1alpha1.ReasonRecovered, "The server answers again and keeps its clients.")
	case left > 0:
		s.RequeueAfter = min(failoverRecheckInterval, left)
		return s.adjustMoveRate(fo, in).orderSeveringOfPod(fo, in)
	}
	message := "The server gets no new connections."
	if !in.Sever.PodOutOfService {
		message = "Services still route new connections to the server."
	}
	unknown := " How many it still has is unknown, because no severer reports from its node (Helm value agent.sever.enabled)."
	if in.PodState == verdict.Dead {
		unknown = " How many clients it had is unknown, because no severer reports from its node. If the node is off, they reconnect after their own timeout."
	}
	if s.pod.Connections.UnreadableReason != "" {
		unknown = s.unreadableMessage()
	}
	return s.finish(fo, in, v1alpha1.ReasonNotCounted, message+unknown)
}

// unreadableMessage returns a sentence to append to a message if the severer can't see the pod's connections.
func (s podStep) unreadableMessage() string {
	return " Clients may still wait, because the severer can't see their connections: " + s.pod.Connections.UnreadableReason + "."
}

// notSeveringReason returns the end of a sentence that explains why the severer closes no connections. It is
// empty if the reason isn't known.
func (in StepInput) notSeveringReason() string {
	switch {
	case in.Sever.SeveringReason == v1alpha1.ReasonCallersPickedPod:
		return ": their callers have picked the pod by its address. If the pods hold no sessions or shards, set servers.interchangeable"
	case !in.PodState.IsFailed():
		return ", and Rollcall closes none while the server answers"
	case in.Sever.Node == "":
		return ": its pod is being deleted"
	case !in.Sever.Policy.Severs():
		return ". To have them closed, set servers.failover.sever.mode to " + string(v1alpha1.SeverPaced)
	case !in.Sever.PodOutOfService:
		return ": Services still route new connections to the server"
	case in.SevererReport == nil:
		return ": no severer has acted on its node (Helm value agent.sever.enabled)"
	case in.Sever.SeveringReason == v1alpha1.ReasonServerProgresses:
		return ": the server is slow, but finishes their requests"
	case in.Sever.SevererMessage != "":
		return ". " + strings.TrimSuffix(in.Sever.SevererMessage, ".")
	}
	return ""
}
