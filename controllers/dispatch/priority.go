package dispatch

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
)

// A laneID names a group of effects that share a limit. An effect never waits for a place in another lane.
type laneID int

const (
	// routingLane changes which pods get clients.
	routingLane laneID = iota
	// movesLane has the writes and checks for which the clients of a single pod or node wait.
	movesLane
	// bulkLane has all other writes to the API server. It yields to routingLane, and slows down after a 429.
	bulkLane
	// checkpointLane writes to etcd what the next leader must know. Agents report through the same etcd.
	checkpointLane
	// directLane has no limit. Its effects use only etcd, and are few or follow from those of other lanes.
	directLane
	laneCount
)

// The ranks in movesLane. Lower ranks begin first.
const (
	rankMove = iota
	rankMoveFromFailedNode
	// rankReturn follows the moves, because a zone that returns ends thousands of Failovers.
	rankReturn
	rankRebalance
)

// The ranks in bulkLane.
const (
	// rankNodesStatus is first, because failed nodes explain why all else changes.
	rankNodesStatus = iota
	// rankSweepBatch has the writes for which the orders of all failed nodes wait.
	rankSweepBatch
	// rankSweepOrder precedes rankNodeFailover, so that each Failover gets its order before more are created.
	rankSweepOrder
	rankNodeFailover
	rankNodeChange
	rankPresenceStatus
	rankSweepRenewal
	// rankFailoverStatus precedes rankFailover, because a recovered pod waits for the end of its Failover.
	rankFailoverStatus
	rankFailover
	rankCleanup
)

// The core doesn't stop a status write when the status changes again. So a status that has waited this long is given
// back, and the core requests the current one.
const (
	maxOrderWait          = v1alpha1.SeverOrderGood / 2
	maxPresenceStatusWait = 10 * time.Second
	maxFailoverStatusWait = 30 * time.Second
)

// priority says where an effect waits, and for how long.
type priority struct {
	lane laneID
	rank int
	// size orders the effects of one rank, the largest first.
	size int32
	// maxWait is zero if the effect waits until the core stops it.
	maxWait time.Duration
}

// priorityOf returns the priority of one of a decision's effects.
func priorityOf(d core.Decision, e effect.Effect) priority {
	switch e := e.(type) {
	case effect.SetOutOfService, effect.SetAcceptingLabel, effect.SetReadinessGate:
		return priority{lane: routingLane}
	case effect.CheckPermission, effect.ReadWorkloadSelector, effect.TestAdmission, effect.EvictPod:
		return priority{lane: movesLane, rank: rankMove}
	case effect.CreateFailover:
		return creationPriority(d, e.Failover)
	case effect.WriteFailoverStatus:
		return statusPriority(d, e)
	case effect.WritePresenceStatus:
		if e.Status.Subject == v1alpha1.SubjectNodes {
			return priority{lane: bulkLane, rank: rankNodesStatus, maxWait: maxPresenceStatusWait}
		}
		return priority{lane: bulkLane, rank: rankPresenceStatus, size: e.Status.Counts.Members, maxWait: maxPresenceStatusWait}
	case effect.UpdateTaint, effect.SetNodeCondition:
		return priority{lane: bulkLane, rank: rankNodeChange}
	case effect.DeleteFailover, effect.TestEviction:
		return priority{lane: bulkLane, rank: rankCleanup}
	case effect.PutCheckpoint:
		if e.FallbackAssignment != nil { // a pod lacks observers until this is written
			return priority{lane: directLane}
		}
		return priority{lane: checkpointLane}
	case effect.DeleteCheckpoint:
		return priority{lane: checkpointLane}
	}
	return priority{lane: directLane}
}

func creationPriority(d core.Decision, fo *v1alpha1.Failover) priority {
	r := d.JudgeResult
	switch {
	case fo.Spec.Mode == v1alpha1.ModeAdvise:
		return priority{lane: bulkLane, rank: rankFailover}
	case fo.OfNode() && fo.Spec.Server != r.LoneFailedNode:
		return priority{lane: bulkLane, rank: rankNodeFailover}
	case fo.Trims():
		return priority{lane: movesLane, rank: rankRebalance}
	case fo.OfNode() || fo.Spec.Reason == v1alpha1.FailoverDrain || !isOnOneOfSeveralFailedNodes(r, fo):
		return priority{lane: movesLane, rank: rankMove}
	case leavesWithItsNode(d, fo):
		return priority{lane: bulkLane, rank: rankFailover}
	}
	return priority{lane: movesLane, rank: rankMoveFromFailedNode}
}

