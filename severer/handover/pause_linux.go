package handover

import (
	"errors"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// pauseRetryDelay is the time between a failed pause and the next attempt. Attempts are rare, because each one stops
// the server's other threads while it waits for the thread that doesn't stop.
const pauseRetryDelay = 5 * time.Second

// pauser pauses the processes of a pod.
type pauser struct {
	procDir string
	// pauseMu is held during a pause, because a thread can have only one tracer.
	pauseMu sync.Mutex

	mu                sync.Mutex
	isPaused          bool
	endedAt, failedAt time.Time
	failure           error
}

// PausedAt returns when the severer last paused the processes of a pod. A process that was stopped at that time may
// have been stopped by the severer, and so is no sign of a hang.
func (n *Node) PausedAt(uid types.UID) time.Time {
	// The error doesn't matter: the severer doesn't pause a pod that it can't enter.
	p, _ := n.findPod(uid)
	if p == nil {
		return time.Time{}
	}
	p.pauser.mu.Lock()
	defer p.pauser.mu.Unlock()
	if p.pauser.isPaused {
		return time.Now()
	}
	return p.pauser.endedAt
}

// whilePaused calls f while some processes don't run. It returns an error if it hasn't called f.
func (p *pauser) whilePaused(processes []int, f func()) error {
	p.pauseMu.Lock()
	defer p.pauseMu.Unlock()
	if err := p.recentFailure(); err != nil {
		return err
	}
	p.mu.Lock()
	p.isPaused = true
	p.mu.Unlock()

	err := takeover.WhilePaused(p.procDir, slices.Compact(slices.Sorted(slices.Values(processes))), f)

	p.mu.Lock()
	defer p.mu.Unlock()
	p.isPaused, p.endedAt = false, time.Now()
	if err != nil && !errors.Is(err, takeover.ErrChanged) {
		p.failure, p.failedAt = err, p.endedAt
	}
	return err
}

// recentFailure returns the error of a pause that has failed within the last pauseRetryDelay, or nil.
func (p *pauser) recentFailure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.failedAt) < pauseRetryDelay {
		return p.failure
	}
	return nil
}
