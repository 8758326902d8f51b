package load

import (
	"sync"
	"time"
)

const (
	// maxRetryAfter limits how long a refused client is asked to wait.
	maxRetryAfter = 30 * time.Second
	// The connections with which node agents probe this server have their own connect rate limit, so that
	// agents can still probe a server that is busy with clients.
	probeConnectRate, probeConnectBurst = 100, 200
)

// Connects limits how many clients connect per second. It gives each refused client a retry time, so
// that the clients return at the allowed rate.
type Connects struct {
	mu                        sync.Mutex
	clientBucket, probeBucket Bucket
	// latestAssignedRetryAt is the latest retry time that was given to a refused client.
	latestAssignedRetryAt time.Time
}

// NewConnects returns a limiter for a rate of clients per second.
func NewConnects(rate float64, burst int) *Connects {
	return &Connects{
		clientBucket: NewBucket(rate, burst),
		probeBucket:  NewBucket(probeConnectRate, probeConnectBurst),
	}
}

func (c *Connects) bucketFor(probe bool) *Bucket {
	if probe {
		return &c.probeBucket
	}
	return &c.clientBucket
}

// Admit reports whether a client may connect now, and if not, how long it must wait.
func (c *Connects) Admit(now time.Time, probe bool) (wait time.Duration, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bucketFor(probe).Take(now) {
		return 0, true
	}
	if probe {
		return time.Second, false
	}
	if c.latestAssignedRetryAt.Before(now) {
		c.latestAssignedRetryAt = now
	}
	c.latestAssignedRetryAt = c.latestAssignedRetryAt.Add(time.Duration(float64(time.Second) / c.clientBucket.rate))
	if c.latestAssignedRetryAt.After(now.Add(maxRetryAfter)) {
		c.latestAssignedRetryAt = now.Add(maxRetryAfter / 2) // the wait would exceed maxRetryAfter, so reuse retry times that earlier clients were given
	}
	return c.latestAssignedRetryAt.Sub(now), false
}

// Refund gives back the rate limit token of a client whose credentials were rejected, so that such
// clients can't use up the limit and keep valid clients out. The token is taken before authentication,
// because authentication costs CPU time.
func (c *Connects) Refund(probe bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.bucketFor(probe)
	b.tokens = min(b.burst, b.tokens+1)
}
