package probe

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// MaxHurry is how long an observer probes quickly after the last news about a server. It is longer than a
// verdict or a recovery with the default settings takes.
const MaxHurry = 30 * time.Second

// Pace decides when an observer that probes rarely must probe quickly. It hurries while it has a doubt, but
// for at most MaxHurry after the last change. A lasting problem, such as a firewall, then causes no load.
//
// A server that has never answered in time may still be starting, so the observer hurries only while it can't
// connect. The zero value is ready to use.
type Pace struct {
	changedAt time.Time
	// isSuspected is true while the controller has the server as Suspect or worse.
	isSuspected          bool
	result               wire.ProbeResult
	answersWithErrors    bool
	hasAnswered          bool
	hasLastRequestFailed bool
	couldConnect         bool
	lastFailureAt        time.Time
}

// RequestOutcome is how a request to a server has ended.
type RequestOutcome uint8

// The outcomes of a request.
const (
	RequestAnswered     RequestOutcome = iota // in time, and without an error of the server
	RequestFailed                             // late, with an error, or without an answer
	RequestNotConnected                       // the server hasn't seen the request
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

// RecordStatus records that the controller has changed the state of the server.
func (p *Pace) RecordStatus(isSuspected bool, now time.Time) {
	p.isSuspected = isSuspected
	if isSuspected {
		p.changedAt = now
	}
}

// IsHurried reports whether the observer must probe quickly.
func (p *Pace) IsHurried(now time.Time) bool {
	switch {
	case now.Sub(p.changedAt) >= MaxHurry:
		return false
	case !p.hasAnswered:
		return p.hasLastRequestFailed && !p.couldConnect
	case p.isSuspected:
		return true
	case p.answersWithErrors && p.hasLastRequestFailed: // the controller knows, and asks for more if errors count
		return false
	}
	return p.hasLastRequestFailed || p.result != wire.ProbeOK && p.result != wire.ProbeMisconfigured
}

// TimeSinceFailure returns how long ago a request last failed.
func (p *Pace) TimeSinceFailure(now time.Time) time.Duration { return now.Sub(p.lastFailureAt) }

// NextTurnAt returns an observer's first turn after now. The total observers of a server take turns by
// wall-clock time, one in each interval, so a restart adds no request. index is the position of this observer,
// and offset shifts all turns of the server.
func NextTurnAt(now time.Time, interval, offset time.Duration, index, total int) time.Time {
	round := interval * time.Duration(max(1, total))
	sinceTurn := (time.Duration(now.UnixNano()) - interval*time.Duration(index) - offset) % round
	return now.Add(round - (sinceTurn+round)%round) // Time.Truncate isn't used, because it would drop the monotonic clock reading.
}

// RecordBreak records that the observer sends a request after a long break. If the server has answered in time
// so far, the break doesn't count as a time of late answers.
func (e *Evidence) RecordBreak(now time.Time) {
	if e.consecutiveLateAnswers == 0 {
		e.probeStartedAt = now
	}
}
