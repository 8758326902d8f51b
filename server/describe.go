package server

import (
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

// describeEvery is how often a client's attributes and interval are written. A change that
// comes sooner waits, and only the last one is written.
const describeEvery = 10 * time.Second

// descriptions are the clients whose attributes or interval were written within describeEvery.
type descriptions struct {
	mu  sync.Mutex
	all map[record.SessionKey]*description
	due []*description // the same, in the order in which they may be written again
}

// description is a client, with the changes that wait to be written.
type description struct {
	key record.SessionKey
	said
	at session.Tick // when it may be written
}

// said has the changes to write about a client. The zero value has none.
type said struct {
	principal  string
	attributes map[string]string // nil: as before
	renewed    bool              // the table has a new interval
}

func (s said) nothing() bool { return s.attributes == nil && !s.renewed }

// take reports whether a change may be written at once. Otherwise it keeps the change for
// later.
func (d *descriptions) take(key record.SessionKey, what said, now session.Tick) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if x := d.all[key]; x != nil {
		if what.attributes != nil {
			x.principal, x.attributes = what.principal, what.attributes
		}
		x.renewed = x.renewed || what.renewed
		return false
	}
	if d.all == nil {
		d.all = map[record.SessionKey]*description{}
	}
	x := &description{key: key, at: now + session.Ticks(describeEvery)}
	d.all[key] = x
	d.due = append(d.due, x)
	return true
}

// over returns the changes that have waited for long enough.
func (d *descriptions) over(now session.Tick) (out []description) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.due) > 0 && int32(now-d.due[0].at) >= 0 {
		x := d.due[0]
		d.due = d.due[1:]
		if x.nothing() {
			delete(d.all, x.key)
			continue
		}
		out = append(out, *x)
		x.said, x.at = said{}, now+session.Ticks(describeEvery)
		d.due = append(d.due, x)
	}
	return out
}

// rest returns all changes that wait.
func (d *descriptions) rest() (out []description) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, x := range d.due {
		out = x.appendTo(out)
	}
	return out
}

// last returns the changes that wait for one client.
func (d *descriptions) last(key record.SessionKey) []description {
	d.mu.Lock()
	defer d.mu.Unlock()
	if x := d.all[key]; x != nil {
		return x.appendTo(nil)
	}
	return nil
}

// appendTo moves the changes that wait to out.
func (d *description) appendTo(out []description) []description {
	if !d.nothing() {
		out = append(out, *d)
		d.said = said{}
	}
	return out
}

// describe records attributes and a new interval, at once or as soon as that is allowed.
func (s *Server) describe(key record.SessionKey, what said, now session.Tick) {
	if !what.nothing() && s.descriptions.take(key, what, now) {
		s.recordDescriptions([]description{{key: key, said: what}})
	}
}

func (s *Server) recordDescriptions(all []description) {
	for _, x := range all {
		if x.attributes != nil {
			s.recorder.Describe(x.key, x.principal, x.attributes)
		}
		if !x.renewed {
			continue
		}
		if v, ok := s.table.Find(s.classOf(x.key), x.key.Client); ok {
			s.recorder.Renew(x.key, v.Arrival, v.Interval)
		}
	}
}
