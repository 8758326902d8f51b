package sim

import (
	"maps"
	"reflect"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

// recordWriteInterval is how often a server writes its record at most, as in package server.
const recordWriteInterval = 100 * time.Millisecond

// scheduleRecordWrite writes the server's record soon, because it may have changed.
func (s *simServer) scheduleRecordWrite() {
	if s.writeQueued || s.dead {
		return
	}
	s.writeQueued = true
	s.cluster.scheduleAt(max(s.cluster.now, s.lastWriteAt+recordWriteInterval), s, eventServerWriteRecord, int64(s.instance))
}

// writeRecord writes the record if it has changed.
func (s *simServer) writeRecord() {
	r := s.buildRecord()
	if r.QueueDelay > 0 { // check later whether the queue delay has fallen
		s.cluster.scheduleAfter(time.Second, s.scheduleRecordWrite)
	}
	if reflect.DeepEqual(r, s.lastRecord) {
		return
	}
	s.lastRecord, s.lastWriteAt = r, s.cluster.now
	s.writeSeq++
	instance, write := s.instance, s.writeSeq
	s.cluster.etcd.write(s.location, func() bool { return s.instance == instance }, func() {
		if l := s.cluster.etcd.leases[s.id]; l.live && l.instance == instance && write > s.appliedWriteSeq { // writes use one connection, so they arrive in order
			s.appliedWriteSeq = write
			s.cluster.etcd.putServerRecord(s.id, r)
		}
	})
}

func (s *simServer) buildRecord() record.Server {
	r := record.Server{
		Incarnation: s.cluster.incarnations[s.instance], Address: s.name, Node: nodeName(s.location), Zone: zoneName(s.cluster.net.zoneOf(s.location)),
		Capacity: s.cluster.cfg.Capacity, Sessions: map[string]int{installation.Namespace + "/" + clientsPresence: max(0, s.sessionCount)},
		QueueDelay: s.delayBucket.Update(s.queueDelay(), s.currentTick()), EndedSessions: s.endedSessions, Takeovers: maps.Clone(s.takeovers), Drain: s.drain.Progress(),
	}
	return r
}

// observeAnswerTime notes how long an answer took.
func (s *simServer) observeAnswerTime(d time.Duration) {
	s.answerTimes.Advance(s.currentTick())
	s.answerTimes.Observe(d)
	s.scheduleRecordWrite()
}

// queueDelay returns the longest answer time of the last second.
func (s *simServer) queueDelay() time.Duration {
	s.answerTimes.Advance(s.currentTick())
	return s.answerTimes.Worst()
}

func (s *simServer) currentTick() session.Tick {
	return session.Tick(s.cluster.now / session.TickLength)
}
