package failover

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// minTimeWithoutSurplus is how long all pods must have stayed within their share of the connections before a
	// rebalancing Failover ends. Disconnected clients take a moment to reconnect, and may return to the same
	// pod.
	minTimeWithoutSurplus = 5 * time.Second
	// minTimeWithoutSurplusFewConns replaces minTimeWithoutSurplus if the pod has at most wire.MaxFewConnections. It
	// is longer, because a severer must inspect a new connection twice to see that it carries requests all the time.
	// Both inspections must happen before the Failover ends, because severers inspect connections frequently only while
	// a Failover runs.
	minTimeWithoutSurplusFewConns = 8 * time.Second
	// These constants detect clients that keep reconnecting to the same pod during a rebalance. The check
	// runs after affinityCheckDelay, so that clients have time to reconnect and be counted. It compares the
	// connections that the other pods have gained with the number that random load balancing would give
	// them. The ratio must be at least minReconnectedElsewhereRatio. The check is skipped if that expected
	// number is below minExpectedReconnects.
	affinityCheckDelay, minReconnectedElsewhereRatio, minExpectedReconnects = 10 * time.Second, 0.25, 20
)

// RebalanceProgress is the combined progress of all Failovers that rebalance the connections of one Presence.
//
// These Failovers must be coordinated, because a disconnected client can reconnect to any pod. Each
// severer first selects which existing connections it may close, and no severer closes a connection until all
// have made their selection. This prevents a client from being disconnected twice.
type RebalanceProgress struct {
	// AllSeverersReady is true once every severer has selected the connections that it may close.
	AllSeverersReady bool
	// HasSurplusConnections is true if some pod may still have more than its share of the connections.
	HasSurplusConnections bool
	// ClosedConnections is how many connections all severers together have closed.
	ClosedConnections int
	// AwaitsSample is true while a severer has closed a sample of sessions that hasn't been judged. MovesSessions is true
	// once the sessions move in full.
	AwaitsSample, MovesSessions bool
	// ClientsReturnToSamePod is true if disconnected clients reconnect to the pod that they came from,
	// so rebalancing has no effect.
	ClientsReturnToSamePod bool
}

// RebalanceProgressOf sums up the progress of the Failovers that rebalance the connections of a Presence.
// creating is true if more such Failovers are being created. connections is the number of connections of each
// pod in service, by pod name.
func RebalanceProgressOf(now time.Time, all []*v1alpha1.Failover, creating bool, connections map[string]int) RebalanceProgress {
	s := RebalanceProgress{AllSeverersReady: !creating}
	var sample *v1alpha1.Failover // any of the Failovers will do, because all have the same targets
	firstClosedAt := now
	for _, fo := range all {
		if !fo.Trims() || IsFinished(fo) {
			continue
		}
		sample = fo
		c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering)
		s.HasSurplusConnections = s.HasSurplusConnections || c == nil || c.Reason != v1alpha1.ReasonNoSurplus
		d := fo.Status.Severed
		if d == nil || d.Port == 0 {
			s.AllSeverersReady = false
			continue
		}
		s.ClosedConnections += int(d.Connections)
		if order := orderedSessions(fo); d.Sessions > 0 {
			isFullOrder := order.PerSecond > 0 && order.SampleSize == 0
			s.AwaitsSample = s.AwaitsSample || order.SampleSize > 0
			s.MovesSessions = s.MovesSessions || isFullOrder || d.Sessions > policy.MaxSamples*policy.SessionSampleSize(fo.Spec.Clients)
		}
		if d.FirstAt != nil && d.FirstAt.Time.Before(firstClosedAt) {
			firstClosedAt = d.FirstAt.Time
		}
	}
	if sample != nil && now.Sub(firstClosedAt) >= affinityCheckDelay {
		expected := float64(s.ClosedConnections*len(sample.Spec.Targets)) / float64(max(1, len(connections)))
		s.ClientsReturnToSamePod = expected >= minExpectedReconnects && float64(gainedConnections(sample, connections)) < minReconnectedElsewhereRatio*expected
	}
	return s
}

// gainedConnections returns how many connections the target pods of a rebalancing Failover have gained since it
// started. A target's weight is how many connections it lacked to reach spec.keep, so its initial count is
// spec.keep minus its weight.
func gainedConnections(fo *v1alpha1.Failover, connections map[string]int) (n int) {
	for _, t := range fo.Spec.Targets {
		n += connections[t.Server] - int(*fo.Spec.Keep-t.Weight)
	}
	return n
}

