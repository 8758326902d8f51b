// Package handshakelimit limits how many TLS handshakes of a process use its processors at the same time.
//
// If hundreds of handshakes shared the processors, all of them would end late. Clients would then give
// up and begin again, and keep the processors busy for good.
package handshakelimit

import (
	"context"
	"slices"
	"sync"
)

// Turns are taken and passed on. The one that came last is next: one that has waited for long may have
// been given up by the other side.
type Turns struct {
	mu      sync.Mutex
	free    int
	waiting []chan struct{}
}

// New returns n turns.
func New(n int) *Turns { return &Turns{free: n} }

// Take waits for a turn until ctx ends.
func (t *Turns) Take(ctx context.Context) error {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return nil
	}
	next := make(chan struct{})
	t.waiting = append(t.waiting, next)
	t.mu.Unlock()
	select {
	case <-next:
		return nil
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.waiting, next)
	if i < 0 {
		return nil // the turn came at the same moment
	}
	t.waiting = slices.Delete(t.waiting, i, i+1)
	return context.Cause(ctx)
}

// Pass ends a turn, and gives it to the one that came last.
func (t *Turns) Pass() {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := len(t.waiting) - 1
	if last < 0 {
		t.free++
		return
	}
	close(t.waiting[last])
	t.waiting = t.waiting[:last]
}

// Count returns how many turns are free, and how many callers of Take wait.
func (t *Turns) Count() (free, waiting int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.free, len(t.waiting)
}
