package outcomes

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// The age of long requests is reported in steps of longRequestStep, up to maxLongRequestAge.
	longRequestStep, maxLongRequestAge = 4 * time.Second, 3 * time.Minute
	// longRequestMemory is how long such requests are remembered after they have ended.
	longRequestMemory = 2 * time.Minute
)

// LongRequests follows the requests that stay open while their application answers others, as long polls do. It reports
// their recent peak, so that polls that come and go cause no writes to etcd.
type LongRequests struct {
	peak wire.LongRequests
	// seenAt is when the open requests last reached half of the peak.
	seenAt time.Time
}

// Update adds a reading, and returns what to report. workedAt is when the application last answered.
func (l *LongRequests) Update(now, workedAt time.Time, w Waits) wire.LongRequests {
	if now.Sub(l.seenAt) > longRequestMemory {
		l.peak = wire.LongRequests{}
	}
	count, longest := w.AtLeast(policy.MinWait)
	// Only the wait until the last answer counts, because the application may have hung since then.
	age := min(longest-now.Sub(workedAt), maxLongRequestAge).Truncate(longRequestStep)
	if age <= 0 {
		return l.peak
	}
	if age > l.peak.Age || 2*count >= 3*l.peak.Count {
		l.peak = wire.LongRequests{Age: max(age, l.peak.Age), Count: max(count, l.peak.Count)}
	}
	if 2*age >= l.peak.Age && 2*count >= l.peak.Count {
		l.seenAt = now
	}
	return l.peak
}