// trackSurplusConnections reconciles a Failover that rebalances connections. It ends the Failover when no
// pod has more than its share, or when no more connections can be closed.
func (s Step) trackSurplusConnections(fo *v1alpha1.Failover, in StepInput) Step {
	closed, left := s.countSurplusMoves(fo, in)
	if in.SurplusConnections.ClosedConnections > s.Progress.DisconnectedClients || s.Progress.LastDisconnectAt.IsZero() || in.SurplusConnections.AwaitsSample {
		s.Progress.DisconnectedClients, s.Progress.LastDisconnectAt = in.SurplusConnections.ClosedConnections, in.Now
	}
	// The severers close nothing until all are ready, so a slow API server must not use up the time of a relief.
	if IsRelief(fo) && !in.SurplusConnections.AllSeverersReady && in.Now.Sub(s.Progress.StartedAt) < maxDrainGap {
		s.Progress.LastDisconnectAt = in.Now
	}
	// In a rebalance, LastClientMovedAt is the last time at which some pod may still have had a surplus.
	if in.SurplusConnections.HasSurplusConnections || !in.SurplusConnections.AllSeverersReady {
		s.Progress.LastClientMovedAt = in.Now
	}
	quietTime := minTimeWithoutSurplus
	if fo.Spec.Clients <= wire.MaxFewConnections {
		quietTime = minTimeWithoutSurplusFewConns
	}
	deadline := s.Progress.LastDisconnectAt.Add(MinMoveTimeout)
	switch holdReason := s.Progress.Pace.HoldReason; {
	case IsRelief(fo) && s.isSurplusDrained(in):
		return s.endSurplusMove(fo, in, closed, left)
	case IsRelief(fo):
	case in.SurplusConnections.AllSeverersReady && !in.SurplusConnections.HasSurplusConnections && in.Now.Sub(s.Progress.LastClientMovedAt) >= quietTime:
		return s.finish(fo, in, v1alpha1.ReasonMoved, fmt.Sprintf("The severer closed %s, and the server has %d left.%s", countConnections(closed), left, s.describeLosslessMoves(in)))
	case in.SurplusConnections.ClientsReturnToSamePod:
		return s.finish(fo, in, v1alpha1.ReasonCancelled, fmt.Sprintf(
			"The severer closed %s, but the clients reconnected to the same servers. %s", countConnections(closed), problem.UsualFix(v1alpha1.ReasonClientsReturn)))
	case in.Now.Before(deadline):
	case !in.SurplusConnections.AllSeverersReady:
		return s.finish(fo, in, v1alpha1.ReasonNotCounted, fmt.Sprintf(
			"No connections were closed, because a severer hasn't reported within %v. The condition Severing of the Failovers says why. If it is missing, check the severers.", MinMoveTimeout))
	case holdReason != "":
		return s.finish(fo, in, v1alpha1.ReasonCancelled, fmt.Sprintf("Paused for %v: %s. The severer had closed %s.", MinMoveTimeout, holdReason, countConnections(closed)))
	default:
		return s.finish(fo, in, v1alpha1.ReasonTimedOut, fmt.Sprintf(
			"The severer closed %s, and the server has %d left. No severer has closed any in the last %v. %s", countConnections(closed), left, MinMoveTimeout, in.whyNoneMove()))
	}
	s.RequeueAfter = min(failoverRecheckInterval, deadline.Sub(in.Now))
	return s.adjustMoveRate(fo, in).orderClosingSurplusConns(fo, in)
}

// countSurplusMoves sets the counts in the status. It returns how many connections the severer has closed, and how many
// the pod has left. A client that has reconnected to the same pod hasn't moved.
func (s *Step) countSurplusMoves(fo *v1alpha1.Failover, in StepInput) (closed, left int) {
	closed, left = in.severedConnections(), int(fo.Spec.Clients)
	if d := in.SevererReport; d != nil && d.Port != 0 {
		left = int(d.Remaining)
	}
	keep := int(*fo.Spec.Keep)
	if moved := min(closed, int(fo.Spec.Clients)-left); moved > int(s.Status.Moved) {
		if s.Status.Moved == 0 {
			s.Status.FirstMovedAt = new(cluster.APIMicroTime(in.Now))
		}
		s.Status.Moved, s.Status.MovedBy.Severed = int32(moved), int32(moved)
	}
	s.Status.Pending = int32(max(0, min(left-keep, int(*fo.Spec.Count)-closed)))
	return closed, left
}

// whyNoneMove returns the severer's explanation for the last message of a Failover. A reference to the condition
// Severing wouldn't do, because the severer replaces that condition when the Failover ends.
func (in StepInput) whyNoneMove() string {
	if d := in.SevererReport; d != nil && d.HandoverProblem != "" {
		return "Drains fail: " + d.HandoverProblem + "."
	}
	return cmp.Or(in.Sever.SevererMessage, "Check that the severer on the server's node runs.")
}

// orderClosingSurplusConns orders the severer to close the connections that a pod has above its share. The
// ordered rate is zero while the Failover is held, and until every severer has selected which connections
// it may close.
func (s Step) orderClosingSurplusConns(fo *v1alpha1.Failover, in StepInput) Step {
	if in.Sever.Node == "" || in.Sever.PodUID == "" || !in.hasDirectiveOf(fo) {
		s.Status.Sever = nil
		return s
	}
	rate := 0.0
	if s.Progress.Pace.HoldReason == "" && in.SurplusConnections.AllSeverersReady {
		rate = max(1, min(s.Progress.Pace.Rate, in.ClientsPerSecond))
	}
	order := v1alpha1.SeverOrder{ClientsPerSecond: int32(math.Floor(rate))}
	switch {
	case IsRelief(fo): // without ClientsPerSecond, the severer resets only sessions
		drain := v1alpha1.DrainOrder{ConnectionsPerSecond: order.ClientsPerSecond, ToAnyPod: true}
		order = v1alpha1.SeverOrder{Drain: drain, Sessions: in.sessionOrder(fo, order.ClientsPerSecond)}
	case in.Sever.DrainsConnections:
		order.Drain = v1alpha1.DrainOrder{ConnectionsPerSecond: max(1, order.ClientsPerSecond), ToAnyPod: true}
	}
	return s.setSeverOrder(in, order)
}
