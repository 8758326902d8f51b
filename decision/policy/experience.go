package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// A few clients wait for long at any time, so only those beyond chanceWaiting show a queue.
	chanceWaiting = 3
	// A fall of the good answers matters from one in lostShareDivisor on.
	lostShareDivisor = 20
	// A move has helped if at most helpfulShare of the waiting remains.
	helpfulShare = 0.8
)

// Experience is what the clients of some pods get. Rollcall judges each move by it.
type Experience struct {
	// Requests covers the last wire.RequestWindow. A 4xx counts as failed. If it is the right answer, it follows its
	// client to the next pod, and so doesn't change the sum for the Service.
	Requests Tally
	// Wait is how long a typical client has waited until it got its answer, or gave up.
	Wait time.Duration
	// Waiting is the number of clients that have waited for MinWait, and still do.
	Waiting int
	// Late is that of wire.AnswerTimes.
	Late [wire.LateLimits]int32
}

// ExperienceOf describes the clients of one pod.
func ExperienceOf(r wire.RequestCounts, waiting int) Experience {
	waited := r.Times.Total() + time.Duration(r.Abandoned)*r.AbandonedAfter
	return Experience{tallyOf(r), waited / time.Duration(max(1, r.Times.Count+r.Abandoned)), waiting, r.Times.Late}
}

// DoClientsSuffer reports whether some clients of a pod fail, or wait for long enough to matter. That may be normal for it.
func DoClientsSuffer(r *wire.RequestCounts, waiting int) bool {
	return waiting > 0 || r.Failed() >= minFailedRequests || r.Times.Typical >= MinSlowWait || r.Rejections.HitMostClients ||
		LateTally(r.Times, 1).HasManyFailures()
}

// Plus returns the experience of both groups of clients together.
func (e Experience) Plus(other Experience) Experience {
	sum := Experience{Requests: e.Requests.plus(other.Requests, 1), Waiting: e.Waiting + other.Waiting}
	sum.Wait = (e.waited() + other.waited()) / time.Duration(max(1, sum.Requests.Ended))
	for i := range sum.Late {
		sum.Late[i] = e.Late[i] + other.Late[i]
	}
	return sum
}

// IsComparable reports whether the pods have had enough requests to be compared with others.
func (e Experience) IsComparable() bool { return e.Requests.Ended >= minComparableAnswers }

func (e Experience) lateTally(limit int) Tally { return Tally{e.Requests.Ended, int(e.Late[limit])} }

func (e Experience) waited() time.Duration { return time.Duration(e.Requests.Ended) * e.Wait }

// delay estimates how long clients wait for each good answer, so that quick refusals don't shorten it. Wait needs a whole
// window to show a queue, so delay adds the time of the clients that still wait.
func (e Experience) delay() time.Duration {
	waiting := time.Duration(max(0, e.Waiting-chanceWaiting)) * wire.RequestWindow
	return (e.waited() + waiting) / time.Duration(max(1, e.Requests.Ended-e.Requests.Failed))
}

// IsWorseThan reports whether clients are clearly worse off with some pods than they were before. They get fewer good
// answers, or wait clearly longer. A wait is worth it if it spares them failures, but only up to MinWait. A longer queue
// ends in timeouts and failed probes.
func (e Experience) IsWorseThan(before Experience, room Room, sparesFailures bool) bool {
	if min(e.Requests.Ended, before.Requests.Ended) < minComparableAnswers {
		e.Wait, before.Wait = 0, 0
	}
	if !DoMoreClientsWait(e, before) {
		e.Waiting = 0
	}
	delay := e.delay()
	if room.IsUsedUp() {
		delay = max(delay, MinBacklogWait)
	}
	isWorthWaiting := (sparesFailures || before.Requests.hasFewerGoodAnswersThan(e.Requests)) && delay < MinWait
	return e.Requests.hasFewerGoodAnswersThan(before.Requests) || isClearlyLonger(delay, before.delay()) && !isWorthWaiting
}

// DoMoreClientsWait reports whether the number of waiting clients has clearly grown. Long polls come and go.
func DoMoreClientsWait(now, before Experience) bool {
	return now.Waiting > before.Waiting+before.Waiting/2+chanceWaiting
}

// IsSuspiciouslyQuick reports whether the pods answer so much sooner than they did that they may refuse their work.
func (e Experience) IsSuspiciouslyQuick(waitBefore time.Duration) bool {
	return e.Requests.Ended >= minComparableAnswers && IsFarQuicker(waitBefore, e.Wait)
}

// IsClearlySlower reports whether the pods take so much longer than they did that it matters. waitBefore may be unknown.
func (e Experience) IsClearlySlower(waitBefore time.Duration) bool {
	return waitBefore > 0 && isClearlyLonger(e.Wait, waitBefore)
}

// IsQuickerThan reports whether the waits have fallen enough to justify a move.
func (e Experience) IsQuickerThan(before Experience) bool {
	return float64(e.delay()) <= helpfulShare*float64(before.delay())
}

func (t Tally) hasFewerGoodAnswersThan(other Tally) bool {
	expected := t.Ended * (other.Ended - other.Failed) / max(1, other.Ended)
	return lostShareDivisor*(expected-(t.Ended-t.Failed)) > expected && t.Contrast(other) >= minLikelyContrast
}
