// Package suspicion decides from pings and connections whether a node is alive. It tells a dead
// node from a dead agent: a node that is alive still answers TCP on a port that was open before. It
// does no I/O. In the agent, agent/peers feeds it.
package suspicion

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// PingEvery is the time between pings of an agent that answers, and DoubtEvery of one that
	// doesn't. With these values, a silent node counts as dead after 1.6 to 2.3 s. An idle agent
	// uses most of its CPU time for pings, so more of them cost noticeably.
	PingEvery  = 800 * time.Millisecond
	DoubtEvery = 80 * time.Millisecond
	// PingsUntilSuspect is how many pings in a row must stay unanswered before the node is suspect. If
	// 30 % of packets are lost, half of the pings fail. Then 1 in 250 series of this length fails by
	// chance.
	PingsUntilSuspect = 8
	// PingsUntilDecided is how many pings in a row must stay unanswered before the node can be called
	// dead, or its agent down.
	PingsUntilDecided = 15
	// After DialsAfter unanswered pings, the agent also tries TCP connections to the node. Every
	// DialEvery, it tries each Way once.
	DialsAfter = 4
	DialEvery  = 250 * time.Millisecond
	// DialTimeout limits such an attempt.
	DialTimeout = 500 * time.Millisecond
	// DialsUntilDead is how many attempts in a row must fail before the node counts as dead. This
	// applies to each Way that worked before.
	DialsUntilDead = 3
	// settledEvery is the time between pings, and between attempts to connect, after the decision.
	settledEvery = time.Second
	// During the first returnsWithin of a failure, a node gets a ping every returnEvery even after the
	// decision. If it returns in this time, its connections must not be closed.
	returnEvery, returnsWithin = 200 * time.Millisecond, 10 * time.Second
	// gossipDecides is the longest time until memberlist declares a silent agent dead. Such an agent
	// answers neither UDP nor TCP. If memberlist still counts an agent as alive after that, only UDP
	// is blocked.
	gossipDecides = 10 * time.Second
)

// Subject is what one agent knows about one node. Methods record what happened. Word returns the
// conclusion, and Next what to do next.
type Subject struct {
	word   wire.NodeState
	since  time.Time
	detail string

	// unanswered is the number of unanswered pings in a row. The first of them was sent at doubted.
	unanswered int
	doubted    time.Time
	ways       [Ways]way
	// jitter is added to CheckEvery.
	jitter time.Duration

	pingAt, dialAt time.Time
	// asked is when the last ping was sent. A probe of memberlist that was answered counts too.
	asked time.Time
	left  bool // the agent said goodbye in gossip
	// counted means that gossip counts the agent as alive.
	counted bool
	// woke is the end of the last stall of this process. Pings from before it may be unanswered
	// only because of the stall.
	woke time.Time
}

// NewSubject returns a Subject without a conclusion. With different jitter, many Subjects don't
// check ports at the same moment.
func NewSubject(now time.Time, jitter time.Duration) *Subject {
	s := &Subject{pingAt: now, jitter: jitter}
	for w := range s.ways {
		s.ways[w].usual = ContactUnknown
	}
	return s
}

// Word returns the conclusion. ok is false while there is none.
func (s *Subject) Word() (w wire.Suspicion, ok bool) {
	return wire.Suspicion{State: s.word, Since: s.since, Detail: s.detail}, s.word != ""
}

// Next returns when to ping, and when to try to connect. If dial is zero, no connection is due.
func (s *Subject) Next() (ping, dial time.Time) { return s.pingAt, s.dialAt }

// Pinging records that a ping is sent now.
func (s *Subject) Pinging(now time.Time) {
	s.asked = now
	s.pingAt = now.Add(PingEvery)
	switch {
	case s.settled() && s.unanswered > 0 && now.Sub(s.doubted) < returnsWithin:
		s.pingAt = now.Add(returnEvery)
	case s.settled():
		s.pingAt = now.Add(settledEvery)
	case s.unanswered > 0:
		s.pingAt = now.Add(DoubtEvery)
	}
}

// Dialing records that attempts to connect start now, one for each Way.
func (s *Subject) Dialing(now time.Time) {
	switch {
	case s.unanswered < DialsAfter:
		s.dialAt = now.Add(CheckEvery + s.jitter)
	case s.settled() && !s.turning():
		s.dialAt = now.Add(settledEvery)
	default:
		s.dialAt = now.Add(DialEvery)
	}
}

// turning reports whether a port that was open has stopped answering, but not for long enough to
// count.
func (s *Subject) turning() bool {
	for w := range s.ways {
		if way := &s.ways[w]; way.counts() && way.silent > 0 && !way.dead() {
			return true
		}
	}
	return false
}

// Forget drops what is known about a Way, because its address has changed.
func (s *Subject) Forget(w Way) {
	s.ways[w] = way{usual: ContactUnknown}
	if s.unanswered == 0 && s.word == wire.NodeAlive {
		s.dialAt = s.pingAt
	}
}

