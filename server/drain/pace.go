package drain

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// movePacer is a token bucket for redirects: it allows an initial burst, and then a steady rate per second.
// Unused tokens last for a second.
type movePacer struct {
	credit    float64
	updatedAt time.Time
}

func (p *movePacer) allowedMoves(now time.Time, rate float64) int {
	elapsedSeconds := min(max(now.Sub(p.updatedAt).Seconds(), 0), 1)
	p.updatedAt = now
	p.credit = max(p.credit, min(p.credit+elapsedSeconds*rate, max(rate, 1)))
	return int(p.credit)
}

// weightedRoundRobin chooses targets in proportion to their weights, with the smooth weighted round robin of
// nginx.
type weightedRoundRobin struct{ currentWeights map[string]int }

func (c *weightedRoundRobin) next(targets []record.MoveTarget) record.MoveTarget {
	if c.currentWeights == nil {
		c.currentWeights = map[string]int{}
	}
	total, best := 0, -1
	for i, t := range targets {
		if t.Weight <= 0 {
			continue
		}
		total += t.Weight
		c.currentWeights[t.Server] += t.Weight
		if best < 0 || c.currentWeights[t.Server] > c.currentWeights[targets[best].Server] {
			best = i
		}
	}
	if best < 0 {
		return record.MoveTarget{}
	}
	c.currentWeights[targets[best].Server] -= total
	return targets[best]
}
