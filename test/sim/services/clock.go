package services

import (
	"time"

	"github.com/rollcall-dev/rollcall/test/sim/events"
)

// clock is the simulated time, with the events that are still to come.
type clock struct {
	now    time.Duration
	future events.Queue[func()]
}

// after calls do when d has passed.
func (c *clock) after(d time.Duration, do func()) { c.future.Push(c.now+max(d, 0), do) }

func (c *clock) runUntil(end time.Duration) {
	for c.future.HasEventUntil(end) {
		var do func()
		c.now, do = c.future.Pop()
		do()
	}
	c.now = end
}
