package probe

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxBackoff limits how much later an observer notices that a slow server has recovered or hung. Keep it well below
// the time for which internal/policy remembers a backlog, which may show only in waiting probes.
const maxBackoff = 5 * time.Second

// Backoff returns how long after the last answer an observer sends no request. Each request to a slow server takes
// the place of a client's. So the observer waits twice as long as the quickest of the last answers took. Below
// maxBackoff, three observers then have one request open on average.
func (e *Evidence) Backoff(result wire.ProbeResult) time.Duration {
	n := len(e.recentAnswers)
	if n < lateAnswersUntilSlow || result != wire.ProbeSlow && result != wire.ProbeHung || e.consecutiveLateAnswers == 0 {
		return 0
	}
	answers, last := e.recentAnswers[n-lateAnswersUntilSlow:], e.recentAnswers[n-1]
	if last.receivedAt.Sub(answers[0].receivedAt) < last.latency { // one hang has delayed them all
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
