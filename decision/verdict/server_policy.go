package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// ServerPolicy has the settings for the verdicts on servers.
type ServerPolicy struct {
	// MaxAnswerTime is the longest time in which a healthy server answers. Zero: DefaultMaxAnswerTime.
	MaxAnswerTime time.Duration
	// RecoveryPeriod is how long a server that failed must answer in time until it counts as recovered.
	// Zero: DefaultRecoveryPeriod.
	RecoveryPeriod time.Duration
	// ObserversPerServer is how many agents should observe each server. Zero: DefaultObserverCount.
	ObserversPerServer int
	// MaxFailed returns how many of all servers may fail at once. If more fail, failover stops. One
	// server may always fail. If MaxFailed is nil, the limit is MaxFailedPercent.
	//
	// If MinHealthy is nil too, a server that answers no client leaves despite the stop, as long as half of the
	// servers answer.
	MaxFailed func(total int) int
	// MinHealthy returns how many of all servers must be healthy. With fewer, failover stops. Nil:
	// half of them, rounded up.
	MinHealthy func(total int) int
	// HandsOver is true if the Presence has failover.handover.
	HandsOver bool
	// ActsOnErrors is true if the Presence has failover.onErrors, and ActsOnSlowAnswers with failover.onSlowAnswers.
	ActsOnErrors, ActsOnSlowAnswers bool
	// MayTest is true if Rollcall may move clients as a test: see policy.ClientTest. HasTestFailed is true while the
	// trouble of a failed test lasts.
	MayTest, HasTestFailed bool
}

// hungAfter returns how long a request must be unanswered before an observer reports that the server hangs.
func (p ServerPolicy) hungAfter() time.Duration { return wire.HangTimeout(p.MaxAnswerTime) }

// FailureLimit returns how many of all servers may fail at once.
func (p ServerPolicy) FailureLimit(total int) int {
	if p.MaxFailed == nil {
		return max(1, defaultMaxFailed(total))
	}
	return max(1, p.MaxFailed(total))
}

// HealthyLimit returns how many of all servers must be healthy.
func (p ServerPolicy) HealthyLimit(total int) int {
	if p.MinHealthy == nil {
		return (total + 1) / 2
	}
	return p.MinHealthy(total)
}
