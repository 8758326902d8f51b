package harness

import (
	"testing"
	"time"
)

// Consistently fails the test as soon as condition returns false, and returns if it has stayed true for the duration.
// It costs real time, so use it only with real servers, which can't run in a testing/synctest bubble.
func Consistently(t testing.TB, what string, duration time.Duration, condition func() bool) {
	t.Helper()
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for end := time.Now().Add(duration); condition(); <-ticker.C {
		if time.Now().After(end) {
			return
		}
	}
	t.Fatalf("This must stay true for %v, but is false: %s", duration, what)
}
