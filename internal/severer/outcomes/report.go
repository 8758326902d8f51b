package outcomes

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// While many requests fail, a report follows every quickInterval at first. Once the share of failures has stayed
	// the same for slowInterval, the controller has had time to decide. A report then follows only every slowInterval.
	quickInterval, slowInterval = 2 * time.Second, 30 * time.Second
	// The share of failures has changed if it is about three standard deviations from the reported share.
	// policy.Tally.Contrast returns the square of that distance.
	minChangeContrast = 9
	// The number of requests has changed if it has at least doubled or halved, and differs by at least minVolumeChange.
	minVolumeChange = 8
	// The typical wait has changed if it differs by waitChangeFactor, and if the shares of late answers have
	// minWaitContrast. That is higher than minChangeContrast, because the waits in a queue depend on each other.
	waitChangeFactor, minWaitContrast = 1.5, 16
	// The number of answers has drifted if it differs by 1/driftDivisor, and by driftStdDevs standard deviations. The
	// controller needs that precision only to find a surplus, so a drift usually waits for driftInterval.
	driftDivisor, driftStdDevs, driftInterval = 6, 3, 5 * time.Minute
)

// Report decides when to report new counts for a server. It keeps the old counts until the new ones differ enough,
// because each report is a write to etcd.
type Report struct {
	counts     wire.RequestCounts
	reportedAt time.Time
	// changedAt is when the share of failures last changed. The others date the typical wait and the number of requests.
	changedAt, waitsChangedAt, volumeChangedAt time.Time
	// AreClientsMoving asks for smaller changes too, because the controller checks whether the move helps.
	AreClientsMoving bool
}

// Update returns the counts to report.
func (r *Report) Update(now time.Time, c wire.RequestCounts) wire.RequestCounts {
	reported, current := tallyOf(r.counts), tallyOf(c)
	if haveWaitsChanged(r.counts.Times, c.Times) {
		r.waitsChangedAt = now
	}
	if hasVolumeChanged(reported.Ended, current.Ended) {
		r.volumeChangedAt = now
	}
	hasDrifted := hasVolumeDrifted(r.counts.Times.Count, c.Times.Count)
	interval := slowInterval
	switch {
	case current.HasManyFailures() != reported.HasManyFailures(), current.Contrast(reported) >= minChangeContrast:
		interval, r.changedAt = quickInterval, now
	case current.HasManyFailures() && now.Sub(r.changedAt) < slowInterval:
		interval = quickInterval
	case policy.IsFull(c) && !policy.IsFull(r.counts), r.needsNewTimes(now, c.Times), hasDrifted && r.AreClientsMoving:
		interval = quickInterval
	case hasVolumeChanged(reported.Ended, current.Ended), c.UsualWait > r.counts.UsualWait,
		hasDrifted && r.volumeChangedAt.Equal(r.reportedAt): // the last report came in the middle of a change
		interval = wire.RequestWindow
	// These cases keep slowInterval.
	case current.HasManyFailures(), policy.IsFull(r.counts) && !policy.IsFull(c), 2*c.UsualWait < r.counts.UsualWait:
	case hasDrifted:
		interval = driftInterval
	default:
		return r.counts
	}
	if now.Sub(r.reportedAt) >= interval {
		r.counts, r.reportedAt = c, now
	}
	return r.counts
}

func tallyOf(c wire.RequestCounts) policy.Tally {
	return policy.Tally{Ended: c.Ended, Failed: c.Failed()}
}

func hasVolumeChanged(a, b int) bool {
	return max(a, b) >= max(2*min(a, b), min(a, b)+minVolumeChange)
}

func hasVolumeDrifted(a, b int) bool {
	gap := max(a-b, b-a)
	return driftDivisor*gap > max(a, b) && gap*gap > driftStdDevs*driftStdDevs*(a+b)
}

// needsNewTimes reports whether the controller would misjudge the server by the reported answer times. A change takes a
// whole window to show in full.
func (r *Report) needsNewTimes(now time.Time, current wire.AnswerTimes) bool {
	reported := r.counts.Times
	isChanging := now.Sub(r.waitsChangedAt) < wire.RequestWindow && max(reported.Typical, current.Typical) >= policy.MinSlowWait
	return isChanging || reported.IsEasing && !current.IsEasing
}

// haveWaitsChanged reports whether the clients wait clearly longer or shorter than reported, or have all left.
func haveWaitsChanged(reported, current wire.AnswerTimes) bool {
	differ := func(a, b time.Duration) bool {
		return max(a, b) >= policy.MinSlowWait && float64(max(a, b)) >= waitChangeFactor*float64(min(a, b))
	}
	if !differ(reported.Typical, current.Typical) && !differ(reported.OthersTypical, current.OthersTypical) {
		return false
	}
	for limit := range wire.LateLimits {
		before, after := policy.LateTally(reported, limit), policy.LateTally(current, limit)
		// A tally with few answers has little contrast with any other.
		hasTurned := before.HasManyFailures() && after.Failed == 0 || after.HasManyFailures() && before.Failed == 0
		if hasTurned || before.Contrast(after) >= minWaitContrast {
			return true
		}
	}
	return false
}
