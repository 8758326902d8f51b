package drain

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// maxRedirectedClients limits how many redirected clients a Drain tracks. An evicted client is treated
	// like a new client.
	maxRedirectedClients = 1 << 16
	// strandedStayDuration is how long a client that no other server has accepted (a stranded client) may
	// stay before it is redirected again.
	strandedStayDuration = time.Minute
	// A redirected client that keeps returning is admitted again after a quarter of its lease, clamped to
	// these limits. So the client has time to try other servers, and to return before it counts as offline.
	minReadmissionDelay, maxReadmissionDelay = 500 * time.Millisecond, 5 * time.Second
)

// redirectedClient is the state of a client that was redirected to other servers.
type redirectedClient struct {
	firstRedirectedAt time.Time
	lastSeenAt        time.Time // when the client was last redirected, or last returned
	mayStayUntil      time.Time // set once the client counts as stranded
}

// Stranded reports whether a returning client must be admitted in spite of a full drain, because the other
// servers refuse it or are unreachable. A drain must not make clients offline.
func (d *Drain) Stranded(now time.Time, key record.SessionKey, l session.Lease) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	a := d.trackRedirect(now, key)
	if now.Before(a.mayStayUntil) {
		return true
	}
	if now.Sub(a.firstRedirectedAt) < readmissionDelay(l) {
		return false
	}
	a.mayStayUntil = now.Add(strandedStayDuration)
	return true
}

func readmissionDelay(l session.Lease) time.Duration {
	return min(max(l.Offline/4, minReadmissionDelay), maxReadmissionDelay)
}

// trackRedirect records that a client was redirected, or has returned. The caller holds mu.
func (d *Drain) trackRedirect(now time.Time, key record.SessionKey) *redirectedClient {
	if a := d.redirected[key]; a != nil {
		if a.mayStayUntil.Before(now) && !a.mayStayUntil.IsZero() || now.Sub(a.lastSeenAt) > strandedStayDuration {
			*a = redirectedClient{firstRedirectedAt: now} // forget the client's earlier redirects
		}
		a.lastSeenAt = now
		return a
	}
	if d.redirected == nil {
		d.redirected = map[record.SessionKey]*redirectedClient{}
	}
	for k := range d.redirected {
		if len(d.redirected) < maxRedirectedClients {
			break
		}
		delete(d.redirected, k)
	}
	a := &redirectedClient{firstRedirectedAt: now, lastSeenAt: now}
	d.redirected[key] = a
	return a
}

// isStranded reports whether a client may stay because no other server has accepted it. The caller holds mu.
func (d *Drain) isStranded(now time.Time, c Client) bool {
	if len(d.redirected) == 0 {
		return false
	}
	a := d.redirected[c.key()]
	return a != nil && now.Before(a.mayStayUntil)
}
