package server

import (
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

// updateThrottleInterval is the shortest time between two writes of a client's attributes or interval.
// Changes that come sooner wait, and only the last one is written.
const updateThrottleInterval = 10 * time.Second

// updateThrottle tracks the clients whose attributes or interval were written within updateThrottleInterval.
type updateThrottle struct {
	mu       sync.Mutex
	byClient map[record.SessionKey]*throttledUpdate
	queue    []*throttledUpdate // the values of byClient, ordered by writableAt
}

// throttledUpdate holds the changes of one client that wait to be written.
type throttledUpdate struct {
	key record.SessionKey
	sessionUpdate
	writableAt session.Tick
}

// sessionUpdate is a change of a client's attributes or interval. The zero value changes nothing.
type sessionUpdate struct {
	principal       string
	attributes      map[string]string // nil: unchanged
	intervalChanged bool              // if true, the value to write is read from the session table
}

func (s sessionUpdate) isEmpty() bool { return s.attributes == nil && !s.intervalChanged }

// allowOrDefer reports whether an update may be written at once. Otherwise it keeps the update for later.
func (d *updateThrottle) allowOrDefer(key record.SessionKey, update sessionUpdate, now session.Tick) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if x := d.byClient[key]; x != nil {
		if update.attributes != nil {
			x.principal, x.attributes = update.principal, update.attributes
		}
		x.intervalChanged = x.intervalChanged || update.intervalChanged
		return false
	}
	if d.byClient == nil {
		d.byClient = map[record.SessionKey]*throttledUpdate{}
	}
	x := &throttledUpdate{key: key, writableAt: now + session.Ticks(updateThrottleInterval)}
	d.byClient[key] = x
	d.queue = append(d.queue, x)
	return true
}

// takeDue removes and returns the updates that have waited long enough.
func (d *updateThrottle) takeDue(now session.Tick) (out []throttledUpdate) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.queue) > 0 && int32(now-d.queue[0].writableAt) >= 0 {
		x := d.queue[0]
		d.queue = d.queue[1:]
		if x.isEmpty() {
			delete(d.byClient, x.key)
			continue
		}
		out = append(out, *x)
		x.sessionUpdate, x.writableAt = sessionUpdate{}, now+session.Ticks(updateThrottleInterval)
		d.queue = append(d.queue, x)
	}
	return out
}

// takeAll removes and returns all waiting updates.
func (d *updateThrottle) takeAll() (out []throttledUpdate) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, x := range d.queue {
		out = x.moveTo(out)
	}
	return out
}

// takeForClient removes and returns the waiting update of one client, if there is one.
func (d *updateThrottle) takeForClient(key record.SessionKey) []throttledUpdate {
	d.mu.Lock()
	defer d.mu.Unlock()
	if x := d.byClient[key]; x != nil {
		return x.moveTo(nil)
	}
	return nil
}

// moveTo appends the waiting update to out, unless it is empty, and clears it.
func (d *throttledUpdate) moveTo(out []throttledUpdate) []throttledUpdate {
	if !d.isEmpty() {
		out = append(out, *d)
		d.sessionUpdate = sessionUpdate{}
	}
	return out
}

// recordUpdateThrottled records new attributes or a new interval, at once or as soon as the throttle allows.
func (s *Server) recordUpdateThrottled(key record.SessionKey, update sessionUpdate, now session.Tick) {
	if !update.isEmpty() && s.updateThrottle.allowOrDefer(key, update, now) {
		s.recordUpdates([]throttledUpdate{{key: key, sessionUpdate: update}})
	}
}

func (s *Server) recordUpdates(all []throttledUpdate) {
	for _, x := range all {
		if x.attributes != nil {
			s.recorder.RecordAttributes(x.key, x.principal, x.attributes)
		}
		if !x.intervalChanged {
			continue
		}
		if v, ok := s.sessions.Find(s.sessionClassOf(x.key), x.key.Client); ok {
			s.recorder.RecordInterval(x.key, v.Arrival, v.Interval)
		}
	}
}
