package outcomes

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// Requests that arrive within burstTime of each other may have a single cause, so they are weaker evidence of a
	// hang. Early in a silence, burstSize of them count as one: see countUnanswered.
	burstTime, burstSize = 100 * time.Millisecond, 4
	// Usual remembers a silence for usualSilenceTTL. A silence that was longer than maxUsualSilence counts as a hang,
	// and never as usual.
	usualSilenceTTL, maxUsualSilence = 24 * time.Hour, 65 * time.Second
	// clockError is by how much two readings can differ in the time that they give for the same answer. The cause is
	// the delay between reading the kernel's clock and reading the caller's.
	clockError = 100 * time.Millisecond
	// readingInterval is the usual time between two readings.
	readingInterval = time.Second
)

// SilenceState says whether an application answers its clients. Any answer leads back to Answering.
type SilenceState uint8

// The states of a Silence.
const (
	// Answering means that no request has waited since the last answer.
	Answering SilenceState = iota
	// FewUnanswered means that requests wait, but too few to tell a hang from long requests.
	FewUnanswered
	// ManyUnanswered means that policy.MinUnanswered requests in a row have got no answer, and that the application still
	// has unanswered requests.
	ManyUnanswered
	// Remembered follows ManyUnanswered when the unanswered requests have gone, and the application has still answered
	// nothing. It lasts for policy.StallMemory.
	Remembered
)

// Silence follows the time in which clients wait, and the application answers none of them. The zero value is ready for
// a new Tap.
type Silence struct {
	state SilenceState
	// beganAt is when the first unanswered request arrived. lastWaitingAt is the last reading at which the application
	// still had an unanswered request.
	beganAt, lastWaitingAt time.Time
	// failedReadings counts the readings of this silence that showed newly abandoned or dropped requests. Each of these
	// readings counts as one more unanswered request.
	failedReadings int
	// workedAt is when the application last showed work. That is its last answer, or the time that a caller gave to End.
	workedAt time.Time
	// proxyErrorAt is the time of the last answer that AddFailures has seen.
	proxyErrorAt time.Time
	// last is the last reading.
	last struct {
		at              time.Time
		answers, failed uint64
	}
	// usual is the longest recent silence that the application has ended by working again.
	usual struct {
		length  time.Duration
		endedAt time.Time
	}
}

// Add adds a reading.
func (s *Silence) Add(now time.Time, total *Counts, w Waits) {
	// An error may be the deadline of a gRPC call that hangs. The other errors show in w.SinceAnswer.
	answers, failed := total.Answered+total.Shed, total.Abandoned+total.Dropped
	hasNewFailures := failed != s.last.failed
	switch answeredAt := w.AnsweredAt(now); {
	case answeredAt.After(s.lastAnswerAt().Add(clockError)):
		s.End(answeredAt)
	case answers != s.last.answers:
		s.End(now)
	case hasNewFailures:
		s.failedReadings++
	}
	s.last.at, s.last.answers, s.last.failed = now, answers, failed
	s.followWaits(now, w, hasNewFailures)
}

// AddFailures adds a reading whose new answers are no work, because they are the errors of a proxy.
func (s *Silence) AddFailures(now time.Time, total *Counts, w Waits) {
	answeredAt, failed := w.AnsweredAt(now), total.Abandoned+total.Dropped
	hasNewFailures := failed != s.last.failed || answeredAt.After(s.lastAnswerAt().Add(clockError))
	if hasNewFailures {
		s.failedReadings, s.proxyErrorAt = s.failedReadings+1, answeredAt
	}
	s.last.at, s.last.answers, s.last.failed = now, total.Answered+total.Shed, failed
	s.followWaits(now, w, hasNewFailures)
}

// lastAnswerAt returns the time of the last answer that a reading has shown, whether it was work or not.
func (s *Silence) lastAnswerAt() time.Time { return timing.Latest(s.workedAt, s.proxyErrorAt) }

// followWaits sets the state from the requests that wait.
func (s *Silence) followWaits(now time.Time, w Waits, hasNewFailures bool) {
	first, unanswered := s.countUnanswered(now, w)
	switch {
	// A request waits, or the application still has a request that its client has abandoned.
	case !first.IsZero(), s.state != Answering && w.Unfinished > 0:
		s.beganAt, s.lastWaitingAt = timing.Earliest(s.beganAt, first), now
		if s.state >= ManyUnanswered || unanswered+s.failedReadings >= policy.MinUnanswered {
			s.state = ManyUnanswered
		} else {
			s.state = FewUnanswered
		}
	case s.state >= ManyUnanswered && now.Sub(s.lastWaitingAt) < policy.StallMemory:
		s.state = Remembered
	// Nothing waits, so the silence is over. The exception is FewUnanswered right after a failure: that silence goes
	// on, because a client that has timed out will ask again.
	case s.state != FewUnanswered || !hasNewFailures:
		s.Forget()
	}
}

// countUnanswered looks at the open requests that have arrived since the application last worked. It returns when the
// oldest of them arrived, or zero if there is none, and how many requests count as unanswered.
//
// The count also includes the open requests that arrived within policy.MinWait before the application last worked. In a
// busy pool, most connections have a request open at that moment, and can't send another until it is answered.
//
// Until the silence has lasted for policy.DefaultRunningLimit, the count is the number of bursts, or the number of
// requests divided by burstSize if that is higher. After that, every request counts.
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

// End ends the silence, because the application has worked on a request.
func (s *Silence) End(at time.Time) {
	if s.state != Answering {
		// The silence may have ended long before at: the kernel keeps only the time of the last answer, and the severer
		// may have stalled since its last reading. So count at most readingInterval beyond that reading.
		length := timing.Earliest(at, s.last.at.Add(readingInterval)).Sub(s.beganAt)
		if length <= maxUsualSilence && length >= s.Usual(at) {
			s.usual.length, s.usual.endedAt = length, at
		}
	}
	s.Forget()
	s.workedAt = at
}

// Forget ends the silence although the application has shown no work. Unlike End, it changes neither Usual nor
// WorkedAt.
func (s *Silence) Forget() { s.state, s.beganAt, s.failedReadings = Answering, time.Time{}, 0 }

// State returns the state at the last reading.
func (s *Silence) State() SilenceState { return s.state }

// Length returns how long the application has been silent. It is zero in the state Answering.
func (s *Silence) Length(now time.Time) time.Duration {
	return now.Sub(timing.Earliest(s.beganAt, now))
}

// Usual returns the longest recent silence that the application has ended by working again, or zero.
func (s *Silence) Usual(now time.Time) time.Duration {
	if now.Sub(s.usual.endedAt) > usualSilenceTTL {
		return 0
	}
	return s.usual.length
}

// WorkedAt returns when the application last worked on a request, or zero.
func (s *Silence) WorkedAt() time.Time { return s.workedAt }