// statusPriority gives a status without an order the same priority as one with it. Only one write of a Failover runs at
// a time, so the order would wait for it.
func statusPriority(d core.Decision, e effect.WriteFailoverStatus) priority {
	fo := e.Failover
	r, p := d.JudgeResult, creationPriority(d, fo)
	if p.lane == movesLane && letsDeadPodReturn(r, fo) {
		return priority{lane: movesLane, rank: rankReturn, maxWait: maxFailoverStatusWait}
	}
	switch {
	case e.ReplacesStaleOrder && !mustBeFresh(fo):
		return priority{lane: bulkLane, rank: rankSweepBatch, maxWait: maxFailoverStatusWait}
	case p.lane == bulkLane && (e.ReplacesStaleOrder || renewsBatch(fo)):
		p.rank = rankSweepBatch
	case p.lane == bulkLane && p.rank == rankFailover, failover.IsFinished(fo) && (fo.OfNode() || fo.Spec.Reason == v1alpha1.FailoverDead):
		return priority{lane: bulkLane, rank: rankFailoverStatus, maxWait: maxFailoverStatusWait}
	case p.lane == bulkLane && !mustBeFresh(fo):
		// Thousands of these can wait, and giving them back would cost more than writing them. The core stops the write
		// of a batched order that it withdraws.
		return priority{lane: bulkLane, rank: rankSweepOrder, maxWait: maxFailoverStatusWait}
	case p.lane == bulkLane && renewsSweep(r, fo):
		p.rank = rankSweepRenewal
	case p.lane == bulkLane:
		p.rank = rankSweepOrder
	}
	p.maxWait = maxOrderWait
	return p
}

// letsDeadPodReturn reports whether a status ends the Failover of a dead pod that may soon work again. The pod stays out
// of service until that status is written.
func letsDeadPodReturn(r *assess.Result, fo *v1alpha1.Failover) bool {
	_, exists := r.Pod(fo.Namespace + "/" + fo.Spec.Server)
	return exists && failover.IsFinished(fo) && fo.Spec.Reason == v1alpha1.FailoverDead && !isOnOneOfSeveralFailedNodes(r, fo)
}

func isOnOneOfSeveralFailedNodes(r *assess.Result, fo *v1alpha1.Failover) bool {
	pod, _ := r.Pod(fo.Namespace + "/" + fo.Spec.Server)
	return r.OutagesByNode[pod.Node].Cause != "" && pod.Node != r.LoneFailedNode
}

// leavesWithItsNode reports whether package nodes takes a pod out of service, without the pod's own Failover.
func leavesWithItsNode(d core.Decision, fo *v1alpha1.Failover) bool {
	r := d.JudgeResult
	if pod, _ := r.Pod(fo.Namespace + "/" + fo.Spec.Server); !d.PodsLeavingWithNode[pod.UID] {
		return false
	}
	group := r.Group(fo.Namespace, fo.Spec.Presence)
	return group != nil && r.IsServicePod(fo.Namespace+"/"+fo.Spec.Server) && group.Diversion.DivertMode == v1alpha1.DivertEndpointSlice
}

// renewsBatch reports whether a status renews all batched orders.
func renewsBatch(fo *v1alpha1.Failover) bool {
	return sweepRound(fo) != 0 && fo.Status.Node.Sweep.RenewsBatch != 0
}

// renewsSweep reports whether the severers already have an order of the round that a status names.
func renewsSweep(r *assess.Result, fo *v1alpha1.Failover) bool {
	i, found := slices.BinarySearchFunc(r.NodeFailovers, fo, failover.CompareByName)
	return found && sweepRound(fo) != 0 && sweepRound(r.NodeFailovers[i]) == sweepRound(fo)
}

// mustBeFresh reports whether a status has an order that may wait only for maxOrderWait.
func mustBeFresh(fo *v1alpha1.Failover) bool {
	return sweepRound(fo) != 0 && !fo.Status.Node.Sweep.Batched || renewsBatch(fo)
}

// sweepRound returns 0 if a Failover has no order.
func sweepRound(fo *v1alpha1.Failover) int32 {
	if fo.Status.Node == nil || fo.Status.Node.Sweep == nil {
		return 0
	}
	return fo.Status.Node.Sweep.Round
}
