package server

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

// connectLimiter limits how many clients connect per second. It gives each refused client a retry time, so
// that the clients return at the allowed rate.
type connectLimiter struct {
	mu                        sync.Mutex
	clientBucket, probeBucket tokenBucket
	// latestAssignedRetryAt is the latest retry time that was given to a refused client.
	latestAssignedRetryAt time.Time
}

// tokenBucket gains rate tokens per second, and holds at most burst tokens.
type tokenBucket struct {
	rate, burst, tokens float64
	refilledAt          time.Time
}

func (b *tokenBucket) take(now time.Time) bool {
	if b.refilledAt.IsZero() {
		b.tokens = b.burst
	} else if d := now.Sub(b.refilledAt); d > 0 {
		b.tokens = min(b.burst, b.tokens+d.Seconds()*b.rate)
	}
	b.refilledAt = now
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}

func newConnectLimiter(rate float64, burst int) *connectLimiter {
	return &connectLimiter{
		clientBucket: tokenBucket{rate: rate, burst: float64(burst)},
		probeBucket:  tokenBucket{rate: probeConnectRate, burst: probeConnectBurst},
	}
}

func (a *connectLimiter) bucketFor(probe bool) *tokenBucket {
	if probe {
		return &a.probeBucket
	}
	return &a.clientBucket
}

// admit reports whether a client may connect now, and if not, how long it must wait.
func (a *connectLimiter) admit(now time.Time, probe bool) (wait time.Duration, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.bucketFor(probe).take(now) {
		return 0, true
	}
	if probe {
		return time.Second, false
	}
	if a.latestAssignedRetryAt.Before(now) {
		a.latestAssignedRetryAt = now
	}
	a.latestAssignedRetryAt = a.latestAssignedRetryAt.Add(time.Duration(float64(time.Second) / a.clientBucket.rate))
	if a.latestAssignedRetryAt.After(now.Add(maxRetryAfter)) {
		a.latestAssignedRetryAt = now.Add(maxRetryAfter / 2) // the wait would exceed maxRetryAfter, so reuse retry times that earlier clients were given
	}
	return a.latestAssignedRetryAt.Sub(now), false
}

// refundToken gives back the rate limit token of a client whose credentials were rejected, so that such
// clients can't use up the limit and keep valid clients out. The token is taken before authentication,
// because authentication costs CPU time.
func (a *connectLimiter) refundToken(probe bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.bucketFor(probe)
	b.tokens = min(b.burst, b.tokens+1)
}
