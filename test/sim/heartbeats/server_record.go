package heartbeats

import (
	"maps"
	"reflect"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

// recordWriteInterval is the minimum time between two writes of a server's record to etcd. It equals the
// value in package server.
const recordWriteInterval = 100 * time.Millisecond

// scheduleRecordWrite writes the server's record soon, because it may have changed.
func (s *simServer) scheduleRecordWrite() {
	if s.isRecordWriteScheduled || s.dead {
		return
	}
	s.isRecordWriteScheduled = true
	s.cluster.scheduleAt(max(s.cluster.now, s.lastRecordWriteAt+recordWriteInterval), s, eventServerWriteRecord, int64(s.instanceID))
}

// writeRecord writes the record if it has changed.
func (s *simServer) writeRecord() {
	r := s.buildRecord()
	if r.QueueDelayMillis > 0 { // check later whether the queue delay has fallen
		s.cluster.scheduleAfter(time.Second, s.scheduleRecordWrite)
	}
	if reflect.DeepEqual(r, s.lastRecord) {
		return
	}
	s.lastRecord, s.lastRecordWriteAt = r, s.cluster.now
	s.recordWriteSeq++
	instance, write := s.instanceID, s.recordWriteSeq
	s.cluster.etcd.write(s.networkLocation, func() bool { return s.instanceID == instance }, func() {
		if l := s.cluster.etcd.leases[s.id]; l.isActive && l.holderInstance == instance && write > s.appliedRecordWriteSeq { // writes use one connection, so they arrive in order
			s.appliedRecordWriteSeq = write
			s.cluster.etcd.putServerRecord(s.id, r)
		}
	})
}

func (s *simServer) buildRecord() record.Server {
	r := record.Server{
		Incarnation: s.cluster.incarnationsByInstance[s.instanceID], Address: s.name, Node: nodeName(s.networkLocation), Zone: zoneName(s.cluster.net.zoneOf(s.networkLocation)),
		Capacity: s.cluster.cfg.MaxClientsPerServer, Sessions: map[string]int{installation.Namespace + "/" + clientsPresenceName: max(0, s.sessionCount)},
		QueueDelayMillis: s.queueDelayBucket.Update(s.queueDelay(), s.currentTick()),
		EndedSessions:    s.endedSessions, Takeovers: maps.Clone(s.takeoversByPreviousServer), Drain: s.drain.Progress(),
	}
	return r
}

// observeAnswerTime notes how long an answer took.
func (s *simServer) observeAnswerTime(d time.Duration) {
	s.answerTimes.Advance(s.currentTick())
	s.answerTimes.Observe(d)
	s.noteWait(d)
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
