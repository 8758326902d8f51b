package probe

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Limits define when a server is overloaded. They come from its Presence.
type Limits struct {
	// AnswerTime is the longest time in which a healthy server answers.
	AnswerTime time.Duration
	// Window is how long answers must be late before the server counts as slow. After that, answers
	// must be in time for just as long before the server no longer counts as slow.
	Window time.Duration
}

// HangTimeout returns how long a request must be unanswered before the server counts as hung. The result is
// never shorter than AnswerTime.
func (l Limits) HangTimeout() time.Duration { return max(MinHangTimeout, l.AnswerTime) }

// Judgement is the state of the server, as the probe sees it.
type Judgement struct {
	Result wire.ProbeResult // empty before anything is known
	// Since is when the result last changed.
	Since time.Time
	// Detail explains the result. The text is from when the result last changed.
	Detail string
	// RecheckAt is when to call Judge again even if nothing happens. Zero means that no recheck is needed.
	RecheckAt time.Time
}

// Judge returns the state of the server. prev is the last Judgement, or the zero value. The result stays the
// same until answers show that the server has recovered.
//
// The order of the cases matters. Certain evidence comes first. Network problems come next, because they can
// look like a slow server.
func (e *Evidence) Judge(l Limits, prev Judgement, now time.Time) Judgement {
	j := Judgement{}
	withResult := func(result wire.ProbeResult, format string, a ...any) Judgement {
		j.Result = result
		if result == prev.Result {
			j.Since, j.Detail = prev.Since, prev.Detail
			return j
		}
		j.Since, j.Detail = now, fmt.Sprintf(format, a...)
		return j
	}
	recheckAt := func(t time.Time) {
		if t.After(now) && (j.RecheckAt.IsZero() || t.Before(j.RecheckAt)) {
			j.RecheckAt = t
		}
	}
	unchanged := func() Judgement { return withResult(prev.Result, "") }

	wait := e.longestUnanswered(l.HangTimeout(), now, recheckAt)
	suspectSince := e.unreachableSince()
	isUnreachable := !suspectSince.IsZero() && now.Sub(timing.Latest(suspectSince, e.lastContactAt, e.pauseEndedAt)) >= MinHangTimeout
	if !suspectSince.IsZero() {
		recheckAt(timing.Latest(suspectSince, e.lastContactAt, e.pauseEndedAt).Add(MinHangTimeout))
	}
	hasLoss := e.hasRecentPacketLoss(now)
	recheckAt(e.lastPacketLossAt.Add(PacketLossWindow))
	// Judge must run again when answers have been late for the whole window, and when the last late
	// answer is older than the window.
	recheckAt(timing.Latest(e.lastTimelyAnswerAt, e.startedAt, e.pauseEndedAt).Add(l.Window))
	recheckAt(e.lastLateAnswerAt.Add(l.Window))

	switch {
	case wait.hungFor > 0:
		return withResult(wire.ProbeHung, "the oldest %s has been unanswered for %.2fs, although the kernel acknowledged it", wait.requestName, wait.hungFor.Seconds())
	case e.consecutiveBlockedDials >= blockedDialThreshold && !hasLoss:
		// The server's accept queue may be full, or a new firewall rule may block connections. The kernel of
		// the server's node knows which (see internal/severer/sockethealth).
		return withResult(wire.ProbeUnreachable, "new connections get no answer, although an existing one still works")
	case e.isRefusingConns && len(e.conns) == 0:
		if e.consecutiveEarlyCloses >= 2 {
			return withResult(wire.ProbeRefused, "it closes connections before it answers")
		}
		return withResult(wire.ProbeRefused, "connection refused")
	case isUnreachable:
		return withResult(wire.ProbeUnreachable, "nothing has come from it for %.2fs", now.Sub(timing.Latest(suspectSince, e.lastContactAt)).Seconds())
	case wait.lossyFor > 0:
		return withResult(wire.ProbeLossy, "unanswered for %.2fs, but the network loses packets", wait.lossyFor.Seconds())
	case e.hasLocalDialError:
		return withResult(wire.ProbeLossy, "this node can't open connections")
	}

	lateFor := now.Sub(timing.Latest(e.lastTimelyAnswerAt, e.startedAt, e.pauseEndedAt))
	wasLateRecently := !e.lastLateAnswerAt.IsZero() && now.Sub(e.lastLateAnswerAt) < l.Window
	if e.consecutiveLateAnswers >= lateAnswerThreshold && wasLateRecently && lateFor >= l.Window {
		if hasLoss {
			return withResult(wire.ProbeLossy, "answers have been late for %.2fs, but the network loses packets", lateFor.Seconds())
		}
		if e.lastServerError != "" {
			if wire.AnsweredError(prev.Result, prev.Detail) == "" {
				prev.Result = "" // forces a new Detail with the server's error, although the result stays the same
			}
			return withResult(wire.ProbeSlow, "%s%s", wire.ErrorAnswerPrefix, e.lastServerError)
		}
		return withResult(wire.ProbeSlow, "every answer for %.2fs took longer than %v", lateFor.Seconds(), l.AnswerTime)
	}
	if e.abstainReason != "" {
		if prev.Detail != e.abstainReason {
			prev.Result = "" // forces a new Detail with the new reason, although the result stays the same
		}
		return withResult(wire.ProbeMisconfigured, "%s", e.abstainReason)
	}

	lastAnswerAt := timing.Latest(e.lastTimelyAnswerAt, e.lastLateAnswerAt)
	if prev.Result != "" && prev.Result != wire.ProbeOK && !lastAnswerAt.After(prev.Since) {
		return unchanged()
	}
	switch prev.Result {
	case wire.ProbeHung, wire.ProbeSlow:
		if (wasLateRecently || e.consecutiveLateAnswers > 0) && e.lastServerError != "" {
			return withResult(wire.ProbeSlow, "%s%s", wire.ErrorAnswerPrefix, e.lastServerError)
		}
		if wasLateRecently || e.consecutiveLateAnswers > 0 {
			return withResult(wire.ProbeSlow, "answers come again, but take longer than %v", l.AnswerTime)
		}
	case wire.ProbeLossy:
		if hasLoss {
			return unchanged()
		}
	case wire.ProbeOK:
		return unchanged()
	}
	if e.lastTimelyAnswerAt.IsZero() || e.consecutiveLateAnswers > 0 {
		return unchanged()
	}
	return withResult(wire.ProbeOK, "")
}

