package load

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// maxTrackedRedirects limits how many redirected clients a Drain remembers. A client that was forgotten
	// is treated as new when it returns.
	maxTrackedRedirects = 1 << 16
	// readmittedStayDuration is how long a client may stay on a draining server after no other server has
	// accepted it. The client is then redirected again.
	readmittedStayDuration = time.Minute
	// A draining server readmits a client that keeps coming back, after a delay of a quarter of the client's
	// lease. These constants bound that delay. It gives the client time to try other servers, and still lets
	// it return before it is marked offline.
	minReadmissionDelay, maxReadmissionDelay = 500 * time.Millisecond, 5 * time.Second
)

// redirectedClient is the state of a client that was redirected to other servers.
type redirectedClient struct {
	firstRedirectedAt time.Time
	lastSeenAt        time.Time // when the client was last redirected, or last returned
	readmittedUntil   time.Time // set when the client is readmitted because no other server has accepted it
}

// Stranded reports whether a draining server must readmit a redirected client that keeps coming back, because
// the other servers refuse it or are unreachable. This prevents a drain from taking clients offline.
func (d *Drain) Stranded(now time.Time, key record.SessionKey, l session.Lease) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	a := d.trackRedirect(now, key)
	if now.Before(a.readmittedUntil) {
		return true
	}
	if now.Sub(a.firstRedirectedAt) < readmissionDelay(l) {
		return false
	}
	a.readmittedUntil = now.Add(readmittedStayDuration)
	return true
}

func readmissionDelay(l session.Lease) time.Duration {
	return min(max(l.Offline/4, minReadmissionDelay), maxReadmissionDelay)
}

// trackRedirect records that a client was redirected, or has returned. The caller holds mu.
func (d *Drain) trackRedirect(now time.Time, key record.SessionKey) *redirectedClient {
	if a := d.redirectedClients[key]; a != nil {
		if a.readmittedUntil.Before(now) && !a.readmittedUntil.IsZero() || now.Sub(a.lastSeenAt) > readmittedStayDuration {
			*a = redirectedClient{firstRedirectedAt: now} // forget the client's earlier redirects
		}
		a.lastSeenAt = now
		return a
	}
	if d.redirectedClients == nil {
		d.redirectedClients = map[record.SessionKey]*redirectedClient{}
	}
	for k := range d.redirectedClients {
		if len(d.redirectedClients) < maxTrackedRedirects {
			break
		}
		delete(d.redirectedClients, k)
	}
	a := &redirectedClient{firstRedirectedAt: now, lastSeenAt: now}
	d.redirectedClients[key] = a
	return a
}

// hasNoOtherServer reports whether a client may stay because no other server has accepted it. The caller holds mu.
func (d *Drain) hasNoOtherServer(now time.Time, c DrainedClient) bool {
	if len(d.redirectedClients) == 0 {
		return false
	}
	a := d.redirectedClients[c.key()]
	return a != nil && now.Before(a.readmittedUntil)
}
