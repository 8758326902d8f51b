package outcomes

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// While many requests fail, a report follows every quickInterval at first. Once the share of failures has stayed
	// the same for slowInterval, the controller has had time to decide. A report then follows only every slowInterval.
	quickInterval, slowInterval = 2 * time.Second, 30 * time.Second
	// The share of failures has changed if it is about three standard deviations from the reported share.
	// policy.Tally.Contrast returns the square of that distance.
	minChangeContrast = 9
	// minClearContrast is four standard deviations.
	minClearContrast = 16
	// The number of requests has changed if it has at least doubled or halved, and differs by at least minVolumeChange.
	minVolumeChange = 8
	// The typical wait has changed if it differs by clearWaitFactor, and if the shares of late answers have
	// minWaitContrast. That is higher than minChangeContrast, because the waits in a queue depend on each other.
	// Few answers never reach it, so hugeWaitFactor needs no contrast.
	smallWaitFactor, clearWaitFactor, hugeWaitFactor, minWaitContrast = 1.2, 1.5, 8, 20
	// The number of answers has drifted if it differs by 1/driftDivisor, and by driftStdDevs standard deviations. The
	// controller needs that precision only to find a surplus, so a drift usually waits for driftInterval.
	driftDivisor, driftStdDevs, driftInterval = 6, 4, 5 * time.Minute
)

// Report decides when to report new counts for a pod. It keeps the old counts until the new ones differ enough,
// because each report is a write to etcd.
type Report struct {
	counts     wire.RequestCounts
	reportedAt time.Time
	// changedAt is when the share of failures last changed. The others date the typical wait and the number of requests.
	changedAt, waitsChangedAt, volumeChangedAt time.Time
	// AreClientsMoving asks for smaller changes too, because the controller checks whether the move helps. movedAt is
	// when it was last true.
	AreClientsMoving bool
	movedAt          time.Time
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
	if r.AreClientsMoving {
		r.movedAt = now
	}
	hasDrifted := r.hasVolumeDrifted(c.Times.Count)
	interval := slowInterval
	switch {
	case current.HasManyFailures() != reported.HasManyFailures(), current.Contrast(reported) >= minChangeContrast,
		hasHighShareChanged(rejectionsOf(r.counts), rejectionsOf(c)), hasHighShareChanged(othersOf(r.counts), othersOf(c)),
		c.FailsNearlyAll && hasVolumeChanged(reported.Ended, current.Ended):
		interval, r.changedAt = quickInterval, now
	case mayHaveFailed(c) && now.Sub(r.changedAt) < slowInterval,
		current.Ended == 0 && reported.Failed > 0 && now.Sub(r.changedAt) < slowInterval: // the last failures of a pod that has left
		interval = quickInterval
	case policy.IsFull(c) && !policy.IsFull(r.counts), r.needsNewTimes(now, c.Times), hasDrifted && r.AreClientsMoving,
		now.Sub(r.movedAt) < policy.MaxExperimentTime && haveLateAnswersChanged(r.counts.Times, c.Times):
		interval = quickInterval
	case hasVolumeChanged(reported.Ended, current.Ended), c.UsualWait > r.counts.UsualWait,
		c.Times.Count >= minVolumeChange && policy.IsFarQuicker(r.counts.Times.Typical, c.Times.Typical),
		hasDrifted && r.volumeChangedAt.Equal(r.reportedAt): // the last report came in the middle of a change
		interval = wire.RequestWindow
	// These cases keep slowInterval.
	case mayHaveFailed(c), mayHaveFailed(r.counts), policy.IsFull(r.counts) && !policy.IsFull(c), 2*c.UsualWait < r.counts.UsualWait:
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

// mayHaveFailed reports whether the counts would fail a pod if its peers did better.
func mayHaveFailed(c wire.RequestCounts) bool {
	return tallyOf(c).HasManyFailures() || c.Rejections.HitMostClients && rejectionsOf(c).HasManyFailures()
}

func rejectionsOf(c wire.RequestCounts) policy.Tally {
	return policy.Tally{Ended: c.Ended, Failed: c.Rejections.Count}
}

// othersOf leaves out the client with the most failures, which could hide a change for all others.
func othersOf(c wire.RequestCounts) policy.Tally {
	return policy.Tally{Ended: c.OthersEnded, Failed: c.OthersFailed}
}

// hasHighShareChanged ignores low shares and small changes, because most Services have some 4xx all the time.
func hasHighShareChanged(before, after policy.Tally) bool {
	return (before.HasManyFailures() || after.HasManyFailures()) && before.Contrast(after) >= minClearContrast
}

func hasVolumeChanged(a, b int) bool {
	return max(a, b) >= max(2*min(a, b), min(a, b)+minVolumeChange)
}

func (r *Report) hasVolumeDrifted(current int) bool {
	reported := r.counts.Times.Count
	gap := max(reported-current, current-reported)
	mayBeChance := !r.AreClientsMoving && gap*gap <= driftStdDevs*driftStdDevs*(reported+current)
	return gap >= max(minVolumeChange, max(reported, current)/driftDivisor) && !mayBeChance
}

// needsNewTimes reports whether the controller would misjudge the pod by the reported answer times. A change takes a
// whole window to show in full, so smaller steps count during that time.
func (r *Report) needsNewTimes(now time.Time, current wire.AnswerTimes) bool {
	reported := r.counts.Times
	if now.Sub(r.waitsChangedAt) >= wire.RequestWindow {
		return reported.IsEasing && !current.IsEasing
	}
	return reported.IsEasing != current.IsEasing || doWaitsDiffer(reported, current, smallWaitFactor)
}

// haveWaitsChanged reports whether the clients wait clearly longer or shorter than reported, or have all left.
func haveWaitsChanged(reported, current wire.AnswerTimes) bool {
	if reported.Count == 0 && current.Count < minVolumeChange || !doWaitsDiffer(reported, current, clearWaitFactor) {
		return false
	}
	isHuge := isMultiple(reported.Typical, current.Typical, hugeWaitFactor)
	for limit := range wire.LateLimits {
		before, after := policy.LateTally(reported, limit), policy.LateTally(current, limit)
		if before.Contrast(after) >= minWaitContrast || isHuge && before.HasManyFailures() != after.HasManyFailures() {
			return true
		}
	}
	return false
}

// haveLateAnswersChanged notices a slow client among many quick ones, which doesn't change the typical wait.
func haveLateAnswersChanged(reported, current wire.AnswerTimes) bool {
	for limit := range wire.LateLimits {
		if policy.LateTally(reported, limit).Contrast(policy.LateTally(current, limit)) >= minChangeContrast {
			return true
		}
	}
	return false
}

func doWaitsDiffer(a, b wire.AnswerTimes, factor float64) bool {
	return isMultiple(a.Typical, b.Typical, factor) || isMultiple(a.OthersTypical, b.OthersTypical, factor)
}

// isMultiple reports whether the longer of two waits matters, and is at least factor times the shorter one.
func isMultiple(a, b time.Duration, factor float64) bool {
	return max(a, b) >= policy.MinSlowWait && float64(max(a, b)) >= factor*float64(min(a, b))
}
