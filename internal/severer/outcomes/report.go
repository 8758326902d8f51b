package outcomes

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// While many requests fail, a report follows every quickInterval at first. Once the share of failures has stayed
	// the same for slowInterval, the controller has had time to decide. A report then follows only every slowInterval.
	quickInterval, slowInterval = 2 * time.Second, 30 * time.Second
	// The share of failures has changed if it is about three standard deviations from the reported share.
	// policy.Tally.Contrast returns the square of that distance.
	minChangeContrast = 9
	// The number of requests has changed if it has at least doubled or halved, and differs by at least minVolumeChange.
	minVolumeChange = 8
)

// Report decides when to report new counts for a server. It keeps the old counts until the new ones differ enough,
// because each report is a write to etcd.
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
	// These cases keep slowInterval.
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
