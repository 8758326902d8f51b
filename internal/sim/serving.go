package sim

import (
	"slices"
	"time"
)

// connectRate is how many clients can connect per second, and in one burst. It is the default of the flag
// --connect-rate.
const connectRate = 2000

// bucket limits how many clients connect. It follows the rules of admission in package server.
type bucket struct {
	rate, burst, level float64
	at                 time.Duration // when level was last updated
	promised           time.Duration // the latest time at which a refused client was told to come back
}

// take accepts a client, or returns how long the client must wait.
func (b *bucket) take(now time.Duration) (wait time.Duration, ok bool) {
	b.level = min(b.burst, b.level+(now-b.at).Seconds()*b.rate)
	b.at = now
	if b.level >= 1 {
		b.level--
		return 0, true
	}
	b.promised = max(b.promised, now) + time.Duration(float64(time.Second)/b.rate)
	if b.promised > now+30*time.Second {
		b.promised = now + 15*time.Second
	}
	return b.promised - now, false
}

// connack is the answer to a client that connects.
type connack struct {
	refused   bool
	wait      time.Duration // when to try again. 0: use another server
	reference int           // the other server. -1: any
}

// admit receives a CONNECT.
func (s *server) admit(c *client, gen uint32) {
	if !s.responds() {
		life := s.life
		s.hold(func() {
			if s.life == life {
				s.admit(c, gen)
			}
		})
		return
	}
	var a connack
	if to, all := s.drain.RedirectTarget(); all && !s.drain.Stranded(s.w.time(), c.key(), c.lease()) {
		a = connack{refused: true, reference: s.w.target(to)}
	} else if wait := s.drain.RetryAfter(s.w.rnd.Float64()); wait > 0 {
		a = connack{refused: true, wait: wait}
	} else if wait, ok := s.admitted.take(s.w.now); !ok {
		a = connack{refused: true, wait: wait}
	} else if s.count >= s.w.set.Capacity+s.w.set.Capacity/4 {
		a = connack{refused: true, wait: 5 * time.Second}
	} else if c.gen != gen || c.state != clientDialling {
		return // the client has given up
	} else {
		s.attach(c)
	}
	s.answer(costConnect, func() bool { return c.gen == gen }, func() { c.reply(s, gen, a) })
}

// attach gives a client a session, and records that in etcd.
func (s *server) attach(c *client) {
	if c.table == s.life && c.slot >= 0 {
		c.seen = s.w.now
	} else {
		c.detach()
		c.table, c.slot, c.seen = s.life, int32(len(s.sessions)), s.w.now
		s.sessions = append(s.sessions, c)
		if !slices.Contains(c.counted, s.life) {
			c.counted = append(c.counted, s.life)
			s.count++
		}
		s.touch()
		if !c.agent {
			s.w.out.loaded(s)
		}
	}
	c.arrival++
	arrival, life, why := c.arrival, s.life, c.why
	s.expireAt(c.seen+c.cfg.lease, c)
	s.w.etcd.write(s.place, func() bool { return s.life == life }, func() { s.recorded(c, arrival, life, why) })
}

// recorded is called when etcd has the record of a session.
func (s *server) recorded(c *client, arrival int32, life int, why reason) {
	if c.arrival != arrival { // the client has connected again since
		if s.life == life { // a process that has ended counts no sessions
			s.dropped(c)
		}
		return
	}
	was := c.owner
	c.owner = life
	s.w.owned[was]--
	s.w.owned[life]++
	if c.offline {
		c.offline = false
	} else if was != 0 && was != life {
		from := s.w.incarnations[was]
		t := s.from[from]
		if c.agent && why == leftLate {
			why = leftBroken // the agent has already reported the late answers as an observer
		}
		switch why {
		case leftDirected:
			t.Directed++
		case leftLate:
			t.Late++
		case leftBroken:
			t.Broken++
		default:
			t.Severed++
		}
		s.from[from] = t
		s.touch()
		if old := s.w.ofLife(was); old != nil {
			old.dropped(c)
		}
	}
	if c.agent {
		s.w.etcd.beat(int(c.node), int(c.half), life, false)
	}
}

// dropped is called when another server has taken over a session. The watch of etcd shows that to this server.
func (s *server) dropped(c *client) {
	life := s.life
	s.w.after(time.Millisecond, func() {
		if s.life != life || c.table == life || !s.runs(call(func() { s.dropped(c) }), 0, 0) { // the client may be back
			return
		}
		s.discount(c)
	})
}

// discount stops counting the session of a client.
func (s *server) discount(c *client) {
	if i := slices.Index(c.counted, s.life); i >= 0 {
		c.counted = slices.Delete(c.counted, i, i+1)
		s.count--
		s.touch()
	}
}

// expireAt adds an event that checks whether a client was silent for too long.
func (s *server) expireAt(at time.Duration, c *client) {
	s.w.at(at, s, serverExpire, int64(c.id)|int64(c.arrival)<<32)
}

// expire marks a client offline if it was silent for too long.
func (s *server) expire(id, arrival int32) {
	c := s.w.clients[id]
	if c.arrival != arrival || c.table != s.life || c.owner != s.life {
		return
	}
	due := max(c.seen, s.woke) + c.cfg.lease
	switch {
	case s.hung:
		s.expireAt(s.w.now+time.Second, c)
	case due > s.w.now:
		s.expireAt(due, c)
	case s.w.etcd.away || s.w.cut(s.place, s.w.net.store()):
		s.expireAt(s.w.now+time.Second, c)
	default:
		life := s.life
		s.w.etcd.write(s.place, func() bool { return s.life == life }, func() {
			if c.arrival != arrival || c.owner != life {
				return
			}
			c.detach()
			s.ended++
			s.touch()
			s.discount(c)
			c.declareOffline()
		})
	}
}
