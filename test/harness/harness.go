// Package harness builds and runs components of Rollcall for the length of a test, and waits for conditions.
package harness

import (
	"context"
	"sync"
	"testing"
	"time"
)

// WaitTimeout limits each wait in a test. It is long, because tests share the machine with others.
const WaitTimeout = time.Minute

// Start runs a component until the test ends or stop is called. stop waits until the component has ended. If
// the component fails, or doesn't end, the test fails.
func Start(t testing.TB, component interface {
	Run(ctx context.Context) error
}) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- component.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("%T failed: %v", component, err)
			}
		case <-time.After(WaitTimeout):
			t.Errorf("%T doesn't end", component)
		}
	})
	t.Cleanup(stop)
	return stop
}

// Eventually waits until condition returns true, and fails the test if that takes longer than WaitTimeout.
// what describes the condition in the failure message.
func Eventually(t testing.TB, what string, condition func() bool) {
	t.Helper()
	deadline := time.NewTimer(WaitTimeout)
	defer deadline.Stop()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for !condition() {
		select {
		case <-deadline.C:
			t.Fatalf("Not within %s: %s", WaitTimeout, what)
		case <-ticker.C:
		}
	}
}
