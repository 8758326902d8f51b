package server

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/recorder"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

const (
	// A client ID counts as shared when its session was taken from an open connection
	// duplicateAfter times, each within duplicateGap of the last time. A device that changes its
	// network takes over its own session once. Two devices with the same ID take the session from
	// each other again and again, because common libraries reconnect within 30 s.
	duplicateAfter = 6
	duplicateGap   = 30 * time.Second
	// duplicateRenew is how often the addresses in the server's record are updated.
	duplicateRenew = time.Minute
	// maxContests limits the client IDs that are remembered. maxDuplicates limits those in the
	// server's record.
	maxContests, maxDuplicates = 1024, 16
)

// duplicates finds client IDs that several devices share.
type duplicates struct {
	mu       sync.Mutex
	contests map[record.SessionKey]*contest
	swept    time.Time
}

// contest is a client ID whose session was taken from an open connection.
type contest struct {
	times       int
	began, last time.Time
	addresses   []string // of both connections when the session was last taken
	told        record.DuplicateClientID
	toldAt      time.Time // zero: the ID doesn't count as shared
}

func newDuplicates(r prometheus.Registerer) *duplicates {
	d := &duplicates{contests: map[record.SessionKey]*contest{}}
	if r == nil {
		return d
	}
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "rollcall_server_duplicate_client_ids",
		Help: "Client IDs that several devices share. `kubectl presence who` prints their addresses.",
	}, func() float64 { return float64(len(d.says(time.Now()))) }))
	return d
}

// taken notes that another connection has taken the session from an open one. by is the
// address of the other connection. It is empty if that is on another server. taken returns
// true when the client ID begins to count as shared.
func (d *duplicates) taken(key record.SessionKey, from, by string, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.contests[key]
	if c == nil && len(d.contests) >= maxContests {
		d.sweep(now)
		if len(d.contests) >= maxContests {
			return false
		}
	}
	if c == nil || now.Sub(c.last) > duplicateGap {
		c = &contest{began: now}
		d.contests[key] = c
	}
	c.times++
	c.last = now
	c.addresses = []string{from}
	if by != "" {
		c.addresses = append(c.addresses, by)
	}
	slices.Sort(c.addresses)
	if c.times < duplicateAfter || !c.toldAt.IsZero() && now.Sub(c.toldAt) < duplicateRenew {
		return false
	}
	first := c.toldAt.IsZero()
	c.told = record.DuplicateClientID{Presence: key.Namespace + "/" + key.Presence, Client: key.Client, Addresses: c.addresses, Since: c.began.UTC().Truncate(time.Second)}
	c.toldAt = now
	return first
}

// sweep forgets old contests, at most once a second. The caller holds mu.
func (d *duplicates) sweep(now time.Time) {
	if now.Sub(d.swept) < time.Second {
		return
	}
	d.swept = now
	maps.DeleteFunc(d.contests, func(_ record.SessionKey, c *contest) bool { return now.Sub(c.last) > duplicateGap })
}

// says returns the shared client IDs for the server's record, the oldest first.
func (d *duplicates) says(now time.Time) []record.DuplicateClientID {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sweep(now)
	var all []record.DuplicateClientID
	for _, c := range d.contests {
		if !c.toldAt.IsZero() && now.Sub(c.last) <= duplicateGap {
			all = append(all, c.told)
		}
	}
	slices.SortFunc(all, func(a, b record.DuplicateClientID) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Presence, b.Presence), cmp.Compare(a.Client, b.Client))
	})
	return all[:min(len(all), maxDuplicates)]
}

// takenHere notes that one connection to this server took the session from another one.
func (s *Server) takenHere(before, by *peer) {
	if !by.probe {
		s.taken(by.key(), before.link.Remote(), by.link.Remote())
	}
}

// takenElsewhere notes that another server took the session of an open connection.
func (s *Server) takenElsewhere(key record.SessionKey, from *peer, why recorder.Loss) {
	if why == recorder.Taken {
		s.taken(key, from.link.Remote(), "")
	}
}

func (s *Server) taken(key record.SessionKey, from, by string) {
	if !s.duplicates.taken(key, from, by, time.Now()) {
		return
	}
	presence := key.Namespace + "/" + key.Presence
	if log := s.refusals.Warner(refusals.Principal, presence+"/"+key.Client); log != nil {
		log.Warn("Several devices use the same client ID and disconnect each other. Give each device an ID of its own",
			"presence", presence, "client", key.Client, "remote", by, "other", from)
	}
}