// lateAnswerThreshold is how many late answers in a row make a server slow. Fewer could come from a short
// problem of the network.
const lateAnswerThreshold = 3

// blockedDialThreshold is how many attempts to connect must fail in a row before new connections count as
// impossible. Each attempt sends two SYN packets.
const blockedDialThreshold = 2

// unansweredWait is the longest time that a request has been unanswered, over all connections. hungFor covers
// requests that the server's kernel has acknowledged without packet loss, and lossyFor the others. Zero means
// that no request has waited for longer than the limit.
type unansweredWait struct {
	hungFor, lossyFor time.Duration
	requestName       string
}

func (e *Evidence) longestUnanswered(limit time.Duration, now time.Time, recheckAt func(time.Time)) unansweredWait {
	var s unansweredWait
	for _, conn := range e.conns {
		if len(conn.pending) == 0 {
			continue
		}
		req := conn.pending[0]
		since := timing.Latest(req.sentAt, e.pauseEndedAt)
		age := now.Sub(since)
		recheckAt(since.Add(limit))
		if age < limit {
			continue
		}
		if req.endOffset <= conn.tcpStats.BytesAcked && !e.hasRecentPacketLoss(now) {
			if age > s.hungFor {
				s.hungFor, s.requestName = age, req.kind.String()
			}
			continue
		}
		s.lossyFor = max(s.lossyFor, age)
	}
	return s
}

// unreachableSince returns the time from which the server's machine may have been unreachable. It returns
// zero if all data is acknowledged and no dial has failed.
func (e *Evidence) unreachableSince() time.Time {
	first := e.dialFailingSince
	for _, conn := range e.conns {
		if u := conn.unackedSince(); !u.IsZero() && (first.IsZero() || u.Before(first)) {
			first = u
		}
	}
	return first
}

// hasRecentPacketLoss reports whether any connection to the server has lost packets recently.
func (e *Evidence) hasRecentPacketLoss(now time.Time) bool {
	return !e.lastPacketLossAt.IsZero() && now.Sub(e.lastPacketLossAt) < PacketLossWindow
}

func (k RequestKind) String() string {
	switch k {
	case KindConnect:
		return "CONNECT"
	case KindService:
		return "request"
	}
	return "ping"
}
