package services

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

const (
	// A fault that keeps an application from answering is a stall if it is shorter than longestStall. Otherwise it is a real
	// hang.
	longestStall = time.Minute
	// maxEventDelay is how late the next event of a stream may be at the end of a run. If the event is later, the
	// stream's client counts in Score.StillWaiting.
	maxEventDelay = 5 * time.Second
)

// Score is what the clients of one run saw.
type Score struct {
	Requests, Failed, BrokenStreams int
	// StillWaiting is the number of clients that lack an answer at the end.
	StillWaiting int
	// Waited adds up how long all requests took beyond their own work, and how late the events of streams were. It
	// includes the time for which an Asker, a Listener or a Watch had no connection.
	// LongestWait is the most for one request.
	Waited, LongestWait time.Duration
	// HangEndedAfter is the time from the start of a real hang until nine of ten clients that it held up were
	// served again. It is Forever if they never were, and zero if there was no such hang or no such client.
	HangEndedAfter time.Duration
	// Restarts is how often a liveness probe has made the kubelet end a container.
	Restarts int
}

// Errors returns how often a client got an error.
func (s Score) Errors() int { return s.Failed + s.BrokenStreams }

func (s Score) String() string {
	text := fmt.Sprintf("%d of %d requests failed, %d streams broke, %d clients still wait; waited %.0f s, at most %.1f s",
		s.Failed, s.Requests, s.BrokenStreams, s.StillWaiting, s.Waited.Seconds(), s.LongestWait.Seconds())
	if s.Restarts > 0 {
		text += fmt.Sprintf("; %d restarts", s.Restarts)
	}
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
		c.countDowntime()
		score.Waited += c.idleDowntime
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
	for _, p := range s.pods {
		score.Restarts += p.terminations
	}
	score.HangEndedAfter = s.hangEndedAfter()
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

func (s *simulation) hangEndedAfter() time.Duration {
	f := s.world.Fault
	if !f.isStall() || f.Length < longestStall {
		return 0
	}
	var times []time.Duration
	for _, c := range s.clients {
		if at, wasHeldUp := c.servedAgainAt(); wasHeldUp {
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
func (c *client) servedAgainAt() (at time.Duration, wasHeldUp bool) {
	var heldUntil time.Duration
	for _, r := range c.sent {
		switch {
		case r.kind == longRequest: // it is the stall's cause
		case r.wasStalled:
			heldUntil = max(heldUntil, r.endedAt)
		default:
			heldUntil = max(heldUntil, r.rescuedAt)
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

// countHarmed returns how many requests and streams fail or never end in the run with Rollcall, but finish in its twin,
// the same run without Rollcall. inReconnects is how many of them were under way on a session that Rollcall has closed.
func countHarmed(with, twin *simulation) (harmed, inReconnects int) {
	for i, c := range with.clients {
		for _, r := range c.sent {
			if r.outcome == answered || !twin.clients[i].wasAnswered(r.number) {
				continue
			}
			harmed++
			if r.outcome == wasReset && r.conn.isSession() && r.conn.isClosedByRollcall {
				inReconnects++
			}
		}
	}
	return harmed, inReconnects
}

// countUndelivered returns how many messages of Askers the application reads only in the other run. unsent is how many of
// them never had a connection in this run.
func countUndelivered(run, other *simulation) (undelivered, unsent int) {
	for i, c := range run.clients {
		for _, r := range c.sent {
			n, wasSent := other.clients[i].findSent(r.number)
			if r.isDelivered || !wasSent || !other.clients[i].sent[n].isDelivered {
				continue
			}
			undelivered++
			if r.conn == nil {
				unsent++
			}
		}
	}
	return undelivered, unsent
}

func (c *client) findSent(number int) (index int, wasSent bool) {
	return slices.BinarySearchFunc(c.sent, number, func(r *request, n int) int { return cmp.Compare(r.number, n) })
}

// wasAnswered reports whether the request with a number got its answer. A client skips requests while it waits for
// an earlier one. For a skipped request, wasAnswered looks at the last one that the client sent before it.
func (c *client) wasAnswered(number int) bool {
	i, wasSent := c.findSent(number)
	if !wasSent {
		i--
	}
	return i >= 0 && c.sent[i].outcome == answered
}

// countResets counts the connections of clients that Rollcall has reset, and for which matches returns true.
func (s *simulation) countResets(matches func(*conn) bool) (resets int) {
	for _, c := range s.conns {
		if _, isClient := c.caller.(*client); isClient && c.isClosedByRollcall && matches(c) {
			resets++
		}
	}
	return resets
}

// countClosedSessions returns how many sessions Rollcall has closed, and the most of one client.
func (s *simulation) countClosedSessions() (all, most int) {
	byClient := map[caller]int{}
	for _, c := range s.conns {
		if c.isSession() && c.isClosedByRollcall && !c.wasLeftAtReset {
			byClient[c.caller]++
			all, most = all+1, max(most, byClient[c.caller])
		}
	}
	return all, most
}

// countLostBegun counts the requests that the application had read, and that Rollcall reset before the stall had lasted
// for longestStall. Streams don't count, because an application never finishes them.
func (s *simulation) countLostBegun() (lost int) {
	for _, c := range s.clients {
		for _, r := range c.sent {
			if r.isRead && r.kind != streamRequest && r.outcome == wasReset && r.conn.isClosedByRollcall && r.conn.stallAtReset < longestStall {
				lost++
			}
		}
	}
	return lost
}
