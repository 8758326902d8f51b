package probe

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxBackoff limits how much later an observer notices that a slow pod has recovered or hung. Keep it well below the
// time for which severer/meter remembers a backlog. Waiting probes may be the only sign of a backlog, so the
// severer would otherwise forget it between two probes.
const maxBackoff = 5 * time.Second

// Backoff returns how long after the last answer an observer sends no request to a slow pod. Each probe request
// takes the place of a client's request. So the observer waits twice as long as the quickest of the last answers took,
// up to maxBackoff. Below that limit, its request is open for a third of the time, so three observers together have one
// request open on average.
func (e *Evidence) Backoff(result wire.ProbeResult) time.Duration {
	n := len(e.recentAnswers)
	if n < lateAnswersUntilSlow || result != wire.ProbeSlow && result != wire.ProbeHung || e.consecutiveLateAnswers == 0 {
		return 0
	}
	answers, last := e.recentAnswers[n-lateAnswersUntilSlow:], e.recentAnswers[n-1]
	// If the last request was already waiting when the first of these answers arrived, a single hang has delayed them
	// all. That doesn't show a slow pod.
	if last.receivedAt.Sub(answers[0].receivedAt) < last.latency {
		return 0
	}
	backoff := maxBackoff
	for _, a := range answers {
		backoff = min(backoff, 2*a.latency)
	}
	return backoff
}

// IsBackingOff reports whether the Backoff still lasts.
func (e *Evidence) IsBackingOff(result wire.ProbeResult, now time.Time) bool {
	backoff := e.Backoff(result)
	return backoff > 0 && now.Sub(e.lastLateAnswerAt) < backoff
}
