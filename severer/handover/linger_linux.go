package handover

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// Relays can delay the removal of a pod until the end of its grace period, but within these limits. minLinger
// gives the severer time to learn of the pod's deletion. The kubelet waits two minutes for a sandbox to stop.
const minLinger, maxLinger = 2 * time.Second, 90 * time.Second

// lingering keeps a pod's network while the severer has connections in it. An application that shuts down waits only
// for its own requests, so relayed ones would otherwise die with the pod.
type lingering struct {
	findSandbox func() takeover.Sandbox

	mu sync.Mutex
	// users counts the calls of begin without one of end.
	users int
	// release is nil unless the severer keeps the network. failure is why the last attempt has failed.
	release func()
	failure error
	// podEndsAt is Order.PodEndsAt.
	podEndsAt time.Time
}

func (l *lingering) begin() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.users++
	if l.users == 1 {
		l.release, l.failure = l.findSandbox().Keep()
	}
}

func (l *lingering) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.users--
	if l.users == 0 && l.release != nil {
		l.release()
		l.release = nil
	}
}

func (l *lingering) setPodEnd(at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.podEndsAt = timing.Earliest(l.podEndsAt, at)
}

func (l *lingering) state() (podEndsAt time.Time, failure error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.podEndsAt, l.failure
}

// checkOutlastsPod returns an error if the pod terminates, and a relay would end with its container. The application
// should then keep its connections, because it may wait for their requests.
func (l *lingering) checkOutlastsPod() error {
	podEndsAt, err := l.state()
	if l.findSandbox() == (takeover.Sandbox{}) {
		err = takeover.ErrNoSandbox
	}
	if podEndsAt.IsZero() || err == nil {
		return nil
	}
	return fmt.Errorf("HTTP/1.x requests would end with the terminating pod: %w", err)
}

// extend returns the lifetime of the relays for a container. It ends while a reset can still reach the clients.
func (l *lingering) extend(pod, container context.Context) context.Context {
	relays, end := context.WithCancel(pod)
	context.AfterFunc(container, func() {
		defer end()
		if _, err := l.state(); err != nil {
			return
		}
		l.findSandbox().AwaitKill(relays)
		if timing.Sleep(relays, minLinger) != nil {
			return
		}
		podEndsAt, _ := l.state()
		_ = timing.Sleep(relays, min(time.Until(podEndsAt), maxLinger-minLinger)) // an error only ends the relays earlier
	})
	return relays
}
