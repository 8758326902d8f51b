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
	// A client ID counts as a duplicate when its session was taken over from an open connection
	// duplicateTakeoverThreshold times, each within maxTakeoverGap of the previous time. A device that
	// changes its network takes over its own session once. Two devices with the same ID take the session from
	// each other again and again, because common libraries reconnect within 30 s.
	duplicateTakeoverThreshold = 6
	maxTakeoverGap             = 30 * time.Second
	// duplicateRefreshInterval is how often the addresses of a duplicate client ID are updated in the
	// server's record.
	duplicateRefreshInterval = time.Minute
	// maxTrackedClientIDs limits the client IDs whose takeovers are tracked. maxReportedDuplicates limits the
	// duplicates in the server's record.
	maxTrackedClientIDs, maxReportedDuplicates = 1024, 16
)

// duplicateIDDetector finds client IDs that several devices share.
type duplicateIDDetector struct {
	mu           sync.Mutex
	takeovers    map[record.SessionKey]*takeoverSeries
	lastPrunedAt time.Time
}

// takeoverSeries counts how often the session of one client ID was taken over from an open connection.
type takeoverSeries struct {
	count           int
	firstAt, lastAt time.Time
	addresses       []string // the client addresses of both connections in the last takeover
	reported        record.DuplicateClientID
	reportedAt      time.Time // zero: the ID doesn't count as a duplicate
}

func newDuplicateIDDetector(r prometheus.Registerer) *duplicateIDDetector {
	d := &duplicateIDDetector{takeovers: map[record.SessionKey]*takeoverSeries{}}
	if r == nil {
		return d
	}
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "rollcall_server_duplicate_client_ids",
		Help: "Client IDs that several devices share. `kubectl presence who` prints their addresses.",
	}, func() float64 { return float64(len(d.currentDuplicates(time.Now()))) }))
	return d
}

// noteTakeover counts that a new connection has taken over the session of an open connection. newAddress is
// empty if the new connection is on another server. noteTakeover returns true when the client ID begins to
// count as a duplicate.
func (d *duplicateIDDetector) noteTakeover(key record.SessionKey, oldAddress, newAddress string, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.takeovers[key]
	if c == nil && len(d.takeovers) >= maxTrackedClientIDs {
		d.prune(now)
		if len(d.takeovers) >= maxTrackedClientIDs {
			return false
		}
	}
	if c == nil || now.Sub(c.lastAt) > maxTakeoverGap {
		c = &takeoverSeries{firstAt: now}
		d.takeovers[key] = c
	}
	c.count++
	c.lastAt = now
	c.addresses = []string{oldAddress}
	if newAddress != "" {
		c.addresses = append(c.addresses, newAddress)
	}
	slices.Sort(c.addresses)
	if c.count < duplicateTakeoverThreshold || !c.reportedAt.IsZero() && now.Sub(c.reportedAt) < duplicateRefreshInterval {
		return false
	}
	first := c.reportedAt.IsZero()
	c.reported = record.DuplicateClientID{Presence: key.Namespace + "/" + key.Presence, Client: key.Client, Addresses: c.addresses, Since: c.firstAt.UTC().Truncate(time.Second)}
	c.reportedAt = now
	return first
}

// prune forgets the client IDs without a recent takeover, at most once a second. The caller holds mu.
func (d *duplicateIDDetector) prune(now time.Time) {
	if now.Sub(d.lastPrunedAt) < time.Second {
		return
	}
	d.lastPrunedAt = now
	maps.DeleteFunc(d.takeovers, func(_ record.SessionKey, c *takeoverSeries) bool { return now.Sub(c.lastAt) > maxTakeoverGap })
}

// currentDuplicates returns the duplicate client IDs for the server's record, the oldest first.
func (d *duplicateIDDetector) currentDuplicates(now time.Time) []record.DuplicateClientID {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.prune(now)
	var all []record.DuplicateClientID
	for _, c := range d.takeovers {
		if !c.reportedAt.IsZero() && now.Sub(c.lastAt) <= maxTakeoverGap {
			all = append(all, c.reported)
		}
	}
	slices.SortFunc(all, func(a, b record.DuplicateClientID) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Presence, b.Presence), cmp.Compare(a.Client, b.Client))
	})
	return all[:min(len(all), maxReportedDuplicates)]
}

// noteLocalTakeover notes that one connection to this server took the session from another one.
func (s *Server) noteLocalTakeover(oldPeer, newPeer *clientPeer) {
	if !newPeer.isProbeOrViewer {
		s.noteTakeover(newPeer.sessionKey(), oldPeer.link.Remote(), newPeer.link.Remote())
	}
}

// noteRemoteTakeover notes that another server took the session of an open connection.
func (s *Server) noteRemoteTakeover(key record.SessionKey, oldPeer *clientPeer, loss recorder.LossReason) {
	if loss == recorder.LossTakenOver {
		s.noteTakeover(key, oldPeer.link.Remote(), "")
	}
}

func (s *Server) noteTakeover(key record.SessionKey, oldAddress, newAddress string) {
	if !s.duplicateIDs.noteTakeover(key, oldAddress, newAddress, time.Now()) {
		return
	}
	presence := key.Namespace + "/" + key.Presence
	if log := s.refusals.Warner(refusals.Principal, presence+"/"+key.Client); log != nil {
		log.Warn("Several devices use the same client ID and disconnect each other. Give each device an ID of its own",
			"presence", presence, "client", key.Client, "remote", newAddress, "other", oldAddress)
	}
}
