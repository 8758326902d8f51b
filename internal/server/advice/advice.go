// Package advice suggests a heartbeat interval for a network. Clients report for how long their
// connections were silent, and whether they survived. The package only computes.
package advice

import (
	"slices"
	"time"
)

// steps group silences by their length. A silence counts for the longest step that isn't longer.
var steps = [...]time.Duration{
	30 * time.Second, time.Minute, 90 * time.Second, 2 * time.Minute, 3 * time.Minute, 4 * time.Minute, 270 * time.Second,
	5 * time.Minute, 6 * time.Minute, 8 * time.Minute, 10 * time.Minute, 15 * time.Minute, 20 * time.Minute, 30 * time.Minute,
	time.Hour, 2 * time.Hour, 4 * time.Hour, 8 * time.Hour,
}

const (
	// shares is the number of groups of clients. Clients are assigned to them by a hash. This needs
	// less memory than counting each client.
	shares = 64
	// weight is how many silences of one share count for a step. If there are more, the counts are
	// scaled down, so that old reports lose weight.
	weight = 32
	// enough is how many silences must be reported for a step. Those of the share that the function
	// others leaves out don't count. Therefore at least eight clients must report. If 1 % of the
	// connections are lost, two of these silences are losses.
	enough = 200
	// A step is good if at most one in 100 connections was lost (raise). If it was good before, one
	// in 50 is enough (keep), so that the advice doesn't change by chance.
	raise, keep = 100, 50
)

// Tally counts the reports for one network. It has 9 KiB, and its zero value is empty.
type Tally struct {
	steps [len(steps)][shares]count
}

// count has fractions, because counts are scaled down.
type count struct{ survived, lost float32 }

func (c count) total() float32 { return c.survived + c.lost }

// others sums up all shares except one, so that no single client decides. It leaves out the share
// that lost the most connections, or else the one with the most reports.
func others(step *[shares]count) count {
	var sum, worst count
	for _, c := range step {
		sum.survived += c.survived
		sum.lost += c.lost
		if c.lost > worst.lost || c.lost == worst.lost && c.survived > worst.survived {
			worst = c
		}
	}
	return count{sum.survived - worst.survived, sum.lost - worst.lost}
}

// stepOf returns the index of the step for a silence, or -1 if it is shorter than all steps.
func stepOf(silence time.Duration) int {
	i, exact := slices.BinarySearch(steps[:], silence)
	if !exact {
		i--
	}
	return i
}

// Step returns the step for a silence, or 0 if it is shorter than all steps.
func Step(silence time.Duration) time.Duration {
	if i := stepOf(silence); i >= 0 {
		return steps[i]
	}
	return 0
}

// Add counts a client's report: how many connections survived a silence of about this length, and
// how many didn't. The client is given as a hash. Add ignores silences that are shorter than all
// steps.
func (t *Tally) Add(client uint64, silence time.Duration, survived, lost int) {
	at := stepOf(silence)
	if at < 0 || survived < 0 || lost < 0 {
		return
	}
	c := &t.steps[at][client%shares]
	c.survived += float32(survived)
	c.lost += float32(lost)
	if total := c.total(); total > weight {
		c.survived *= weight / total
		c.lost *= weight / total
	}
}

// Max returns the longest interval that nearly all connections survive, or 0 if there aren't enough
// reports. last is the previous result.
//
// The search goes up and ends at the first step that isn't good, because longer silences can't be
// better. If no shorter step has enough reports, the result is the step before it.
func (t *Tally) Max(last time.Duration) time.Duration {
	best := time.Duration(0)
	for i, s := range steps {
		c := others(&t.steps[i])
		if c.total() < enough {
			continue
		}
		limit := float32(raise)
		if s <= last {
			limit = keep
		}
		if c.lost*limit > c.total() {
			if best == 0 {
				best = steps[max(i-1, 0)]
			}
			return best
		}
		best = s
	}
	return best
}
