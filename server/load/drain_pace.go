package load

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// redirectRateLimiter is a token bucket that allows an initial burst of redirects, followed by a steady rate.
// It saves up at most one second's worth of new tokens.
type redirectRateLimiter struct {
	tokens     float64
	refilledAt time.Time
}

func (p *redirectRateLimiter) allowedRedirects(now time.Time, rate float64) int {
	elapsedSeconds := min(max(now.Sub(p.refilledAt).Seconds(), 0), 1)
	p.refilledAt = now
	p.tokens = max(p.tokens, min(p.tokens+elapsedSeconds*rate, max(rate, 1)))
	return int(p.tokens)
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
