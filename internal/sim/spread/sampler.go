package spread

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/sockethealth"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// The times between two counts of a pod's connections, as in package sampler: usually, while clients move,
// and after new connections were found. The sampler wakes up once a second, so a count may be that late.
const (
	usualCountInterval, movingCountInterval, earlyCountInterval = 30 * time.Second, 2 * time.Second, 5 * time.Second
	maxCountDelay                                               = time.Second
)

// simSampler counts the busy connections of one pod with the real counter.
type simSampler struct {
	counter                  sockethealth.BusyCounter
	lastCountAt, nextCountAt time.Duration
	delay                    time.Duration // how late the next count is
	reported                 int
}

// countBusyConnections runs the counts that are due, and reports whether a pod's number has changed.
func (r *rollcallBalancer) countBusyConnections() (changed bool) {
	s, isMoving := r.sim, false
	if len(s.clients) > wire.MaxFewConnections || s.requestInterval == 0 {
		return false
	}
	for _, fo := range r.failovers {
		isMoving = isMoving || !isFinished(fo)
	}
	for _, p := range s.pods {
		k := &p.sampler
		if k.nextCountAt == 0 {
			k.nextCountAt = s.now + time.Duration(s.random.Int64N(int64(usualCountInterval)))
		}
		due := k.nextCountAt
		if isMoving {
			due = min(due, k.lastCountAt+movingCountInterval)
		}
		if s.now < due+k.delay {
			continue
		}
		k.counter.StartScan()
		for _, i := range p.clients {
			openedAt := s.clients[i].openedAt
			requests := 1 + uint32((s.now-openedAt)/s.requestInterval)
			k.counter.AddConnection(r.clock(), uint64(openedAt)+uint64(i), requests, requests)
		}
		n := k.counter.FinishScan(r.clock(), isMoving)
		changed, k.reported = changed || n != k.reported, n
		k.lastCountAt, k.nextCountAt, k.delay = s.now, s.now+usualCountInterval, time.Duration(s.random.Int64N(int64(maxCountDelay)))
		if k.counter.NeedsEarlyScan() {
			k.nextCountAt = s.now + earlyCountInterval
		}
	}
	return changed
}
