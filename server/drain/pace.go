package drain

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// pace limits how many clients are told to go: a first wave, and then a number per second.
// Unused credit lasts for a second.
type pace struct {
	credit float64
	at     time.Time
}

func (p *pace) due(now time.Time, rate float64) int {
	passed := min(max(now.Sub(p.at).Seconds(), 0), 1)
	p.at = now
	p.credit = max(p.credit, min(p.credit+passed*rate, max(rate, 1)))
	return int(p.credit)
}

// choice chooses targets in proportion to their weights, by the smooth weighted round robin
// of nginx.
type choice struct{ current map[string]int }

func (c *choice) next(targets []record.MoveTarget) record.MoveTarget {
	if c.current == nil {
		c.current = map[string]int{}
	}
	total, best := 0, -1
	for i, t := range targets {
		if t.Weight <= 0 {
			continue
		}
		total += t.Weight
		c.current[t.Server] += t.Weight
		if best < 0 || c.current[t.Server] > c.current[targets[best].Server] {
			best = i
		}
	}
	if best < 0 {
		return record.MoveTarget{}
	}
	c.current[targets[best].Server] -= total
	return targets[best]
}
