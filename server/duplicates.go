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
	// A client ID is considered a duplicate (shared by several devices) after minTakeoversForDuplicateID
	// session takeovers in a row, at most maxTimeBetweenTakeovers apart. Only takeovers from a connection
	// that is still open count. A single device that changes networks causes just one takeover. Two devices
	// with the same ID keep taking the session from each other, because common MQTT libraries reconnect
	// within 30 s.
	minTakeoversForDuplicateID = 6
	maxTimeBetweenTakeovers    = 30 * time.Second
	// duplicateIDRefreshInterval is how often the addresses of a duplicate client ID are updated in the
	// server's record.
	duplicateIDRefreshInterval = time.Minute
	// maxTrackedClientIDs limits the client IDs whose takeovers are tracked. maxReportedDuplicateIDs limits the
	// duplicates in the server's record.
	maxTrackedClientIDs, maxReportedDuplicateIDs = 1024, 16
)

// duplicateIDDetector finds client IDs that several devices share.
type duplicateIDDetector struct {
	mu                sync.Mutex
	takeoversByClient map[record.SessionKey]*takeoverHistory
	lastPrunedAt      time.Time
}

// takeoverHistory records how often a new connection has replaced an open connection with the same client ID.
type takeoverHistory struct {
	takeoverCount                   int
	firstTakeoverAt, lastTakeoverAt time.Time
	clientAddresses                 []string // the remote addresses of the old and the new connection in the last takeover
	reportedDuplicate               record.DuplicateClientID
	reportedAt                      time.Time // zero until the client ID is considered a duplicate
}

func newDuplicateIDDetector(r prometheus.Registerer) *duplicateIDDetector {
	d := &duplicateIDDetector{takeoversByClient: map[record.SessionKey]*takeoverHistory{}}
	if r == nil {
		return d
	}
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "rollcall_server_duplicate_client_ids",
		Help: "Client IDs that several devices share. `kubectl presence who` prints their addresses.",
	}, func() float64 { return float64(len(d.currentDuplicates(time.Now()))) }))
	return d
}

// noteTakeover records that a new connection has replaced an open connection with the same client ID.
// newAddress is empty if the new connection is on another server. The result is true if this takeover is the
// one that makes the client ID a duplicate.
func (d *duplicateIDDetector) noteTakeover(key record.SessionKey, oldAddress, newAddress string, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.takeoversByClient[key]
	if c == nil && len(d.takeoversByClient) >= maxTrackedClientIDs {
		d.prune(now)
		if len(d.takeoversByClient) >= maxTrackedClientIDs {
			return false
		}
	}
	if c == nil || now.Sub(c.lastTakeoverAt) > maxTimeBetweenTakeovers {
		c = &takeoverHistory{firstTakeoverAt: now}
		d.takeoversByClient[key] = c
	}
	c.takeoverCount++
	c.lastTakeoverAt = now
	c.clientAddresses = []string{oldAddress}
	if newAddress != "" {
		c.clientAddresses = append(c.clientAddresses, newAddress)
	}
	slices.Sort(c.clientAddresses)
	if c.takeoverCount < minTakeoversForDuplicateID || !c.reportedAt.IsZero() && now.Sub(c.reportedAt) < duplicateIDRefreshInterval {
		return false
	}
	first := c.reportedAt.IsZero()
	c.reportedDuplicate = record.DuplicateClientID{Presence: key.Namespace + "/" + key.Presence, Client: key.Client, Addresses: c.clientAddresses, Since: c.firstTakeoverAt.UTC().Truncate(time.Second)}
	c.reportedAt = now
	return first
}

// prune forgets the client IDs without a recent takeover, at most once a second. The caller holds mu.
func (d *duplicateIDDetector) prune(now time.Time) {
	if now.Sub(d.lastPrunedAt) < time.Second {
		return
	}
	d.lastPrunedAt = now
	maps.DeleteFunc(d.takeoversByClient, func(_ record.SessionKey, c *takeoverHistory) bool {
		return now.Sub(c.lastTakeoverAt) > maxTimeBetweenTakeovers
	})
}

// currentDuplicates returns the duplicate client IDs for the server's record, the oldest first.
func (d *duplicateIDDetector) currentDuplicates(now time.Time) []record.DuplicateClientID {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.prune(now)
	var all []record.DuplicateClientID
	for _, c := range d.takeoversByClient {
		if !c.reportedAt.IsZero() && now.Sub(c.lastTakeoverAt) <= maxTimeBetweenTakeovers {
			all = append(all, c.reportedDuplicate)
		}
	}
	slices.SortFunc(all, func(a, b record.DuplicateClientID) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Presence, b.Presence), cmp.Compare(a.Client, b.Client))
	})
	return all[:min(len(all), maxReportedDuplicateIDs)]
}

// trackLocalTakeover tells the duplicate ID detector that a new connection to this server has replaced
// another connection with the same client ID.
func (s *Server) trackLocalTakeover(oldPeer, newPeer *clientPeer) {
	if !newPeer.isProbeOrSubscribeOnly {
		s.detectDuplicateClientID(newPeer.sessionKey(), oldPeer.link.Remote(), newPeer.link.Remote())
	}
}

// trackRemoteTakeover tells the duplicate ID detector if a connected client has lost its session because the
// same client ID connected to another server.
func (s *Server) trackRemoteTakeover(key record.SessionKey, oldPeer *clientPeer, loss recorder.LossReason) {
	if loss == recorder.LossTakenOver {
		s.detectDuplicateClientID(key, oldPeer.link.Remote(), "")
	}
}

func (s *Server) detectDuplicateClientID(key record.SessionKey, oldAddress, newAddress string) {
	if !s.duplicateIDDetector.noteTakeover(key, oldAddress, newAddress, time.Now()) {
		return
	}
	presence := key.Namespace + "/" + key.Presence
	if log := s.refusalLog.Warner(refusals.Principal, presence+"/"+key.Client); log != nil {
		log.Warn("Several devices use the same client ID and disconnect each other. Give each device an ID of its own",
			"presence", presence, "client", key.Client, "remote", newAddress, "other", oldAddress)
	}
}
