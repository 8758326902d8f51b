package drain

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// maxSentAway limits how many clients a Drain remembers. Forgotten ones are treated like
	// new ones.
	maxSentAway = 1 << 16
	// strandedFor is how long a stranded client may stay before it is told again to go.
	strandedFor = time.Minute
	// A client is sent to other servers for a quarter of its lease, within these limits. After
	// that, it may stay here. So it has time to try other servers and to return before it
	// counts as offline.
	minPatience, maxPatience = 500 * time.Millisecond, 5 * time.Second
)

// sentAway is a client that was told to go.
type sentAway struct {
	first time.Time // when it was told first
	last  time.Time // when it was told or returned last
	until time.Time // the client is stranded, and may stay until then
}

// Stranded reports whether a client that returns must be let in although all clients must go:
// the other servers don't accept it, or it can't reach them. A drain must not make clients
// offline.
func (d *Drain) Stranded(now time.Time, key record.SessionKey, l session.Lease) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	a := d.note(now, key)
	if now.Before(a.until) {
		return true
	}
	if now.Sub(a.first) < patience(l) {
		return false
	}
	a.until = now.Add(strandedFor)
	return true
}

func patience(l session.Lease) time.Duration {
	return min(max(l.Offline/4, minPatience), maxPatience)
}

// note notes that a client was told to go, or has returned. The caller holds mu.
func (d *Drain) note(now time.Time, key record.SessionKey) *sentAway {
	if a := d.away[key]; a != nil {
		if a.until.Before(now) && !a.until.IsZero() || now.Sub(a.last) > strandedFor {
			*a = sentAway{first: now} // start again
		}
		a.last = now
		return a
	}
	if d.away == nil {
		d.away = map[record.SessionKey]*sentAway{}
	}
	for k := range d.away {
		if len(d.away) < maxSentAway {
			break
		}
		delete(d.away, k)
	}
	a := &sentAway{first: now, last: now}
	d.away[key] = a
	return a
}

// leftAlone reports whether a client is stranded here. The caller holds mu.
func (d *Drain) leftAlone(now time.Time, c Client) bool {
	if len(d.away) == 0 {
		return false
	}
	a := d.away[c.key()]
	return a != nil && now.Before(a.until)
}
