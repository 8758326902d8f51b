package client

import "time"

// Clock provides the current time and timers. Tests can replace it.
type Clock interface {
	Now() time.Time
	// After returns a channel that gets the time when d has passed, and a function that stops the
	// timer.
	After(d time.Duration) (<-chan time.Time, func())
}

type systemClock struct{}

func (systemClock) Now() time.Time { return time.Now() }

func (systemClock) After(d time.Duration) (<-chan time.Time, func()) {
	t := time.NewTimer(d)
	return t.C, func() { t.Stop() }
}
