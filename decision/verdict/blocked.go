package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// BlockedAfter is how long observers must fail to connect to a running pod before Rollcall blames a
// NetworkPolicy. By then, a dead node or a crashed process has been detected as such.
const BlockedAfter = 10 * time.Second

// IsProbeBlocked reports whether the network keeps observers from probing the pod, although it runs.
func (v Verdict) IsProbeBlocked(now time.Time) bool {
	return !v.BlockedSince.IsZero() && v.Reason != ReasonUnreachable && !now.Before(v.BlockedSince.Add(BlockedAfter))
}

// AreMetricsRefused reports whether the observer is refused a connection to the port of the metrics.
func (o *Observation) AreMetricsRefused() bool { return o.connectFailure() == wire.MetricsRefused }

func (o *Observation) connectFailure() wire.ConnectFailure {
	return wire.ConnectFailureOf(wire.ProbeResult(o.Result), o.Detail, o.Progress)
}

// knowsSockets reports whether the severer can tell in which state the pod's sockets are.
func (k KernelObservation) knowsSockets(now time.Time) bool {
	return k.isUsable(now) && k.Result != "" && k.Result != string(wire.ProbeSocketsUnreadable)
}

// showsServing reports whether the kernel shows that the application listens, and that it doesn't hang.
func (k KernelObservation) showsServing(now time.Time) bool {
	return k.knowsSockets(now) && !k.showsHang(now) && k.Result != string(wire.ProbePortClosed)
}

// areRefusalsContradicted reports whether the pod's kernel shows that the process works, although
// observers are refused a connection. The refusals then come from a firewall, and don't prove a failure.
//
// If the severer stops reporting, for example during its upgrade, its last report stays valid for this
// purpose. Otherwise each upgrade would turn blocked pods into Dead ones.
func (j *podJudge) areRefusalsContradicted(e *PodEvidence, last Verdict) bool {
	if e.NodeState == Dead || j.rejectedCount == 0 || len(j.refused)-j.rejectedCount >= j.quorum() {
		return false
	}
	if e.Kernel.knowsSockets(j.controller.Now) {
		return e.Kernel.showsServing(j.controller.Now)
	}
	return last.RefusalsContradicted && last.Incarnation == e.Incarnation
}

// block says how the network keeps the agents from probing a pod that runs.
type block struct {
	// since is when the block began, or zero if there is none.
	since time.Time
	// isForMetrics is true if the block applies only to the port of the metrics. isRejected is true if the network
	// refuses the agents' connections, and false if it drops their packets. Both mean nothing while since is zero.
	isForMetrics, isRejected bool
	// isPossible is false if something else explains why the agents can't connect.
	isPossible bool
}

// findBlock finds out from the votes whether the network blocks the agents. A hang also makes new connections fail, so
// findBlock reports no new block while the pod hangs. A block that was known before the hang continues.
func (j *podJudge) findBlock(v *Verdict, e *PodEvidence, last Verdict) block {
	now := j.controller.Now
	knowsSockets := e.Kernel.knowsSockets(now)
	isNodeUp := !e.NodeFailed && (e.NodeState == Alive || knowsSockets && e.NodeState != Dead)
	hangsBehindBlock := e.Kernel.showsHang(now) && last.IsProbeBlocked(now)
	hasOwnFault := knowsSockets && !e.Kernel.showsServing(now) || j.slowOrHungCount() > 0
	if e.Starting || e.Terminating || !isNodeUp || hasOwnFault && !hangsBehindBlock {
		return block{}
	}
	dropped, rejected := len(j.unreachable), 0
	if !knowsSockets { // a full accept queue also drops new connections, and only the kernel can rule that out
		dropped -= j.onlyNewConnectionsFailCount
	}
	if (v.RefusalsContradicted || hangsBehindBlock) && !e.ProbesOtherPort {
		rejected = j.rejectedCount
	}
	b := block{isPossible: true, isRejected: rejected > 0, isForMetrics: !j.isQuorumOrAllRemote(e, dropped+rejected)}
	if !b.isForMetrics || j.isQuorumOrAllRemote(e, j.metricsUnreachableCount) {
		b.since = timing.Earliest(last.BlockedSince, now)
	}
	return b
}

