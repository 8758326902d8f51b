package sampler

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// A pod must have behaved steadily for minSteadyTime before a change is reported. Each report doubles that time, up to
	// maxSteadyDoublings times. So a pod that works in bursts soon causes no more writes to etcd.
	minSteadyTime, maxSteadyDoublings = 5 * time.Second, 10
	// changeReportTime is enough for all agents to probe the pod.
	changeReportTime = 4 * time.Second
)

// sessionWatch notices when a pod stops sending to its sessions, or begins to answer them late. Clients that only listen
// leave no unread input, and a pod that lags still reads. So nothing else would show either before the next probe. These
// changes prove nothing: they only make the agents probe at once.
type sessionWatch struct {
	lag                policy.SessionLag
	sends, answersSoon habit
}

// followSends adds a scan. It asks hasSessions only when the pod falls silent, because a connection that was still in
// its handshake at the last full scan may be a session by now.
func (s *sessionWatch) followSends(now, lastSendAt time.Time, hasSessions func() bool) {
	if now.Sub(lastSendAt) < maxRecentAnswerAge {
		s.sends.keep(lastSendAt)
	} else if s.sends.end() && hasSessions() {
		s.sends.report(now)
	}
}

// followAnswers adds a reading of the pod's requests.
func (s *sessionWatch) followAnswers(scan policy.SessionScan) {
	if s.lag.Add(scan); s.lag.Since().IsZero() {
		s.answersSoon.keep(scan.At)
	} else if s.answersSoon.end() {
		s.answersSoon.report(scan.At)
	}
}

// hasSessions reports whether one of the most recently used connections is a session.
func (w *podWatcher) hasSessions() bool {
	return slices.ContainsFunc(w.sample.active, func(s sockets.Socket) bool { return w.handover.Session(w.target.UID, s) != session.None })
}

// habit is something that a healthy pod may do all the time.
type habit struct {
	// beganAt and seenAt date the current series. They are zero in a gap.
	beganAt, seenAt time.Time
	reportedUntil   time.Time
	reports         int
}

func (h *habit) keep(at time.Time) { h.beganAt, h.seenAt = timing.Earliest(h.beganAt, at), at }

// end ends the current series, and returns whether it was long enough for a report.
func (h *habit) end() (wasSteady bool) {
	wasSteady = h.seenAt.Sub(h.beganAt) >= minSteadyTime<<min(h.reports, maxSteadyDoublings)
	h.beganAt, h.seenAt = time.Time{}, time.Time{}
	return wasSteady
}

func (h *habit) report(now time.Time) {
	h.reportedUntil, h.reports = now.Add(changeReportTime), h.reports+1
}

// hasJustEnded reports whether the end of the last series is still reported.
func (h *habit) hasJustEnded(now time.Time) bool { return now.Before(h.reportedUntil) }
