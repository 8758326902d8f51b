package failover

import (
	"fmt"
	"math"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
)

const (
	// minTimeWithoutSurplus is how long all servers must be without a surplus before a Failover that closes surplus
	// connections ends. Clients that were disconnected take a moment to reconnect, and may come back to
	// the same server.
	minTimeWithoutSurplus = 5 * time.Second
	// After affinityCheckDelay, the controller checks whether clients reconnect to other servers. Before that,
	// clients need time to reconnect, and severers to count them. The other servers must have gained at least
	// minReconnectedElsewhereRatio of the connections that a random choice would give them. The check is skipped if a random
	// choice would give them fewer than minExpectedReconnects.
	affinityCheckDelay, minReconnectedElsewhereRatio, minExpectedReconnects = 10 * time.Second, 0.25, 20
)

// RebalanceProgress is the progress of all Failovers that close surplus connections of one Presence.
//
// These Failovers depend on each other, because each sends clients to all servers. First, each severer
// selects which of the present connections it may close. No severer closes a connection until all have
// selected theirs. So none closes the new connection of a client that another severer has disconnected.
type RebalanceProgress struct {
	// AllSeverersReady is true once every severer has selected the connections that it may close.
	AllSeverersReady bool
	// HasSurplusConnections is true if a server may still have surplus connections.
	HasSurplusConnections bool
	// ClosedConnections is how many connections all severers together have closed.
	ClosedConnections int
	// ClientsReturnToSameServer is true if the clients reconnect to the same servers.
	ClientsReturnToSameServer bool
}

// RebalanceProgressOf combines the Failovers of a Presence that close surplus connections. creating is true if more
// such Failovers are being created. connections has the number of connections of each server in service,
// by pod.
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
		if d.FirstAt != nil && d.FirstAt.Time.Before(firstClosedAt) {
			firstClosedAt = d.FirstAt.Time
		}
	}
	if sample != nil && now.Sub(firstClosedAt) >= affinityCheckDelay {
		expected := float64(s.ClosedConnections*len(sample.Spec.Targets)) / float64(max(1, len(connections)))
		s.ClientsReturnToSameServer = expected >= minExpectedReconnects && float64(gainedConnections(sample, connections)) < minReconnectedElsewhereRatio*expected
	}
	return s
}

// gainedConnections is how many more connections the targets of a Failover have than at the beginning. At the
// beginning, a target had spec.keep minus its weight.
func gainedConnections(fo *v1alpha1.Failover, connections map[string]int) (n int) {
	for _, t := range fo.Spec.Targets {
		n += connections[t.Server] - int(*fo.Spec.Keep-t.Weight)
	}
	return n
}

// trackSurplusConnections closes surplus connections until no server has any, or nothing more can be closed.
func (s Step) trackSurplusConnections(fo *v1alpha1.Failover, in StepInput) Step {
	closed, left := in.severedConnections(), int(fo.Spec.Clients)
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
	s.Status.Pending = int32(max(0, left-keep))
	if in.SurplusConnections.ClosedConnections > s.Progress.DisconnectedClients || s.Progress.LastDisconnectAt.IsZero() {
		s.Progress.DisconnectedClients, s.Progress.LastDisconnectAt = in.SurplusConnections.ClosedConnections, in.Now
	}
	if in.SurplusConnections.HasSurplusConnections || !in.SurplusConnections.AllSeverersReady {
		s.Progress.LastClientMovedAt = in.Now
	}
	deadline := s.Progress.LastDisconnectAt.Add(MinMoveTimeout)
	switch pauseReason := s.Progress.Pace.PauseReason; {
	case in.SurplusConnections.AllSeverersReady && !in.SurplusConnections.HasSurplusConnections && in.Now.Sub(s.Progress.LastClientMovedAt) >= minTimeWithoutSurplus:
		return s.finish(fo, in, v1alpha1.ReasonMoved, fmt.Sprintf("The severer closed %d connections, and the server has %d left.", closed, left))
	case in.SurplusConnections.ClientsReturnToSameServer:
		return s.finish(fo, in, v1alpha1.ReasonCancelled, fmt.Sprintf(
			"The severer closed %d connections, but the clients reconnected to the same servers. Look for affinity in a proxy or in the clients.", closed))
	case in.Now.Before(deadline):
	case !in.SurplusConnections.AllSeverersReady:
		return s.finish(fo, in, v1alpha1.ReasonNotCounted, fmt.Sprintf(
			"No connections were closed, because a severer hasn't reported within %v. The condition Severing of the Failovers says why. If it is missing, check the severers.", MinMoveTimeout))
	case pauseReason != "":
		return s.finish(fo, in, v1alpha1.ReasonCancelled, fmt.Sprintf("Paused for %v: %s. The severer had closed %d connections.", MinMoveTimeout, pauseReason, closed))
	default:
		return s.finish(fo, in, v1alpha1.ReasonTimedOut, fmt.Sprintf("The severer closed %d connections, and the server has %d left. No severer has closed any in the last %v. The condition Severing says why.", closed, left, MinMoveTimeout))
	}
	s.RequeueAfter = min(failoverRecheckInterval, deadline.Sub(in.Now))
	return s.adjustMoveRate(fo, in).orderClosingSurplusConns(fo, in)
}

// orderClosingSurplusConns orders the severer to close surplus connections. The rate is zero until all severers have
// selected their connections, and during a pause.
func (s Step) orderClosingSurplusConns(fo *v1alpha1.Failover, in StepInput) Step {
	if in.Sever.Node == "" || in.Sever.PodUID == "" || !in.hasDirectiveOf(fo) {
		s.Status.Sever = nil
		return s
	}
	rate := 0.0
	if s.Progress.Pace.PauseReason == "" && in.SurplusConnections.AllSeverersReady {
		rate = max(1, min(s.Progress.Pace.Rate, in.ClientsPerSecond))
	}
	return s.setSeverOrder(in, v1alpha1.SeverOrder{ClientsPerSecond: int32(math.Floor(rate))})
}
