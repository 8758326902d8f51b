package outcomes

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// Long polls often end together, so their slow answers can be missing from a single window. A Window therefore
	// remembers the highest count of each bucket of waits for one or two peakPeriods.
	peakPeriod = time.Minute
	// A pod's latest requests span at least latestPeriod, and number at least minLatestRequests if the window has as many.
	latestPeriod, minLatestRequests = 2 * time.Second, 10
)

// Window sums up the requests of the last wire.RequestWindow. The zero value is ready for the Counts of a new Tap.
type Window struct {
	// HasOpenRequests is true if a client waits now.
	HasOpenRequests bool
	// CountsEmptyCalls is that of the latest Waits.
	CountsEmptyCalls bool
	// total is the last reading. sum is the sum of all steps.
	total, sum Counts
	// steps has the changes within the window, the oldest first.
	steps                                  []step
	lastFailureAt, lastRejectionAt, readAt time.Time
	// peaks has the highest values of sum.AnswerWaits since peaksSince, and lastPeaks those of the period before.
	peaks, lastPeaks [WaitBuckets]uint64
	peaksSince       time.Time
}

// step has the requests that ended between two readings.
type step struct {
	at time.Time
	Counts
	// ignoredDrops aren't in Counts.Dropped. The tallies still count them as failed.
	ignoredDrops uint64
}

// WindowAfter returns a Window that leaves out the requests in total.
func WindowAfter(total *Counts) Window { return Window{total: *total} }

// Add adds a reading. Set ignoreDrops while the severer may reset the pod's connections, because its resets look like
// requests that the application has dropped.
func (w *Window) Add(now time.Time, total *Counts, ignoreDrops bool) {
	w.readAt = now
	for len(w.steps) > 0 && now.Sub(w.steps[0].at) >= wire.RequestWindow {
		w.sum.subtract(&w.steps[0].Counts)
		w.steps = slices.Delete(w.steps, 0, 1)
	}
	if now.Sub(w.peaksSince) >= peakPeriod {
		w.peaks, w.lastPeaks, w.peaksSince = w.sum.AnswerWaits, w.peaks, now
	}
	if total.Ended() == w.total.Ended() {
		return
	}
	w.steps = append(w.steps, step{at: now, Counts: *total})
	added := &w.steps[len(w.steps)-1]
	added.subtract(&w.total)
	if ignoreDrops {
		added.ignoredDrops, added.Dropped = added.Dropped, 0
	}
	if added.Failed() > 0 {
		w.lastFailureAt = now
	}
	if added.Rejected > 0 {
		w.lastRejectionAt = now
	}
	w.total = *total
	w.sum.add(&added.Counts)
	for bucket, answers := range w.sum.AnswerWaits {
		w.peaks[bucket] = max(w.peaks[bucket], answers)
	}
}

// Sum returns the requests in the window.
func (w *Window) Sum() wire.RequestCounts {
	s := &w.sum
	c := wire.RequestCounts{Ended: int(s.Ended()), Abandoned: int(s.Abandoned), Dropped: int(s.Dropped), Errors: int(s.Errors), Shed: int(s.Shed)}
	c.UsualWait, c.Times, c.HasOneClient = usualWait(&s.AnswerWaits), w.answerTimes(), s.hasOneClient()
	c.Rejections, c.FailsNearlyAll = w.rejections(), w.failsNearlyAll()
	if c.Failed() == 0 {
		return c
	}
	c.LastFailureMillis = w.lastFailureAt.UnixMilli()
	if w.CountsEmptyCalls && c.Errors > 0 {
		c.SpeaksGRPC, c.DoMostClientsFail = true, hitsMost(&s.ByConn, Tally.failures)
	}
	worst, others := s.splitWorstClient(Tally.failures)
	areNearlyAllShed := policy.Tally{Ended: c.Failed(), Failed: c.Shed}.HasNearlyOnlyFailures()
	if tenant, rest := s.splitTenant(); areNearlyAllShed && tenant.Failed > worst.Failed {
		worst, others = tenant, rest
	}
	c.OthersEnded, c.OthersFailed = others.Ended, others.Failed
	c.MayHideTenants = c.Shed > 0 && s.countAddresses() <= maxProxyReplicas
	if worst.IsSingledOutFrom(others) {
		// The tallies don't show how a request has failed. Assume that this client has had all failures that weren't shed.
		c.ShedOfOneClient = min(c.Shed, max(0, worst.Failed-(c.Failed()-c.Shed)))
	}
	// The tallies don't show which clients had the ignored drops. Assume that the other clients had them all, so that
	// a reset never counts against the pod.
	for i := range w.steps {
		c.OthersFailed = max(0, c.OthersFailed-int(w.steps[i].ignoredDrops))
	}
	if s.Abandoned > 0 {
		c.AbandonedAfter = (time.Duration(s.AbandonWaitMicros/s.Abandoned) * time.Microsecond).Round(100 * time.Millisecond)
		for bucket := range WaitBuckets {
			if WaitLimit(bucket) > c.AbandonedAfter || bucket == WaitBuckets-1 {
				c.AnsweredAsLate += int(max(w.peaks[bucket], w.lastPeaks[bucket]))
			}
		}
	}
	return c
}

// rejections describes the answers with a 4xx status.
func (w *Window) rejections() wire.Rejections {
	s := &w.sum
	if s.Rejected == 0 {
		return wire.Rejections{}
	}
	_, others := s.splitWorstClient(Tally.rejections)
	return wire.Rejections{
		Count: int(s.Rejected), RateLimited: int(s.RateLimited), LastMillis: w.lastRejectionAt.UnixMilli(),
		HitMostClients: others.HasHighFailureShare() && hitsMost(&s.ByConn, Tally.rejections),
	}
}

// failsNearlyAll returns wire.RequestCounts.FailsNearlyAll. It looks only at the latest requests, because the whole
// window needs nine seconds to show that. Meanwhile, pods that break together would count as each other's peers.
func (w *Window) failsNearlyAll() bool {
	if w.sum.Failed()+w.sum.Rejected == 0 {
		return false
	}
	var latest Counts
	since := w.steps[len(w.steps)-1].at.Add(-latestPeriod)
	for i := len(w.steps) - 1; i >= 0 && (w.steps[i].at.After(since) || latest.Ended() < minLatestRequests); i-- {
		latest.add(&w.steps[i].Counts)
	}
	all := policy.Tally{Ended: int(latest.Ended()), Failed: int(latest.Failed() - latest.Abandoned + latest.Rejected)}
	if 2*int(latest.Shed) > all.Failed && all.Failed < all.Ended {
		return false // the pod serves as many requests as it can, and sheds the rest
	}
	_, others := latest.splitWorstClient(Tally.failuresAndRejections)
	return all.HasNearlyOnlyFailures() && others.HasNearlyOnlyFailures()
}

// usualWait returns the limit of the bucket within which nine of ten answers came. It returns zero if that limit is
// below a second.
func usualWait(waits *[WaitBuckets]uint64) time.Duration {
	var all, slower uint64
	for _, answers := range waits {
		all += answers
	}
	for bucket := WaitBuckets - 1; WaitLimit(bucket) >= time.Second; bucket-- {
		slower += waits[bucket]
		if 10*slower > all {
			return WaitLimit(bucket)
		}
	}
	return 0
}
