package sim

import (
	"maps"
	"reflect"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

// announceEvery is how often a server writes its record at most, as in package server.
const announceEvery = 100 * time.Millisecond

// touch writes the record soon, because it may have changed.
func (s *server) touch() {
	if s.touched || s.dead {
		return
	}
	s.touched = true
	s.w.at(max(s.w.now, s.wrote+announceEvery), s, serverAnnounce, int64(s.life))
}

// announce writes the record if it has changed.
func (s *server) announce() {
	r := s.record()
	if r.QueueDelay > 0 { // check later whether the queue delay has fallen
		s.w.after(time.Second, s.touch)
	}
	if reflect.DeepEqual(r, s.announced) {
		return
	}
	s.announced, s.wrote = r, s.w.now
	s.writes++
	life, write := s.life, s.writes
	s.w.etcd.write(s.place, func() bool { return s.life == life }, func() {
		if l := s.w.etcd.leases[s.id]; l.live && l.life == life && write > s.written { // writes use one connection, so they arrive in order
			s.written = write
			s.w.etcd.put(s.id, r)
		}
	})
}

func (s *server) record() record.Server {
	r := record.Server{
		Incarnation: s.w.incarnations[s.life], Address: s.name, Node: nodeName(s.place), Zone: zoneName(s.w.net.zone(s.place)),
		Capacity: s.w.set.Capacity, Sessions: map[string]int{installation.Namespace + "/" + clientsName: max(0, s.count)},
		QueueDelay: s.band.Of(s.queueDelay(), s.tick()), EndedSessions: s.ended, Takeovers: maps.Clone(s.from), Drain: s.drain.Progress(),
	}
	return r
}

// observe notes how long an answer took.
func (s *server) observe(d time.Duration) {
	s.answers.Advance(s.tick())
	s.answers.Observe(d)
	s.touch()
}

// queueDelay returns the longest answer time of the last second.
func (s *server) queueDelay() time.Duration {
	s.answers.Advance(s.tick())
	return s.answers.Worst()
}

func (s *server) tick() session.Tick { return session.Tick(s.w.now / session.TickLength) }
