package server

import (
	"sync"
	"time"
)

const (
	// maxRetryAfter limits how long a refused client is asked to wait.
	maxRetryAfter = 30 * time.Second
	// Agents' probes have a separate connect rate limit, so that they can connect to a busy server.
	probeConnectRate, probeConnectBurst = 100, 200
)

// connectLimiter limits how many clients connect per second. It gives each refused client a retry time, so
// that the clients return at the allowed rate.
type connectLimiter struct {
	mu                        sync.Mutex
	clientBucket, probeBucket tokenBucket
	// lastRetrySlot is the latest retry time that was given to a refused client.
	lastRetrySlot time.Time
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
	if a.lastRetrySlot.Before(now) {
		a.lastRetrySlot = now
	}
	a.lastRetrySlot = a.lastRetrySlot.Add(time.Duration(float64(time.Second) / a.clientBucket.rate))
	if a.lastRetrySlot.After(now.Add(maxRetryAfter)) {
		a.lastRetrySlot = now.Add(maxRetryAfter / 2) // wrap around: later clients share retry times with earlier clients
	}
	return a.lastRetrySlot.Sub(now), false
}

// refundToken returns the token that admit took for a client with wrong credentials. The server checks
// credentials after admit, because that takes CPU time. But clients with wrong credentials must not keep
// other clients out.
func (a *connectLimiter) refundToken(probe bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.bucketFor(probe)
	b.tokens = min(b.burst, b.tokens+1)
}
