package policy

import (
	"slices"
	"time"
)

// A server that stalls may hang, or only pause, as in a garbage collection. The two look the same until the pause
// ends. So Rollcall waits for as long as the stalls of a Service usually last.
const (
	// DefaultPatience applies until a Service has recovered from a longer stall.
	DefaultPatience = 4 * time.Second
	// MaxPatience bounds what Rollcall learns. A longer stall was a hang, even if it has ended.
	MaxPatience = 30 * time.Second
	// unwatchedPatience applies to the pods of a silent node, if no Presence asks for more speed.
	unwatchedPatience = 10 * time.Second
	// PatienceTTL is how long Rollcall remembers a stall.
	PatienceTTL = 7 * 24 * time.Hour
	// MeasurementError is the margin for errors in the measured length of a stall.
	MeasurementError = 400 * time.Millisecond
	// stallCorrelationWindow is the longest time between the stalls of two pods that have a common cause.
	stallCorrelationWindow = time.Second
)

// Patience is what a Service has recovered from by itself. The zero value means that none of its pods has failed.
type Patience struct {
	Length time.Duration
	// LearnedAt is when a pod last recovered from a stall of nearly this length. RecoveredAt is for any length.
	LearnedAt, RecoveredAt time.Time
}

// Recovery describes an Overloaded pod that works again.
type Recovery struct {
	// Stall is zero if the pod was only slow.
	Stall                            time.Duration
	MayHaveRestarted, IsCausedByNode bool
}

// Learn returns the patience after a recovery. Only the Service's own stalls count, if they end by themselves. The
// next stall may be a quarter longer.
func (p Patience) Learn(now time.Time, r Recovery) Patience {
	if r.Stall > MaxPatience || r.MayHaveRestarted || r.IsCausedByNode {
		return p
	}
	learned := Patience{DefaultPatience, now.Truncate(time.Second), now}
	if r.Stall > DefaultPatience+MeasurementError {
		learned.Length = (r.Stall + r.Stall/4).Round(time.Second)
	}
	p.RecoveredAt = now
	return p.Merge(now, learned)
}

// Merge returns the longer of two patiences. It ignores one that is older than PatienceTTL.
func (p Patience) Merge(now time.Time, other Patience) (longest Patience) {
	for _, e := range [...]Patience{p, other} {
		e.Length, e.RecoveredAt = min(e.Length, MaxPatience), p.RecoveredAt
		isLonger := e.Length > longest.Length || e.Length == longest.Length && e.LearnedAt.After(longest.LearnedAt)
		if isLonger && now.Sub(e.LearnedAt) < PatienceTTL {
			longest = e
		}
	}
	return longest
}

// CloseAfter returns how long a pod may stall before its connections are closed. If its node is the cause, the
// earlier stalls of the Service predict little.
func (p Patience) CloseAfter(isCausedByNode bool) time.Duration {
	if isCausedByNode {
		return max(p.Length, 2*DefaultPatience)
	}
	return max(p.Length, DefaultPatience)
}

// OnSilentNode returns how long a node may be silent before the connections to a pod close. isAutomatic is true if
// the pod has a Presence in mode Automatic.
func (p Patience) OnSilentNode(isAutomatic, isNodeFrozen bool) time.Duration {
	if !isAutomatic {
		return unwatchedPatience
	}
	return p.CloseAfter(isNodeFrozen)
}

// IsCausedByNode reports whether a pod stalled together with a pod of another Presence on its node.
func IsCausedByNode(stalledSince time.Time, neighborsStalledSince []time.Time) bool {
	return !stalledSince.IsZero() && slices.ContainsFunc(neighborsStalledSince, func(at time.Time) bool {
		return at.Sub(stalledSince).Abs() <= stallCorrelationWindow
	})
}