// Ponged records the end of a ping. sent is when it was sent. An answer proves that the node is alive.
func (s *Subject) Ponged(answered bool, sent, now time.Time) {
	if answered {
		s.left = false
		s.trust(now)
		s.say(wire.NodeAlive, "", now)
		return
	}
	if sent.Before(s.woke) {
		s.pingAt = now
		return
	}
	if s.unanswered++; s.unanswered == 1 {
		s.doubted = sent
	}
	if s.unanswered == 1 && !s.settled() {
		s.pingAt = now
	}
	if s.unanswered == DialsAfter && !s.left {
		s.dialAt = now
	}
	s.decide(now)
}

// Answered records that the agent answered a probe of memberlist. sent is when memberlist sent the
// probe. The answer counts like that of a ping. It is ignored if the probe is older than the last
// ping, or than the first unanswered one.
func (s *Subject) Answered(sent, now time.Time) {
	news := s.asked
	if s.unanswered > 0 {
		news = s.doubted
	}
	if !sent.After(news) {
		return
	}
	s.Ponged(true, sent, now)
	if sent.After(s.asked) {
		s.asked = sent
		s.pingAt = sent.Add(PingEvery)
	}
}

// Contacted records the end of an attempt to connect that began at sent.
func (s *Subject) Contacted(w Way, c Contact, sent, now time.Time) {
	way := &s.ways[w]
	if s.unanswered < DialsAfter {
		if c == ContactNone && (s.unanswered > 0 || sent.Before(s.woke)) {
			return // the node may have died, or this process was stalled
		}
		if way.check(c); way.retry() {
			s.dialAt = timing.Earliest(s.dialAt, now.Add(RecheckEvery))
		}
		return
	}
	if sent.Before(s.doubted) {
		return // this check began before the first unanswered ping
	}
	if c == ContactNone && sent.Before(s.woke) {
		s.dialAt = now
		return
	}
	way.attempt(c)
	s.decide(now)
}

// Gossiped records the state of the agent in gossip. If gossip has lost the agent, a ping follows at
// once. If the agent has left, no ping has to confirm it. Otherwise gossip counts the agent as alive.
func (s *Subject) Gossiped(lost, left bool, now time.Time) {
	s.counted = !lost && !left
	switch {
	case left && !s.left:
		s.left = true
		s.say(wire.NodeLeft, "it said goodbye", now)
	case lost && s.unanswered == 0 && now.Before(s.pingAt):
		s.pingAt = now
	}
}

// Stalled records a stall of this process that ended at now. Unanswered pings and connections from
// before don't count, and are repeated at once.
func (s *Subject) Stalled(now time.Time) { s.woke = now }

func (s *Subject) trust(now time.Time) {
	if s.unanswered >= DialsAfter || s.word != wire.NodeAlive {
		s.dialAt = now // check the ports again, they may have changed
	}
	s.unanswered = 0
	for w := range s.ways {
		s.ways[w].trust()
	}
	if at := now.Add(PingEvery); s.pingAt.After(at) {
		s.pingAt = at
	}
}

func (s *Subject) settled() bool {
	switch s.word {
	case wire.NodeDead, wire.NodeAgentDown, wire.NodeLeft, wire.NodeSilent, wire.NodeNoUDP:
		return true
	}
	return false
}

// decide draws conclusions from unanswered pings. It ignores an agent that said goodbye, because such
// an agent doesn't answer any more.
func (s *Subject) decide(now time.Time) {
	if s.left {
		return
	}
	silent := fmt.Sprintf("%d pings unanswered in %.2fs", s.unanswered, now.Sub(s.doubted).Seconds())
	if s.unanswered >= PingsUntilDecided {
		switch machine(&s.ways) {
		case wire.NodeDead:
			s.say(wire.NodeDead, silent+", and ports that were open don't answer", now)
			return
		case wire.NodeSilent:
			s.say(wire.NodeSilent, silent+", and no port there can tell whether the machine lives", now)
			return
		case wire.NodeAgentDown:
			s.agentDown(silent, now)
			return
		}
	}
	if s.unanswered >= PingsUntilSuspect && !s.settled() {
		s.say(wire.NodeSuspect, silent, now)
	}
}

// agentDown reports that the node is alive, and what is wrong with its agent.
func (s *Subject) agentDown(silent string, now time.Time) {
	port := &s.ways[Agent]
	accepts := port.shown == ContactMade && port.silent == 0
	switch {
	case accepts && s.counted && now.Sub(s.doubted) >= gossipDecides:
		for w := range s.ways { // the agent works, so these results show which ports are usually open
			s.ways[w].check(s.ways[w].shown)
		}
		s.say(wire.NodeNoUDP, silent+", but it answers gossip over TCP", now)
		return
	case accepts && !s.counted:
		port.hangs = true
	}
	if s.word != wire.NodeNoUDP || !s.counted {
		s.say(wire.NodeAgentDown, silent+", but the machine answers TCP", now)
	}
}

func (s *Subject) say(w wire.NodeState, detail string, now time.Time) {
	if s.word == w {
		return
	}
	s.word, s.since, s.detail = w, now, detail
}
