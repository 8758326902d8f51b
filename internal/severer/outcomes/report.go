package outcomes

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// When many requests begin to fail, a report follows every quickInterval. After slowInterval, the controller has
	// decided, and that becomes the interval.
	quickInterval, slowInterval = 2 * time.Second, 30 * time.Second
	// A share of failures has changed if its contrast with the reported one is three standard deviations.
	minChangeContrast = 9
	// A number of requests has changed if it has doubled or halved, and differs by minVolumeChange.
	minVolumeChange = 8
)

// Report holds the counts of a server back until they have changed, because each report is a write to etcd.
type Report struct {
	counts     wire.RequestCounts
	reportedAt time.Time
	// changedAt is when the share of failures last changed.
	changedAt time.Time
}

// Update returns the counts to report.
func (r *Report) Update(now time.Time, c wire.RequestCounts) wire.RequestCounts {
	reported, current := tallyOf(r.counts), tallyOf(c)
	interval := slowInterval
	switch {
	case current.HasManyFailures() != reported.HasManyFailures(), current.Contrast(reported) >= minChangeContrast:
		interval, r.changedAt = quickInterval, now
	case current.HasManyFailures() && now.Sub(r.changedAt) < slowInterval:
		interval = quickInterval
	case policy.IsFull(c) && !policy.IsFull(r.counts):
		interval = quickInterval
	case hasVolumeChanged(reported.Ended, current.Ended), c.UsualWait > r.counts.UsualWait:
		interval = wire.RequestWindow
	case current.HasManyFailures(), policy.IsFull(r.counts) && !policy.IsFull(c), 2*c.UsualWait < r.counts.UsualWait:
	default:
		return r.counts
	}
	if now.Sub(r.reportedAt) >= interval {
		r.counts, r.reportedAt = c, now
	}
	return r.counts
}

func tallyOf(c wire.RequestCounts) policy.Tally {
	return policy.Tally{Ended: c.Ended, Failed: c.Failed()}
}

func hasVolumeChanged(a, b int) bool {
	return max(a, b) >= max(2*min(a, b), min(a, b)+minVolumeChange)
}
