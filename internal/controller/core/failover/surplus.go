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
	// evenFor is how long all servers must be without a surplus before a Failover that closes surplus
	// connections ends. Clients that were disconnected take a moment to reconnect, and may come back to
	// the same server.
	evenFor = 5 * time.Second
	// After vainAfter, the controller checks whether clients reconnect to other servers. Before that,
	// clients need time to reconnect, and severers to count them. The other servers must have gained at
	// least vainShare of the connections that a random choice would give them. The check is skipped if a
	// random choice would give them fewer than vainLeast.
	vainAfter, vainShare, vainLeast = 10 * time.Second, 0.25, 20
)

// Surplus is the progress of all Failovers that close surplus connections of one Presence.
//
// These Failovers depend on each other, because each sends clients to all servers. First, each severer
// chooses which of the present connections it may close. No severer closes a connection until all have
// chosen. So none closes the new connection of a client that another severer has disconnected.
type Surplus struct {
	// Chosen tells that the severers have chosen.
	Chosen bool
	// Over tells that a server may still have surplus connections.
	Over bool
	// Closed is how many connections the severers have closed.
	Closed int
	// Vain tells that the clients reconnect to the same servers.
	Vain bool
}

// SurplusOf combines the Failovers of a Presence that close surplus connections. creating tells that more
// such Failovers are being created. connections has the number of connections of each server in service,
// by pod.
func SurplusOf(now time.Time, all []*v1alpha1.Failover, creating bool, connections map[string]int) Surplus {
	s := Surplus{Chosen: !creating}
	var one *v1alpha1.Failover // any: all have the same targets
	began := now
	for _, fo := range all {
		if !fo.Trims() || Finished(fo) {
			continue
		}
		one = fo
		c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionSevering)
		s.Over = s.Over || c == nil || c.Reason != v1alpha1.ReasonNoSurplus
		d := fo.Status.Severed
		if d == nil || d.Port == 0 {
			s.Chosen = false
			continue
		}
		s.Closed += int(d.Connections)
		if d.FirstAt != nil && d.FirstAt.Time.Before(began) {
			began = d.FirstAt.Time
		}
	}
	if one != nil && now.Sub(began) >= vainAfter {
		expected := float64(s.Closed*len(one.Spec.Targets)) / float64(max(1, len(connections)))
		s.Vain = expected >= vainLeast && float64(gained(one, connections)) < vainShare*expected
	}
	return s
}

// gained is how many more connections the targets of a Failover have than at the beginning. At the
// beginning, a target had spec.keep minus its weight.
func gained(fo *v1alpha1.Failover, connections map[string]int) (n int) {
	for _, t := range fo.Spec.Targets {
		n += connections[t.Server] - int(*fo.Spec.Keep-t.Weight)
	}
	return n
}

// trim closes surplus connections until no server has any, or nothing more can be closed.
func (s Step) trim(fo *v1alpha1.Failover, f Facts) Step {
	closed, left := f.closed(), int(fo.Spec.Clients)
	if d := f.Severed; d != nil && d.Port != 0 {
		left = int(d.Remaining)
	}
	keep := int(*fo.Spec.Keep)
	if moved := min(closed, int(fo.Spec.Clients)-left); moved > int(s.Status.Moved) {
		if s.Status.Moved == 0 {
			s.Status.FirstMovedAt = new(cluster.APIMicroTime(f.Now))
		}
		s.Status.Moved, s.Status.MovedBy.Severed = int32(moved), int32(moved)
	}
	s.Status.Pending = int32(max(0, left-keep))
	if f.Surplus.Closed > s.Memory.Told || s.Memory.Acted.IsZero() {
		s.Memory.Told, s.Memory.Acted = f.Surplus.Closed, f.Now
	}
	if f.Surplus.Over || !f.Surplus.Chosen {
		s.Memory.Grown = f.Now
	}
	deadline := s.Memory.Acted.Add(MinDeadline)
	switch held := s.Memory.Pace.PauseReason; {
	case f.Surplus.Chosen && !f.Surplus.Over && f.Now.Sub(s.Memory.Grown) >= evenFor:
		return s.end(fo, f, v1alpha1.ReasonMoved, fmt.Sprintf("The severer closed %d connections, and the server has %d left.", closed, left))
	case f.Surplus.Vain:
		return s.end(fo, f, v1alpha1.ReasonCancelled, fmt.Sprintf(
			"The severer closed %d connections, but the clients reconnected to the same servers. Look for affinity in a proxy or in the clients.", closed))
	case f.Now.Before(deadline):
	case !f.Surplus.Chosen:
		return s.end(fo, f, v1alpha1.ReasonNotCounted, fmt.Sprintf(
			"No connections were closed, because a severer hasn't reported within %v. The condition Severing of the Failovers says why. If it is missing, check the severers.", MinDeadline))
	case held != "":
		return s.end(fo, f, v1alpha1.ReasonCancelled, fmt.Sprintf("Paused for %v: %s. The severer had closed %d connections.", MinDeadline, held, closed))
	default:
		return s.end(fo, f, v1alpha1.ReasonTimedOut, fmt.Sprintf("The severer closed %d connections, and the server has %d left. No severer has closed any in the last %v. The condition Severing says why.", closed, left, MinDeadline))
	}
	s.After = min(lookAgain, deadline.Sub(f.Now))
	return s.pace(fo, f).closeSurplus(fo, f)
}

// closeSurplus asks the severer to close surplus connections. Until all severers have chosen, and during a
// pause, it asks for none.
func (s Step) closeSurplus(fo *v1alpha1.Failover, f Facts) Step {
	if f.Sever.Node == "" || f.Sever.PodUID == "" || !f.directs(fo) {
		s.Status.Sever = nil
		return s
	}
	rate := 0.0
	if s.Memory.Pace.PauseReason == "" && f.Surplus.Chosen {
		rate = max(1, min(s.Memory.Pace.Rate, f.Rate))
	}
	return s.order(f, v1alpha1.SeverOrder{ClientsPerSecond: int32(math.Floor(rate))})
}
