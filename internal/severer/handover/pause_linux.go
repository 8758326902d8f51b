package handover

import (
	"errors"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
)

// pauseRetryDelay is the wait after a server couldn't be paused. Each attempt can hold its other threads up.
const pauseRetryDelay = 5 * time.Second

// pauser pauses the processes of a pod.
type pauser struct {
	procDir string
	// turn is held during a pause, because a thread can have only one tracer.
	turn sync.Mutex

	mu                sync.Mutex
	isPaused          bool
	endedAt, failedAt time.Time
	failure           error
}

// PausedAt returns when the severer last paused the processes of a pod. Their states then say nothing about a hang.
func (n *Node) PausedAt(uid types.UID) time.Time {
	p, _ := n.findPod(uid) // a pod with a problem wasn't paused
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
	p.turn.Lock()
	defer p.turn.Unlock()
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

// recentFailure returns why the pod can't be paused, or nil if that is worth an attempt.
func (p *pauser) recentFailure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.failedAt) < pauseRetryDelay {
		return p.failure
	}
	return nil
}
