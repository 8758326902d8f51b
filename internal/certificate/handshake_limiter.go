package certificate

import (
	"context"
	"slices"
	"sync"
	"time"
)

// This file limits how many TLS handshakes of a process use its processors at the same time.
//
// If hundreds of handshakes shared the processors, all of them would end late. Clients would then give
// up and begin again, and keep the processors busy for good.

// HandshakeLimiter is a semaphore that serves its waiters last in, first out, because the peer of a handshake that has
// waited long may already have given up.
type HandshakeLimiter struct {
	mu        sync.Mutex
	freeSlots int
	waiters   []waiter // the oldest first
}

type waiter struct {
	granted chan struct{}
	since   time.Time
}

// NewHandshakeLimiter returns a HandshakeLimiter with n slots.
func NewHandshakeLimiter(n int) *HandshakeLimiter { return &HandshakeLimiter{freeSlots: n} }

// Acquire waits for a slot until ctx ends.
func (l *HandshakeLimiter) Acquire(ctx context.Context) error {
	l.mu.Lock()
	if l.freeSlots > 0 {
		l.freeSlots--
		l.mu.Unlock()
		return nil
	}
	granted := make(chan struct{})
	l.waiters = append(l.waiters, waiter{granted, time.Now()})
	l.mu.Unlock()
	select {
	case <-granted:
		return nil
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.waiters, func(w waiter) bool { return w.granted == granted })
	if i < 0 {
		return nil // the slot was granted at the same moment
	}
	l.waiters = slices.Delete(l.waiters, i, i+1)
	return context.Cause(ctx)
}

// Release frees a slot, and gives it to the newest waiter.
func (l *HandshakeLimiter) Release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := len(l.waiters) - 1
	if last < 0 {
		l.freeSlots++
		return
	}
	close(l.waiters[last].granted)
	l.waiters = l.waiters[:last]
}

// LongestWait returns how long the oldest caller of Acquire has been waiting, or 0 if none waits.
func (l *HandshakeLimiter) LongestWait(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiters) == 0 {
		return 0
	}
	return now.Sub(l.waiters[0].since)
}

// Stats returns how many slots are free, and how many callers of Acquire are waiting.
func (l *HandshakeLimiter) Stats() (free, waiting int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.freeSlots, len(l.waiters)
}
