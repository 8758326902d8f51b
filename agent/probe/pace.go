package probe

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Pace decides when an observer that usually probes rarely must hurry, that is, probe quickly. The observer hurries
// while the pod may have failed, but for at most wire.MaxHurry after the last change. So a lasting problem, such as
// a firewall, causes no lasting load.
//
// A pod that has never answered in time may still be starting, so the observer hurries only while it can't
// connect. The zero value is ready to use.
type Pace struct {
	// changedAt is when requests last began to fail, the result last changed, or the controller last reported the
	// pod as Suspect or worse.
	changedAt time.Time
	// isSuspected is true while the controller has the pod as Suspect or worse.
	isSuspected          bool
	result               wire.ProbeResult
	answersWithErrors    bool
	hasAnswered          bool
	hasLastRequestFailed bool
	couldConnect         bool
	lastFailureAt        time.Time
}

// RequestOutcome is how a request to a pod has ended.
type RequestOutcome uint8

// The outcomes of a request.
const (
	RequestAnswered     RequestOutcome = iota // in time, and without an error of the application
	RequestFailed                             // late, with an error, or without an answer
	RequestNotConnected                       // the pod hasn't seen the request
)

// RecordOutcome records how a request has ended.
func (p *Pace) RecordOutcome(outcome RequestOutcome, now time.Time) {
	hasFailed := outcome != RequestAnswered
	if hasFailed {
		p.lastFailureAt = now
		if !p.hasLastRequestFailed {
			p.changedAt = now
		}
	}
	p.hasLastRequestFailed, p.couldConnect, p.hasAnswered = hasFailed, outcome != RequestNotConnected, p.hasAnswered || !hasFailed
}

// RecordJudgement records the observer's present result.
func (p *Pace) RecordJudgement(j Judgement, now time.Time) {
	if j.Result != p.result {
		p.changedAt = now
	}
	p.result, p.answersWithErrors = j.Result, wire.ErrorResponseOf(j.Result, j.Detail) != ""
}

// RecordStatus records that the controller has changed the state of the pod.
func (p *Pace) RecordStatus(isSuspected bool, now time.Time) {
	p.isSuspected = isSuspected
	if isSuspected {
		p.changedAt = now
	}
}

// IsHurried reports whether the observer must probe quickly.
func (p *Pace) IsHurried(now time.Time) bool {
	switch {
	case now.Sub(p.changedAt) >= wire.MaxHurry:
		return false
	case !p.hasAnswered:
		return p.hasLastRequestFailed && !p.couldConnect
	case p.isSuspected:
		return true
	case p.answersWithErrors && p.hasLastRequestFailed:
		// The controller knows about the errors already. If they count as a failure, it marks the pod as Suspect,
		// and the case above applies.
		return false
	}
	return p.hasLastRequestFailed || p.result != wire.ProbeOK && p.result != wire.ProbeMisconfigured
}

// TimeSinceFailure returns how long ago a request last failed.
func (p *Pace) TimeSinceFailure(now time.Time) time.Duration { return now.Sub(p.lastFailureAt) }

// NextTurnAt returns an observer's first turn to probe after now. The observers of a pod take turns, one in each
// interval. The turns follow the wall clock, so the restart of an observer adds no request. total is the number of
// observers, index is the position of this one, and offset shifts all turns of the pod.
func NextTurnAt(now time.Time, interval, offset time.Duration, index, total int) time.Time {
	round := interval * time.Duration(max(1, total))
	sinceTurn := (time.Duration(now.UnixNano()) - interval*time.Duration(index) - offset) % round
	// Time.Truncate isn't used, because it would drop the monotonic clock reading.
	return now.Add(round - (sinceTurn+round)%round)
}

// RecordBreak records that the observer is about to send a request after it has sent none for a long time. If the last
// answer was in time, Judge doesn't count that gap towards Limits.OverloadWindow, the time for which answers must be late.
func (e *Evidence) RecordBreak(now time.Time) {
	if e.consecutiveLateAnswers == 0 {
		e.probeStartedAt = now
	}
}
