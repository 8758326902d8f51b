package server

import (
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

// minSessionUpdateInterval is the shortest time between two writes of a client's attributes or heartbeat
// interval to the store. More frequent changes are delayed, and only the latest one is written.
const minSessionUpdateInterval = 10 * time.Second

// sessionUpdateThrottle limits how often each client's attributes and heartbeat interval are written to the
// store.
type sessionUpdateThrottle struct {
	mu              sync.Mutex
	updatesByClient map[record.SessionKey]*throttledUpdate
	queue           []*throttledUpdate // the values of updatesByClient, ordered by nextWriteAllowedAt
}

// throttledUpdate holds the changes of one client that wait to be written.
type throttledUpdate struct {
	key record.SessionKey
	sessionUpdate
	nextWriteAllowedAt session.Tick
}

// sessionUpdate is a change of a client's attributes or interval. The zero value changes nothing.
type sessionUpdate struct {
	principal       string
	attributes      map[string]string // nil if the attributes haven't changed
	intervalChanged bool              // if true, the new heartbeat interval is read from the session table when the update is written
}

func (s sessionUpdate) isEmpty() bool { return s.attributes == nil && !s.intervalChanged }

// allowOrDefer reports whether an update may be written at once. Otherwise it keeps the update for later.
func (d *sessionUpdateThrottle) allowOrDefer(key record.SessionKey, update sessionUpdate, now session.Tick) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if x := d.updatesByClient[key]; x != nil {
		if update.attributes != nil {
			x.principal, x.attributes = update.principal, update.attributes
		}
		x.intervalChanged = x.intervalChanged || update.intervalChanged
		return false
	}
	if d.updatesByClient == nil {
		d.updatesByClient = map[record.SessionKey]*throttledUpdate{}
	}
	x := &throttledUpdate{key: key, nextWriteAllowedAt: now + session.Ticks(minSessionUpdateInterval)}
	d.updatesByClient[key] = x
	d.queue = append(d.queue, x)
	return true
}

// takeDue removes and returns the updates that have waited long enough.
func (d *sessionUpdateThrottle) takeDue(now session.Tick) (out []throttledUpdate) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.queue) > 0 && int32(now-d.queue[0].nextWriteAllowedAt) >= 0 {
		x := d.queue[0]
		d.queue = d.queue[1:]
		if x.isEmpty() {
			delete(d.updatesByClient, x.key)
			continue
		}
		out = append(out, *x)
		x.sessionUpdate, x.nextWriteAllowedAt = sessionUpdate{}, now+session.Ticks(minSessionUpdateInterval)
		d.queue = append(d.queue, x)
	}
	return out
}

// takeAll removes and returns all waiting updates.
func (d *sessionUpdateThrottle) takeAll() (out []throttledUpdate) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, x := range d.queue {
		out = x.appendAndClear(out)
	}
	return out
}

// takeForClient removes and returns the waiting update of one client, if there is one.
func (d *sessionUpdateThrottle) takeForClient(key record.SessionKey) []throttledUpdate {
	d.mu.Lock()
	defer d.mu.Unlock()
	if x := d.updatesByClient[key]; x != nil {
		return x.appendAndClear(nil)
	}
	return nil
}

// appendAndClear appends the pending update to out and then clears the update. It does nothing if the update
// is empty.
func (d *throttledUpdate) appendAndClear(out []throttledUpdate) []throttledUpdate {
	if !d.isEmpty() {
		out = append(out, *d)
		d.sessionUpdate = sessionUpdate{}
	}
	return out
}

// recordUpdateThrottled records new attributes or a new interval, at once or as soon as the throttle allows.
func (s *Server) recordUpdateThrottled(key record.SessionKey, update sessionUpdate, now session.Tick) {
	if !update.isEmpty() && s.sessionUpdateThrottle.allowOrDefer(key, update, now) {
		s.recordSessionUpdates([]throttledUpdate{{key: key, sessionUpdate: update}})
	}
}

func (s *Server) recordSessionUpdates(all []throttledUpdate) {
	for _, x := range all {
		if x.attributes != nil {
			s.sessionRecorder.RecordAttributes(x.key, x.principal, x.attributes)
		}
		if !x.intervalChanged {
			continue
		}
		if v, ok := s.sessions.Find(s.sessionClassOf(x.key), x.key.Client); ok {
			s.sessionRecorder.RecordInterval(x.key, v.Arrival, v.Interval)
		}
	}
}
