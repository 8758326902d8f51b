package handover

import (
	"errors"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// suspendRetryDelay is the time between a failed suspension and the next attempt. Attempts are rare, because each one
// stops the application's other threads while it waits for the thread that doesn't stop.
const suspendRetryDelay = 5 * time.Second

// maxSharedSuspension is how long a suspension may go on for further calls.
const maxSharedSuspension = 20 * time.Millisecond

// suspender suspends the processes of a pod.
type suspender struct {
	procDir string
	// suspendMu is held during a suspension, because a thread can have only one tracer.
	suspendMu sync.Mutex

	mu sync.Mutex
	// queue has the calls that wait for the next suspension.
	queue             []*suspendedCall
	isSuspended       bool
	endedAt, failedAt time.Time
	failure           error
}

// suspendedCall is one call of whileSuspended. suspendMu guards isDone.
type suspendedCall struct {
	processes []int
	f         func()
	isDone    bool
}

// SuspendedAt returns when the severer last suspended the processes of a pod. A process that was stopped at that time
// may have been stopped by the severer, and so is no sign of a hang.
func (n *Node) SuspendedAt(uid types.UID) time.Time {
	// The error doesn't matter: the severer doesn't suspend a pod that it can't enter.
	p, _ := n.findPod(uid)
	if p == nil {
		return time.Time{}
	}
	p.suspender.mu.Lock()
	defer p.suspender.mu.Unlock()
	if p.suspender.isSuspended {
		return time.Now()
	}
	return p.suspender.endedAt
}

// whileSuspended calls f while some processes don't run. It returns an error if it hasn't called f. A suspension costs far
// more than a call, so the calls that wait for it share one.
func (p *suspender) whileSuspended(processes []int, f func()) error {
	own := &suspendedCall{processes: slices.Compact(slices.Sorted(slices.Values(processes))), f: f}
	p.mu.Lock()
	p.queue = append(p.queue, own)
	p.mu.Unlock()

	p.suspendMu.Lock()
	defer p.suspendMu.Unlock()
	if own.isDone {
		return nil
	}
	p.dequeue(func(c *suspendedCall) bool { return c == own })
	return p.suspend(own.processes, func() {
		began := time.Now()
		f()
		for time.Since(began) < maxSharedSuspension {
			other := p.dequeue(func(c *suspendedCall) bool { return slices.Equal(c.processes, own.processes) })
			if other == nil {
				return
			}
			other.f()
			other.isDone = true
		}
	})
}

// dequeue removes the first call that matches from the queue. It returns nil if there is none.
func (p *suspender) dequeue(matches func(*suspendedCall) bool) (call *suspendedCall) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.IndexFunc(p.queue, matches); i >= 0 {
		call = p.queue[i]
		p.queue = slices.Delete(p.queue, i, i+1)
	}
	return call
}

func (p *suspender) suspend(processes []int, f func()) error {
	if err := p.recentFailure(); err != nil {
		return err
	}
	p.mu.Lock()
	p.isSuspended = true
	p.mu.Unlock()

	err := takeover.WhileSuspended(p.procDir, processes, f)

	p.mu.Lock()
	defer p.mu.Unlock()
	p.isSuspended, p.endedAt = false, time.Now()
	if err != nil && !errors.Is(err, takeover.ErrChanged) {
		p.failure, p.failedAt = err, p.endedAt
	}
	return err
}

// recentFailure returns the error of a suspension that has failed within the last suspendRetryDelay, or nil.
func (p *suspender) recentFailure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.failedAt) < suspendRetryDelay {
		return p.failure
	}
	return nil
}
