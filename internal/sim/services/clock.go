package services

import "time"

// clock is the simulated time, with the events that are still to come.
type clock struct {
	now time.Duration
	// events is a binary heap. Events of the same time happen in the order in which they were added.
	events []event
	added  uint64
}

type event struct {
	at     time.Duration
	number uint64
	do     func()
}

func (e *event) isBefore(o *event) bool { return e.at < o.at || e.at == o.at && e.number < o.number }

// after calls do when d has passed.
func (c *clock) after(d time.Duration, do func()) {
	c.added++
	c.events = append(c.events, event{c.now + max(d, 0), c.added, do})
	for i, h := len(c.events)-1, c.events; i > 0 && h[i].isBefore(&h[(i-1)/2]); i = (i - 1) / 2 {
		h[i], h[(i-1)/2] = h[(i-1)/2], h[i]
	}
}

func (c *clock) runUntil(end time.Duration) {
	for len(c.events) > 0 && c.events[0].at <= end {
		e := c.takeFirst()
		c.now = e.at
		e.do()
	}
	c.now = end
}

func (c *clock) takeFirst() event {
	first, h := c.events[0], c.events[:len(c.events)-1]
	c.events[0], c.events = c.events[len(h)], h
	for i, child := 0, 1; child < len(h); i, child = child, 2*child+1 {
		if child+1 < len(h) && h[child+1].isBefore(&h[child]) {
			child++
		}
		if !h[child].isBefore(&h[i]) {
			break
		}
		h[i], h[child] = h[child], h[i]
	}
	return first
}
