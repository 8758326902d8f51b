package services

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

const (
	// longestStall divides stalls from real hangs.
	longestStall = time.Minute
	// maxEventDelay is how late the next event of a stream may be at the end. After that, its client still waits.
	maxEventDelay = 5 * time.Second
)

// Score is what the clients of one run saw.
type Score struct {
	Requests, Failed, BrokenStreams int
	// StillWaiting is the number of clients that lack an answer at the end.
	StillWaiting int
	// Waited adds up how long all requests took beyond their own work, and how late the events of streams were.
	// LongestWait is the most for one request.
	Waited, LongestWait time.Duration
	// HangEndedAfter is the time from the start of a real hang until nine of ten clients that it held up were
	// served again. It is Forever if they never were, and zero if there was no such hang or no such client.
	// HangEndedForRestAfter leaves out the requests that the server had begun, which get a minute on purpose.
	HangEndedAfter, HangEndedForRestAfter time.Duration
}

// Errors returns how often a client got an error.
func (s Score) Errors() int { return s.Failed + s.BrokenStreams }

func (s Score) String() string {
	text := fmt.Sprintf("%d of %d requests failed, %d streams broke, %d clients still wait; waited %.0f s, at most %.1f s",
		s.Failed, s.Requests, s.BrokenStreams, s.StillWaiting, s.Waited.Seconds(), s.LongestWait.Seconds())
	switch {
	case s.HangEndedAfter == Forever:
		text += "; the hang never ended"
	case s.HangEndedAfter > 0:
		text += fmt.Sprintf("; the hang ended after %.1f s", s.HangEndedAfter.Seconds())
	}
	return text
}

// finish ends the open requests of a run, and returns its score.
func (s *simulation) finish() (score Score) {
	for _, c := range s.clients {
		waits := false
		for _, r := range c.open {
			if r.kind == streamRequest && s.now-r.nextEventAt < maxEventDelay {
				r.finish(answered, s.now)
				continue
			}
			r.finish(unanswered, s.now)
			waits = true
		}
		if waits {
			score.StillWaiting++
		}
		for _, r := range c.sent {
			score.add(r)
		}
	}
	score.HangEndedAfter = s.hangEndedAfter(func(r *request) bool { return r.kind == longRequest }) // it is the stall's cause
	score.HangEndedForRestAfter = s.hangEndedAfter(func(r *request) bool { return r.kind == longRequest || s.wasBegun(r) })
	return score
}

func (s *Score) add(r *request) {
	s.Waited += r.waited
	if r.kind == streamRequest {
		if r.outcome == wasReset {
			s.BrokenStreams++
		} else if r.hasFailed() {
			s.Failed++
		}
		return
	}
	s.Requests, s.LongestWait = s.Requests+1, max(s.LongestWait, r.waited)
	if r.hasFailed() {
		s.Failed++
	}
}

func (s *simulation) hangEndedAfter(isExempt func(*request) bool) time.Duration {
	f := s.world.Fault
	if !f.isStall() || f.Length < longestStall {
		return 0
	}
	var times []time.Duration
	for _, c := range s.clients {
		if at, wasHeldUp := c.servedAgainAt(isExempt); wasHeldUp {
			times = append(times, at)
		}
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	if at := times[(9*len(times)+9)/10-1]; at < Forever {
		return at - f.At
	}
	return Forever
}

// servedAgainAt returns when a client got its first answer after the last of its requests that a stall held up.
func (c *client) servedAgainAt(isExempt func(*request) bool) (at time.Duration, wasHeldUp bool) {
	var heldUntil time.Duration
	for _, r := range c.sent {
		if r.wasStalled && !isExempt(r) {
			heldUntil = max(heldUntil, r.endedAt)
		}
	}
	at = Forever
	for _, r := range c.sent {
		if r.firstAnswerAt > heldUntil {
			at = min(at, r.firstAnswerAt)
		}
	}
	return at, heldUntil > 0
}

// countHarmed returns how many requests and streams fail or never end in a run, but finish in its twin.
func countHarmed(with, twin *simulation) (harmed int) {
	for i, c := range with.clients {
		for _, r := range c.sent {
			if r.outcome != answered && twin.clients[i].hasFinished(r.number) {
				harmed++
			}
		}
	}
	return harmed
}

// hasFinished reports whether a request got its answer. If the client has skipped the request, the one counts
// that it was waiting for instead.
func (c *client) hasFinished(number int) bool {
	i, wasSent := slices.BinarySearchFunc(c.sent, number, func(r *request, n int) int { return cmp.Compare(r.number, n) })
	if !wasSent {
		i--
	}
	return i >= 0 && c.sent[i].outcome == answered
}

// countLostBegun returns how many requests were reset that the server had begun before a stall of less than
// longestStall, or that were its cause. Streams don't count, because a server never finishes them.
func (s *simulation) countLostBegun() (lost int) {
	f := s.world.Fault
	if !f.isStall() || f.Length >= longestStall {
		return 0
	}
	for _, c := range s.clients {
		for _, r := range c.sent {
			if s.wasBegun(r) && r.outcome == wasReset {
				lost++
			}
		}
	}
	return lost
}

// wasBegun reports whether the server began a request before the fault, or the request is its cause.
func (s *simulation) wasBegun(r *request) bool {
	at := s.world.Fault.At
	return r.isRead && (r.kind == longRequest || r.kind == usualRequest && r.readAt <= at && r.endedAt > at)
}

// countClosedServed returns how many connections of clients Rollcall has closed although no stall kept their
// server from serving them.
func (s *simulation) countClosedServed() (closed int) {
	for _, c := range s.conns {
		if _, isClient := c.peer.(*client); isClient && c.isClosedByRollcall && !c.wasStalled {
			closed++
		}
	}
	return closed
}
