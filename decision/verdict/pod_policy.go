package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// PodPolicy has the settings for the verdicts on pods.
type PodPolicy struct {
	// MaxAnswerTime is the longest time in which a healthy pod answers. Zero: DefaultMaxAnswerTime.
	MaxAnswerTime time.Duration
	// RecoveryPeriod is how long a pod that failed must answer in time until it counts as recovered.
	// Zero: DefaultRecoveryPeriod.
	RecoveryPeriod time.Duration
	// ObserversPerPod is how many agents should observe each pod. Zero: DefaultObserverCount.
	ObserversPerPod int
	// MaxFailed returns how many of all pods may fail at once. If more fail, failover stops. One
	// pod may always fail. If MaxFailed is nil, the limit is MaxFailedPercent.
	//
	// If MinHealthy is nil too, a pod that answers no client leaves despite the stop, as long as half of the
	// pods answer.
	MaxFailed func(total int) int
	// MinHealthy returns how many of all pods must be healthy. With fewer, failover stops. Nil:
	// half of them, rounded up.
	MinHealthy func(total int) int
	// HandsOver is true if the Presence has failover.handover.
	HandsOver bool
	// ActsOnErrors is true if the Presence has failover.onErrors, and ActsOnSlowAnswers with failover.onSlowAnswers.
	ActsOnErrors, ActsOnSlowAnswers bool
	// MayExperiment is true if Rollcall may move clients as an experiment: see policy/few_clients.go. HasExperimentFailed
	// is true while the trouble of a failed experiment lasts.
	MayExperiment, HasExperimentFailed bool
}

// hungAfter returns how long a request must be unanswered before an observer reports that the pod hangs.
func (p PodPolicy) hungAfter() time.Duration { return wire.HangTimeout(p.MaxAnswerTime) }

// FailureLimit returns how many of all pods may fail at once.
func (p PodPolicy) FailureLimit(total int) int {
	if p.MaxFailed == nil {
		return max(1, defaultMaxFailed(total))
	}
	return max(1, p.MaxFailed(total))
}

// HealthyLimit returns how many of all pods must be healthy.
func (p PodPolicy) HealthyLimit(total int) int {
	if p.MinHealthy == nil {
		return (total + 1) / 2
	}
	return p.MinHealthy(total)
}
