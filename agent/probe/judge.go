package probe

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Limits define when a pod is overloaded. They come from its Presence.
type Limits struct {
	// MaxAnswerTime is the longest time that a healthy pod takes to answer.
	MaxAnswerTime time.Duration
	// OverloadWindow is how long answers must be late before the pod counts as slow. To recover, the
	// pod must answer in time for the same duration.
	OverloadWindow time.Duration
}

// HangTimeout returns how long a request must be unanswered before the pod counts as hung. The result is
// never shorter than MaxAnswerTime.
func (l Limits) HangTimeout() time.Duration { return wire.HangTimeout(l.MaxAnswerTime) }

// Judgement is the state of the pod, as the probe sees it.
type Judgement struct {
	Result wire.ProbeResult // empty before anything is known
	// Since is when the result last changed.
	Since time.Time
	// Detail explains the result to users. It is only updated when the result changes.
	Detail string
	// RecheckAt is when to call Judge again even if nothing happens. Zero means that no recheck is needed.
	RecheckAt time.Time
}

// Judge computes the probe result for the pod from the recorded evidence. prev is the last Judgement, or
// the zero value. A failing result stays until answers show that the pod has recovered.
//
// The order of the checks matters. Unambiguous evidence of a failure is checked first. Network problems are
// checked before slow answers, because a bad network can look like a slow pod.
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

	wait := e.longestUnansweredRequest(l, now, recheckAt)
	suspectSince := e.unreachableSince()
	isUnreachable := !suspectSince.IsZero() && now.Sub(timing.Latest(suspectSince, e.lastHeardFromPodAt, e.processStallEndedAt)) >= wire.MinHangTimeout
	if !suspectSince.IsZero() {
		recheckAt(timing.Latest(suspectSince, e.lastHeardFromPodAt, e.processStallEndedAt).Add(wire.MinHangTimeout))
	}
	hasLoss := e.hasRecentPacketLoss(now)
	recheckAt(e.lastPacketLossAt.Add(PacketLossWindow))
	// Schedule a recheck for the two times at which the result can change without a new answer: when answers have been
	// late for a whole OverloadWindow, and when the last late answer becomes older than OverloadWindow.
	recheckAt(timing.Latest(e.lastTimelyAnswerAt, e.probeStartedAt, e.processStallEndedAt).Add(l.OverloadWindow))
	recheckAt(e.lastLateAnswerAt.Add(l.OverloadWindow))

	switch {
	case wait.maxAgeWithoutPacketLoss > 0:
		return withResult(wire.ProbeHung, "the oldest %s has been unanswered for %.2fs, although the kernel acknowledged it", wait.oldestRequestKind, wait.maxAgeWithoutPacketLoss.Seconds())
	case e.consecutiveBlockedDials >= blockedDialsUntilUnreachable && !hasLoss:
		// Either the pod's accept queue is full, or a new firewall rule blocks connections. Only the
		// pod's own node can tell which (see decision/policy).
		return withResult(wire.ProbeUnreachable, wire.DetailOnlyNewConnections)
	case e.isRefusingConns && len(e.conns) == 0:
		if e.consecutiveUnansweredCloses >= 2 {
			return withResult(wire.ProbeRefused, wire.DetailClosedUnanswered)
		}
		return withResult(wire.ProbeRefused, "connection refused")
	case isUnreachable:
		return withResult(wire.ProbeUnreachable, "nothing has come from it for %.2fs", now.Sub(timing.Latest(suspectSince, e.lastHeardFromPodAt)).Seconds())
	case wait.maxAgeWithPacketLoss > 0:
		return withResult(wire.ProbePacketLoss, "unanswered for %.2fs, but the network loses packets", wait.maxAgeWithPacketLoss.Seconds())
	case e.hasLocalDialError:
		return withResult(wire.ProbePacketLoss, "this node can't open connections")
	}

	lateFor := now.Sub(timing.Latest(e.lastTimelyAnswerAt, e.probeStartedAt, e.processStallEndedAt))
	wasLateRecently := !e.lastLateAnswerAt.IsZero() && now.Sub(e.lastLateAnswerAt) < l.OverloadWindow
	if e.consecutiveLateAnswers >= lateAnswersUntilSlow && wasLateRecently && lateFor >= l.OverloadWindow {
		if hasLoss {
			return withResult(wire.ProbePacketLoss, "answers have been late for %.2fs, but the network loses packets", lateFor.Seconds())
		}
		if e.lastApplicationError != "" {
			if wire.ErrorResponseOf(prev.Result, prev.Detail) == "" {
				prev.Result = "" // Reset the previous result, so that Detail is updated with the pod's error.
			}
			return withResult(wire.ProbeSlow, "%s%s", wire.ErrorAnswerPrefix, e.lastApplicationError)
		}
		return withResult(wire.ProbeSlow, "every answer for %.2fs took longer than %v", lateFor.Seconds(), l.MaxAnswerTime)
	}
	if e.inconclusiveReason != "" {
		if prev.Detail != e.inconclusiveReason {
			prev.Result = "" // Reset the previous result, so that Detail is updated with the new reason.
		}
		return withResult(wire.ProbeMisconfigured, "%s", e.inconclusiveReason)
	}

	lastAnswerAt := timing.Latest(e.lastTimelyAnswerAt, e.lastLateAnswerAt)
	if prev.Result != "" && prev.Result != wire.ProbeOK && !lastAnswerAt.After(prev.Since) {
		return unchanged()
	}
	switch prev.Result {
	case wire.ProbeHung, wire.ProbeSlow:
		if (wasLateRecently || e.consecutiveLateAnswers > 0) && e.lastApplicationError != "" {
			return withResult(wire.ProbeSlow, "%s%s", wire.ErrorAnswerPrefix, e.lastApplicationError)
		}
		if wasLateRecently || e.consecutiveLateAnswers > 0 {
			return withResult(wire.ProbeSlow, "answers come again, but take longer than %v", l.MaxAnswerTime)
		}
	case wire.ProbePacketLoss:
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

// lateAnswersUntilSlow is the number of consecutive late answers that are needed before a pod counts as
// slow. Fewer late answers could be caused by a brief network problem.
const lateAnswersUntilSlow = 3

// blockedDialsUntilUnreachable is the number of consecutive dials that must fail, while an existing
// connection still works, before the pod counts as unreachable. Each dial sends two SYN packets.
const blockedDialsUntilUnreachable = 2

// unansweredRequestAges holds the ages of the oldest unanswered requests on all connections to a pod.
// maxAgeWithoutPacketLoss covers requests that the pod's kernel has acknowledged while no packets were
// lost, which indicates a hang. maxAgeWithPacketLoss covers all other requests. An age is zero if no such
// request has exceeded the hang timeout.
type unansweredRequestAges struct {
	maxAgeWithoutPacketLoss, maxAgeWithPacketLoss time.Duration
	oldestRequestKind                             string
}

func (e *Evidence) longestUnansweredRequest(l Limits, now time.Time, recheckAt func(time.Time)) unansweredRequestAges {
	var s unansweredRequestAges
	for _, conn := range e.conns {
		if len(conn.pendingRequests) == 0 {
			continue
		}
		req := conn.pendingRequests[0]
		since := timing.Latest(req.sentAt, e.processStallEndedAt)
		age, limit := now.Sub(since), l.HangTimeout()
		if since.Equal(e.restEndedAt) {
			limit = max(unusedHangTimeout, l.MaxAnswerTime)
		}
		recheckAt(since.Add(limit))
		if age < limit {
			continue
		}
		if req.streamEndOffset <= conn.tcpStats.BytesAcked && !e.hasRecentPacketLoss(now) {
			if age > s.maxAgeWithoutPacketLoss {
				s.maxAgeWithoutPacketLoss, s.oldestRequestKind = age, req.kind.String()
			}
			continue
		}
		s.maxAgeWithPacketLoss = max(s.maxAgeWithPacketLoss, age)
	}
	return s
}

// unreachableSince returns the time from which the pod's machine may have been unreachable. It returns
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

// hasRecentPacketLoss reports whether any connection to the pod has lost packets recently.
func (e *Evidence) hasRecentPacketLoss(now time.Time) bool {
	return !e.lastPacketLossAt.IsZero() && now.Sub(e.lastPacketLossAt) < PacketLossWindow
}

func (k RequestKind) String() string {
	switch k {
	case KindConnect:
		return "CONNECT"
	case KindServiceRequest:
		return "request"
	}
	return "ping"
}
