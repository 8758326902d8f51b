package probe

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Limits say when a server is overloaded. They come from its Presence.
type Limits struct {
	// AnswerTime is the longest time in which a healthy server answers.
	AnswerTime time.Duration
	// Window is how long answers must be late before the server counts as slow. After that, answers
	// must be in time for just as long before the server no longer counts as slow.
	Window time.Duration
}

// HungAfter returns how long a question must be unanswered before the server counts as hung. It is
// never shorter than the time that the server may take.
func (l Limits) HungAfter() time.Duration { return max(HungAfter, l.AnswerTime) }

// Judgement is the state of the server, as the probe sees it.
type Judgement struct {
	Band wire.ProbeResult // empty before anything is known
	// Since is when the band last changed.
	Since time.Time
	// Detail explains the band. The text is from when the band last changed.
	Detail string
	// Next is when to call Judge again even if nothing happens. Zero means that there is no such
	// time.
	Next time.Time
}

// Judge returns the state of the server. prev is the last result, or the zero value. If answers
// don't show that the server has recovered, the band stays.
//
// The order of the cases matters. Certain evidence comes first. Then come problems of the network,
// because they can look like a slow server.
func (e *Evidence) Judge(l Limits, prev Judgement, now time.Time) Judgement {
	j := Judgement{}
	enter := func(b wire.ProbeResult, format string, a ...any) Judgement {
		j.Band = b
		if b == prev.Band {
			j.Since, j.Detail = prev.Since, prev.Detail
			return j
		}
		j.Since, j.Detail = now, fmt.Sprintf(format, a...)
		return j
	}
	again := func(t time.Time) {
		if t.After(now) && (j.Next.IsZero() || t.Before(j.Next)) {
			j.Next = t
		}
	}
	keep := func() Judgement { return enter(prev.Band, "") }

	s := e.silence(l.HungAfter(), now, again)
	trouble := e.trouble()
	lost := !trouble.IsZero() && now.Sub(timing.Latest(trouble, e.reached, e.stall)) >= HungAfter
	if !trouble.IsZero() {
		again(timing.Latest(trouble, e.reached, e.stall).Add(HungAfter))
	}
	rough := e.rough(now)
	again(e.disturbed.Add(Quiet))
	// Judge must run again when answers have been late for the whole window, and when the last late
	// answer is older than the window.
	again(timing.Latest(e.inTime, e.began, e.stall).Add(l.Window))
	again(e.late.Add(l.Window))

	switch {
	case s.hung > 0:
		return enter(wire.ProbeHung, "the oldest %s has been unanswered for %.2fs, although the kernel acknowledged it", s.what, s.hung.Seconds())
	case e.turned >= turnedAway && !rough:
		// The server's accept queue may be full, or a new firewall rule may block connections. The
		// kernel of its node knows which (see internal/severer/sockethealth).
		return enter(wire.ProbeUnreachable, "new connections get no answer, although an existing one still works")
	case e.refused && len(e.links) == 0:
		if e.broken >= 2 {
			return enter(wire.ProbeRefused, "it closes connections before it answers")
		}
		return enter(wire.ProbeRefused, "connection refused")
	case lost:
		return enter(wire.ProbeUnreachable, "nothing has come from it for %.2fs", now.Sub(timing.Latest(trouble, e.reached)).Seconds())
	case s.lossy > 0:
		return enter(wire.ProbeLossy, "unanswered for %.2fs, but the network loses packets", s.lossy.Seconds())
	case e.local:
		return enter(wire.ProbeLossy, "this node can't open connections")
	}

	lateFor := now.Sub(timing.Latest(e.inTime, e.began, e.stall))
	lately := !e.late.IsZero() && now.Sub(e.late) < l.Window
	if e.lates >= slowAnswers && lately && lateFor >= l.Window {
		if rough {
			return enter(wire.ProbeLossy, "answers have been late for %.2fs, but the network loses packets", lateFor.Seconds())
		}
		if e.wrong != "" {
			if wire.AnsweredError(prev.Band, prev.Detail) == "" {
				prev.Band = "" // report the errors, although the band stays the same
			}
			return enter(wire.ProbeSlow, "%s%s", wire.ErrorAnswerPrefix, e.wrong)
		}
		return enter(wire.ProbeSlow, "every answer for %.2fs took longer than %v", lateFor.Seconds(), l.AnswerTime)
	}
	if e.why != "" {
		if prev.Detail != e.why {
			prev.Band = "" // report the new reason, although the band stays the same
		}
		return enter(wire.ProbeNotSent, "%s", e.why)
	}

	answered := timing.Latest(e.inTime, e.late)
	if prev.Band != "" && prev.Band != wire.ProbeOK && !answered.After(prev.Since) {
		return keep()
	}
	switch prev.Band {
	case wire.ProbeHung, wire.ProbeSlow:
		if (lately || e.lates > 0) && e.wrong != "" {
			return enter(wire.ProbeSlow, "%s%s", wire.ErrorAnswerPrefix, e.wrong)
		}
		if lately || e.lates > 0 {
			return enter(wire.ProbeSlow, "answers come again, but take longer than %v", l.AnswerTime)
		}
	case wire.ProbeLossy:
		if rough {
			return keep()
		}
	case wire.ProbeOK:
		return keep()
	}
	if e.inTime.IsZero() || e.lates > 0 {
		return keep()
	}
	return enter(wire.ProbeOK, "")
}

// slowAnswers is how many late answers in a row make a server slow. Fewer could come from a short
// problem of the network.
const slowAnswers = 3

// turnedAway is how many attempts to connect must fail in a row before new connections count as
// impossible. Each attempt sends two SYN packets.
const turnedAway = 2

// silent is how long the server hasn't answered a question. If several connections wait, the longest
// time counts. Zero: none has waited for longer than the limit.
type silent struct {
	hung, lossy time.Duration
	what        string
}

func (e *Evidence) silence(limit time.Duration, now time.Time, again func(time.Time)) silent {
	var s silent
	for _, l := range e.links {
		if len(l.pending) == 0 {
			continue
		}
		q := l.pending[0]
		since := timing.Latest(q.sent, e.stall)
		age := now.Sub(since)
		again(since.Add(limit))
		if age < limit {
			continue
		}
		if q.end <= l.kernel.Acked && !e.rough(now) {
			if age > s.hung {
				s.hung, s.what = age, q.kind.String()
			}
			continue
		}
		s.lossy = max(s.lossy, age)
	}
	return s
}

// trouble returns the time from which the server's machine may have been unreachable. It returns
// zero if nothing is unacknowledged and no attempt to connect has failed.
func (e *Evidence) trouble() time.Time {
	first := e.failing
	for _, l := range e.links {
		if u := l.unacked(); !u.IsZero() && (first.IsZero() || u.Before(first)) {
			first = u
		}
	}
	return first
}

// rough reports whether any connection to the server has lost packets recently.
func (e *Evidence) rough(now time.Time) bool {
	return !e.disturbed.IsZero() && now.Sub(e.disturbed) < Quiet
}

func (k Kind) String() string {
	switch k {
	case Connect:
		return "CONNECT"
	case Request:
		return "request"
	}
	return "ping"
}
