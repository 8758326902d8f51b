package wire

import "time"

// Agents probe with these timings. The severer needs them too, to tell when a probe has waited too long.
const (
	// MinHangTimeout is the minimum time that a request must be unanswered before the pod counts as hung.
	// It equals seven times probe.RequestInterval. HangTimeout may be longer.
	MinHangTimeout = 1400 * time.Millisecond
	// MaxProbesPerSecond limits the requests that all observers together send to one pod that isn't a
	// heartbeat server. It limits new connections too.
	MaxProbesPerSecond = 6
)

// MaxHurry is how long an observer that usually probes rarely probes quickly after a change (see probe.Pace). With the
// default settings, a verdict or a recovery takes less time.
const MaxHurry = 30 * time.Second

// ServiceProbeInterval returns the period in which each observer sends two requests to a pod that isn't a
// heartbeat server. The period grows with the number of observers, so that together they stay within
// MaxProbesPerSecond.
func ServiceProbeInterval(observers int) time.Duration {
	return time.Duration(max(1, observers)) * time.Second * 2 / MaxProbesPerSecond
}

// HangTimeout returns how long a request must be unanswered before its pod counts as hung. answerTime is the
// Presence's servers.overload.answerTime.
func HangTimeout(answerTime time.Duration) time.Duration { return max(MinHangTimeout, answerTime) }
