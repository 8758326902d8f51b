package sim

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/drain"
	"github.com/rollcall-dev/rollcall/server/vitals"
)

// server is a heartbeat server. One event loop answers all packets.
type server struct {
	process // life is an index of world.lifeOf here, and 0 while the server is dead
	id      int
	name    string // "namespace/pod"

	// The event loop.
	hung    bool          // the event loop is blocked, but the rest of the process works
	held    []func()      // what has arrived since the event loop was blocked
	delay   time.Duration // every answer is sent this much later
	factor  float64       // packets cost this many times their normal CPU time
	busy    time.Duration // when the event loop has finished its current work
	jobs    []job         // packets that wait for the event loop
	working bool          // an event to take the next job is queued

	// Sessions.
	sessions []*client
	count    int // number of sessions, as far as the server knows
	ended    int // number of clients that it has declared offline
	admitted bucket
	from     map[string]record.TakeoverCounts
	woke     time.Duration // when it last resumed after a suspension. No session expires within a lease after that.

	// The record in etcd.
	answers   vitals.Answers
	band      vitals.Band   // rounds the queue delay for the record
	announced record.Server // the record as last written
	wrote     time.Duration // when the record was last written
	writes    int           // number of writes of the record
	written   int           // number of the last write that has reached etcd
	touched   bool          // an event to write the record is queued

	// The directive.
	drain   *drain.Drain
	telling bool // an event to tell the next clients is queued
}

// These are the events of a server.
const (
	serverKeepAlive = iota
	serverAnnounce
	serverExpire // the argument has the number of the client and its arrival
	serverDrain
	serverWork
)

func (w *world) newServer(i int) *server {
	s := &server{id: i, name: serverName(i), factor: 1}
	s.process = process{w: w, place: i % w.net.nodes}
	s.begin()
	return s
}

// begin starts the process with an empty state. Only the load from outside
// continues. See doLoad.
func (s *server) begin() {
	s.start()
	s.life = s.w.newLife(s.id)
	s.hung, s.held, s.delay, s.busy, s.jobs, s.working = false, nil, 0, 0, nil, false
	s.count, s.ended, s.sessions = 0, 0, nil
	s.admitted = bucket{rate: connectRate, level: connectRate, burst: connectRate}
	s.from = map[string]record.TakeoverCounts{}
	s.answers, s.band = vitals.Answers{}, vitals.Band{}
	s.drain, s.telling = drain.New(), false
	s.announced, s.touched, s.woke = record.Server{}, false, s.w.now
	s.handle(serverKeepAlive, int64(s.life))
}

// startAgain starts the process if it is dead and its node is running.
func (s *server) startAgain() {
	if s.dead && !s.w.net.dead[s.place] {
		s.begin()
	}
}

// end ends the process, and returns its sessions.
func (s *server) end() []*client {
	sessions := s.sessions
	s.die()
	s.life, s.sessions, s.count, s.held = 0, nil, 0, nil
	for _, c := range sessions {
		c.slot = -1
	}
	return sessions
}

// crash ends the process. The kernel resets its connections.
func (s *server) crash() {
	for _, c := range s.end() {
		c.reset(s)
	}
	s.w.hints.stale = true
	for _, a := range s.w.agents {
		for _, p := range a.probers {
			if p.server == s {
				p.severed()
			}
		}
	}
}

func (s *server) handle(kind int, arg int64) {
	life := int(arg)
	if kind == serverExpire {
		life = s.life
	}
	if life != s.life || !s.runs(s, kind, arg) {
		return
	}
	switch kind {
	case serverKeepAlive:
		s.w.transfer(s.place, s.w.net.store(), func() bool { return s.life == life }, func() { s.w.etcd.renew(s) })
		s.w.at(s.w.now+keepAlive, s, serverKeepAlive, arg)
	case serverAnnounce:
		s.touched = false
		s.announce()
	case serverExpire:
		s.expire(int32(arg), int32(arg>>32))
	case serverDrain:
		s.tell()
	case serverWork:
		s.work()
	}
}

// asked receives a packet of a probe.
func (s *server) asked(c *conn, m message) {
	if s.life != c.life {
		c.reset()
		return
	}
	if !s.responds() {
		s.hold(func() { s.asked(c, m) })
		return
	}
	cost := costPing
	if m.kind == probe.KindConnect {
		cost = costConnect
	}
	s.answer(cost, func() bool { return !c.closed }, func() {
		m.delay = s.queueDelay()
		c.down.send(m, 4)
	})
}
