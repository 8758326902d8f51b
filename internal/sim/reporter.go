package sim

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/agent/suspicion"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// pingTimeout is how long gossip waits for the answer to a ping.
const pingTimeout = gossipEvery * 3 / 8

// subject is a node that an agent observes. The agent's real rules decide when to ping it and what to
// report. Only pings and connections are simulated.
type subject struct {
	a    *agent
	node int
	*suspicion.NodeTracker

	due    time.Time // when the agent should wake up for this node
	posted time.Time // time of the event in the queue. Zero: there is none
	gen    int64     // changes with posted, so that earlier events can be ignored
}

func (s *subject) begin() {
	rnd := s.a.w.rnd
	first, jitter := time.Duration(rnd.Int64N(int64(suspicion.PingInterval))), time.Duration(rnd.Int64N(int64(suspicion.PortCheckInterval/4)))
	s.NodeTracker, s.posted = suspicion.NewNodeTracker(s.a.clock().Add(first), jitter), time.Time{}
	s.post()
}

// These are the events of a subject.
const (
	subjectWake = iota
	subjectPonged
	subjectSilent
	subjectContact // the suspicion.DialResult is added to this kind
)

// handle follows the loop of package peers. arg is when a ping or connection began.
func (s *subject) handle(kind int, arg int64) {
	if kind == subjectWake && arg != s.gen || !s.a.runs(s, kind, arg) {
		return
	}
	now := s.a.clock()
	if s.a.watch.CheckForPause(s.due, now) {
		for _, o := range s.a.subjects {
			o.RecordPause(now)
		}
		s.a.stalledAt()
	}
	sent := epoch.Add(time.Duration(arg))
	switch kind {
	case subjectWake:
		s.posted = time.Time{}
	case subjectPonged, subjectSilent:
		s.RecordPingResult(kind == subjectPonged, sent, now)
	default:
		for w := range suspicion.NumPorts { // the network loses packets to all ports, or to none
			s.RecordDialResult(w, suspicion.DialResult(kind-subjectContact), sent, now)
		}
	}
	ping, dial := s.NextPingAndDial()
	if !ping.After(now) {
		s.RecordPingSent(now)
		s.ping(now)
	}
	if !dial.IsZero() && !dial.After(now) {
		s.RecordDialStarted(now)
		s.dial(now)
	}
	if w, ok := s.Suspicion(); ok {
		s.a.board.SetSuspicion(nodeName(s.node), w)
		s.a.tell()
	}
	s.post()
}

// post adds an event for the next ping or connection.
func (s *subject) post() {
	s.due = timing.Earliest(s.NextPingAndDial())
	if s.due.Equal(s.posted) {
		return
	}
	s.gen++
	s.posted = s.due
	s.a.w.at(s.a.w.now+s.due.Sub(s.a.clock()), s, subjectWake, s.gen)
}

func (s *subject) ping(now time.Time) {
	w, to := s.a.w, s.a.w.agents[s.node]
	sent := int64(now.Sub(epoch))
	if to.running() && w.passes(s.a.place, to.place) && w.passes(to.place, s.a.place) {
		w.at(w.now+2*w.delay(s.a.place, to.place), s, subjectPonged, sent)
		return
	}
	w.at(w.now+pingTimeout, s, subjectSilent, sent)
}

func (s *subject) dial(now time.Time) {
	w, sent := s.a.w, int64(now.Sub(epoch))
	if w.passes(s.a.place, s.node) && w.passes(s.node, s.a.place) {
		w.at(w.now+2*w.delay(s.a.place, s.node), s, subjectContact+int(suspicion.DialAccepted), sent)
		return
	}
	w.at(w.now+suspicion.DialTimeout, s, subjectContact+int(suspicion.DialNoAnswer), sent)
}
