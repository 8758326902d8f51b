package outcomes

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// Requests that arrive within burstTime may have one cause, so burstSize of them count as one at first.
	burstTime, burstSize = 100 * time.Millisecond, 4
	// usualSilenceTTL is how long a silence counts as usual. One above maxUsualSilence was a hang.
	usualSilenceTTL, maxUsualSilence = 24 * time.Hour, 65 * time.Second
	// clockError covers the time between reading the kernel's clock and the caller's.
	clockError = 100 * time.Millisecond
	// readingInterval is the usual time between two readings.
	readingInterval = time.Second
)

// SilenceState says whether a server answers its clients. Any answer leads back to Answering.
type SilenceState uint8

// The states of a Silence.
const (
	// Answering means that no request has waited since the last answer.
	Answering SilenceState = iota
	// FewUnanswered means that requests wait, but too few to tell a hang from long requests.
	FewUnanswered
	// ManyUnanswered means that policy.MinUnanswered requests in a row have got no answer, and the server still has some.
	ManyUnanswered
	// Remembered means that their connections have gone. It lasts for policy.StallMemory.
	Remembered
)

// Silence follows the time in which clients wait, and the server answers none of them. The zero value is ready for a
// new Tap.
type Silence struct {
	state SilenceState
	// beganAt dates the first unanswered request. waitedAt is the last reading at which one still waited.
	beganAt, waitedAt time.Time
	// failures counts the readings since the last answer at which requests had failed.
	failures int
	// workedAt is the end of the last silence, or the last answer.
	workedAt time.Time
	// last is the last reading.
	last struct {
		at              time.Time
		answers, failed uint64
	}
	// usual is the longest recent silence that has ended by itself.
	usual struct {
		length  time.Duration
		endedAt time.Time
	}
}

// Add adds a reading.
func (s *Silence) Add(now time.Time, total *Counts, w Waits) {
	answers, failed := total.Answered+total.Errors+total.Shed, total.Abandoned+total.Dropped
	hasNewFailures := failed != s.last.failed
	switch answeredAt := w.AnsweredAt(now); {
	case answeredAt.After(s.workedAt.Add(clockError)):
		s.End(answeredAt)
	case answers != s.last.answers:
		s.End(now)
	case hasNewFailures:
		s.failures++
	}
	s.last.at, s.last.answers, s.last.failed = now, answers, failed

	first, unanswered := s.countUnanswered(now, w)
	switch {
	case !first.IsZero(), s.state != Answering && w.Unfinished > 0:
		s.beganAt, s.waitedAt = timing.Earliest(s.beganAt, first), now
		if s.state >= ManyUnanswered || unanswered+s.failures >= policy.MinUnanswered {
			s.state = ManyUnanswered
		} else {
			s.state = FewUnanswered
		}
	case s.state >= ManyUnanswered && now.Sub(s.waitedAt) < policy.StallMemory:
		s.state = Remembered
	case s.state != FewUnanswered || !hasNewFailures: // a client that has timed out will ask again
		s.Forget()
	}
}

// countUnanswered dates the first open request since the server last worked. The count also has those that arrived
// within policy.MinWait before. Most connections of a busy pool have a request at that moment, and can send no other.
func (s *Silence) countUnanswered(now time.Time, w Waits) (first time.Time, unanswered int) {
	requests, bursts, lastBurstAt := 0, 0, time.Time{}
	for _, wait := range w.Open {
		askedAt := now.Add(-w.Age - wait)
		if s.workedAt.Sub(askedAt) >= policy.MinWait {
			break
		}
		if !askedAt.Before(s.workedAt) {
			first = askedAt
		}
		requests++
		if bursts == 0 || lastBurstAt.Sub(askedAt) >= burstTime {
			bursts, lastBurstAt = bursts+1, askedAt
		}
	}
	if now.Sub(timing.Earliest(s.beganAt, first)) < policy.DefaultRunningLimit {
		requests /= burstSize
	}
	return first, max(bursts, requests)
}

// End ends the silence, because the server has worked on a request.
func (s *Silence) End(at time.Time) {
	if s.state != Answering {
		// The kernel dates only the last answer, and the severer may have been paused since its last reading.
		length := timing.Earliest(at, s.last.at.Add(readingInterval)).Sub(s.beganAt)
		if length <= maxUsualSilence && length >= s.Usual(at) {
			s.usual.length, s.usual.endedAt = length, at
		}
	}
	s.Forget()
	s.workedAt = at
}

// Forget ends the silence without a sign of work.
func (s *Silence) Forget() { s.state, s.beganAt, s.failures = Answering, time.Time{}, 0 }

// State returns the state at the last reading.
func (s *Silence) State() SilenceState { return s.state }

// Length returns how long the server has been silent. It is zero in the state Answering.
func (s *Silence) Length(now time.Time) time.Duration {
	return now.Sub(timing.Earliest(s.beganAt, now))
}

// Usual returns the longest recent silence that has ended by itself.
func (s *Silence) Usual(now time.Time) time.Duration {
	if now.Sub(s.usual.endedAt) > usualSilenceTTL {
		return 0
	}
	return s.usual.length
}

// WorkedAt returns when the server last worked on a request, or zero.
func (s *Silence) WorkedAt() time.Time { return s.workedAt }
