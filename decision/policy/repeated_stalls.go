package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Some healthy Services stall for seconds all the time, as gunicorn does while slow requests occupy its workers. If
// each stall took a pod out, the others would have too few workers, and clients would wait longer than without
// Rollcall. So after a pod has left its Service for a short stall, the next pod doesn't leave at once.
const (
	// cautionPeriod is how long after such a stall the pods of the Presence leave later.
	cautionPeriod = 10 * time.Minute
	// minRepeatedStall is how long a pod must stall during the cautionPeriod before it has failed.
	minRepeatedStall = 4 * time.Second
)

// WasShortStall reports whether a failure that has ended by itself was so short that the pod needn't have left.
func WasShortStall(failedFor time.Duration) bool { return failedFor < DefaultDeadline }

// DivertAt returns when a pod that answers late or stalls may leave its Service. Zero means at once. probesStalledSince
// is when the probes stopped getting answers, or zero if they get answers.
func (s *Service) DivertAt(e *Evidence, probesStalledSince time.Time) time.Time {
	cautiousUntil := s.shortStallEndedAt.Add(cautionPeriod)
	switch {
	case !e.IsMeasured, s.shortStallEndedAt.IsZero():
		return time.Time{}
	case e.IsBehindProxy:
		// The proxy may answer the probes, and has read the requests, so a handover saves none.
	case probesStalledSince.IsZero(), e.Kernel.ShowsBacklog:
		return cautiousUntil // the pod is only slow, so it stays for the whole cautionPeriod
	case e.HandsOver:
		return time.Time{} // with a handover, another pod answers its requests sooner than it would
	}
	// A probe can already wait in a queue while the application still works. So use the later of the two estimates.
	since := timing.Latest(probesStalledSince, e.Kernel.StalledSince())
	return timing.Earliest(since.Add(minRepeatedStall), cautiousUntil)
}