// blockedAloneSince returns the new Verdict.BlockedAloneSince. It is zero while the peers are blocked too.
//
// This time is kept apart from BlockedSince for the case that a NetworkPolicy is removed. The pods then become
// reachable one after the other, and for a moment only the last pod is blocked. Counted from BlockedSince, that pod
// would seem to have been cut off for long, and would become Dead at once.
func (j *podJudge) blockedAloneSince(b block, last Verdict) time.Time {
	if b.since.IsZero() || j.service.ExcusesLostProbes(&j.pod) {
		return time.Time{}
	}
	return timing.Earliest(last.BlockedAloneSince, j.controller.Now)
}

// dropBlockedProbes discards all votes if the agents have been blocked for BlockedAfter, and can't reach the pod's
// peers either. The kernel then decides alone, as with probe.kernel. If the agents reach the peers, the votes stay,
// because the pod has a fault of its own.
func (j *podJudge) dropBlockedProbes(b block) {
	if b.since.IsZero() || b.isForMetrics || !j.isDueElseRecheck(b.since.Add(BlockedAfter)) || !j.service.ExcusesLostProbes(&j.pod) {
		return
	}
	j.voteTally, j.pod.Probes = voteTally{}, policy.Probes{AreOff: true}
}

// explainBlock sets v.BlockedSince, and adds to the message whether a NetworkPolicy is, or may be, the reason
// why observers can't connect.
func (j *podJudge) explainBlock(v *Verdict, e *PodEvidence, b block) {
	now := j.controller.Now
	v.BlockedSince = b.since
	switch {
	case !b.isPossible:
	case !b.since.IsZero():
		if j.isDueElseRecheck(b.since.Add(BlockedAfter)) && v.IsProbeBlocked(now) && (v.State != Alive || j.pod.Probes.AreOff) {
			v.Message += ". " + describeBlock(e.Kernel.knowsSockets(now), b.isRejected)
		}
	case v.State == Alive:
	case j.isQuorumOrAllRemote(e, len(j.unreachable)):
		v.Message += ". Either its accept queue is full, or a NetworkPolicy blocks the agents. " + severerCanTell
	case !j.isQuorumOrAllRemote(e, j.rejectedCount):
	case v.RefusalsContradicted:
		v.Message += ". It listens on servers.port. Either nothing listens on the port of the probe, or a NetworkPolicy rejects the agents"
	default:
		v.Message += ". Either nothing listens, or a NetworkPolicy rejects the agents. " + severerCanTell
	}
}

const severerCanTell = "Only a severer on its node can tell which"

// isQuorumOrAllRemote reports whether count is a majority of the observers, or at least the number of observers on
// other nodes. The latter is enough because a NetworkPolicy can let the agent on the pod's own node through.
func (j *podJudge) isQuorumOrAllRemote(e *PodEvidence, count int) bool {
	remote := 0
	for _, o := range e.AssignedObservers {
		if !e.isLocalAgent(o) {
			remote++
		}
	}
	return count > 0 && (count >= j.quorum() || count >= remote)
}

func describeBlock(knowsSockets, rejected bool) string {
	switch {
	case rejected:
		return "It listens on servers.port, so a NetworkPolicy probably rejects the agents, unless it listens on localhost only"
	case knowsSockets:
		return "It listens on servers.port, so a NetworkPolicy probably blocks the agents"
	}
	return "Its node is alive, so a NetworkPolicy probably blocks the agents"
}

// countConnectFailure notes in which way an observer fails to connect, if it does.
func (v *voteTally) countConnectFailure(o *Observation) {
	switch o.connectFailure() {
	case wire.ConnectRejected:
		v.rejectedCount++
	case wire.OnlyNewConnectionsFail:
		v.onlyNewConnectionsFailCount++
	case wire.MetricsUnreachable:
		v.metricsUnreachableCount++
	}
}
