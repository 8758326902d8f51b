package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Some healthy Services stall for seconds all the time, as gunicorn does while slow requests occupy its workers. If
// each stall took a pod out, the others would have too few workers, and clients would wait longer than without
// Rollcall. So after a pod has left in vain, the next one doesn't leave at once.
const (
	// cautionPeriod is how long that lasts.
	cautionPeriod = 10 * time.Minute
	// minRepeatedStall is how long a pod must then stall before it has failed.
	minRepeatedStall = 4 * time.Second
)

// HasLeftInVain reports whether a failure that has ended by itself was only a pause.
func HasLeftInVain(failedFor time.Duration) bool { return failedFor < DefaultDeadline }

// DivertAt returns when a pod that is late or stalls may leave its Service. probesStalledSince is zero if the probes
// get answers.
func (s *Service) DivertAt(e *Evidence, probesStalledSince time.Time) time.Time {
	cautiousUntil := s.pauseEndedAt.Add(cautionPeriod)
	switch {
	case !e.IsMeasured, s.pauseEndedAt.IsZero():
		return time.Time{}
	case probesStalledSince.IsZero(), e.Kernel.ShowsBacklog:
		return cautiousUntil // it is only slow
	case e.HandsOver:
		return time.Time{} // its requests are served sooner elsewhere
	}
	since := timing.Latest(probesStalledSince, e.Kernel.stalledSince()) // a probe can wait in a queue that moves
	return timing.Earliest(since.Add(minRepeatedStall), cautiousUntil)
}
