package sampler

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// A pod must have sent without a gap for minSteadyTime before its silence is reported. Each report doubles that
	// time, up to maxSteadyDoublings times. So a pod that sends in bursts soon causes no more writes to etcd.
	minSteadyTime, maxSteadyDoublings = 5 * time.Second, 10
	// silenceReportTime is enough for all agents to probe the pod.
	silenceReportTime = 4 * time.Second
)

// steadySender notices when a pod that has sent to its sessions all the time falls silent. Clients that only listen
// leave no unread input, so nothing else would show a hang before the next probe. The silence proves nothing: it only
// makes the agents probe at once.
type steadySender struct {
	// steadySince is when the current series of sends began, or zero in a gap.
	steadySince   time.Time
	reportedUntil time.Time
	reports       int
}

// follow adds a quick scan. hasSessions is called only if a series has ended.
func (s *steadySender) follow(now, lastSendAt time.Time, hasSessions func() bool) {
	if now.Sub(lastSendAt) < maxRecentAnswerAge {
		s.steadySince = timing.Earliest(s.steadySince, lastSendAt)
		return
	}
	wasSteady := !s.steadySince.IsZero() && lastSendAt.Sub(s.steadySince) >= minSteadyTime<<min(s.reports, maxSteadyDoublings)
	s.steadySince = time.Time{}
	if wasSteady && hasSessions() {
		s.reportedUntil, s.reports = now.Add(silenceReportTime), s.reports+1
	}
}

func (s *steadySender) hasFallenSilent(now time.Time) bool { return now.Before(s.reportedUntil) }

// hasSessions reports whether one of the most recently used connections is a session.
func (w *podWatcher) hasSessions() bool {
	return slices.ContainsFunc(w.sample.active, func(s sockets.Socket) bool { return w.handover.Session(w.target.UID, s) != session.None })
}
