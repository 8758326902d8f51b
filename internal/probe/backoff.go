package probe

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxBackoff limits how much later an observer notices that a slow server has recovered or hung.
const maxBackoff = 10 * time.Second

// Backoff returns how long after the last answer an observer sends no request. Each request to a slow server takes
// the place of a client's. So the observer waits twice as long as an answer takes, and three observers cost as much
// as one client.
//
// The quickest of the last answers counts, so the late answer that ends a hang delays nothing.
func (e *Evidence) Backoff(result wire.ProbeResult) time.Duration {
	first := len(e.recentAnswers) - lateAnswersUntilSlow
	if first < 0 || result != wire.ProbeSlow && result != wire.ProbeHung || e.consecutiveLateAnswers == 0 {
		return 0
	}
	backoff := maxBackoff
	for _, a := range e.recentAnswers[first:] {
		backoff = min(backoff, 2*a.latency)
	}
	return backoff
}

// IsBackingOff reports whether the Backoff still lasts.
func (e *Evidence) IsBackingOff(result wire.ProbeResult, now time.Time) bool {
	backoff := e.Backoff(result)
	return backoff > 0 && now.Sub(e.lastLateAnswerAt) < backoff
}
