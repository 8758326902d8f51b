package client

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

// intervalPolicy decides how long a connection may be idle before the next heartbeat. The interval is fixed,
// or an adaptive strategy chooses it.
type intervalPolicy struct {
	foregroundInterval, backgroundInterval time.Duration
	jitter                                 float64 // Config.Jitter
	isBackground                           bool

	strategy         adaptive.Strategy // nil: the interval is fixed
	strategyState    adaptive.State
	network          string
	strategyInterval time.Duration // its latest decision

	// serverMinInterval and serverMaxInterval are zero if the server has no such limit. The maximum also
	// applies to later servers, until one allows more.
	serverMinInterval, serverMaxInterval time.Duration
	// requestedSeconds is the interval in CONNECT. declaredSeconds is the interval that the server knows now.
	requestedSeconds, declaredSeconds uint16
}

func newIntervalPolicy(c Config) intervalPolicy {
	r := intervalPolicy{
		foregroundInterval: c.Interval, backgroundInterval: c.BackgroundInterval, jitter: c.Jitter,
		strategy: c.Heartbeat, strategyState: c.HeartbeatState, network: c.Network,
	}
	// Strategies start in the background.
	if r.isAdaptive() {
		r.isBackground = true
		r.strategyState.Foreground = false
		if r.strategyState.Strategy == r.strategy.Name() && r.strategyState.Network == r.network {
			r.strategyInterval = r.strategyState.Interval.Duration()
		}
	}
	return r
}

func (r *intervalPolicy) isAdaptive() bool { return r.strategy != nil }

// currentInterval returns how long the connection may be idle now.
func (r *intervalPolicy) currentInterval() time.Duration {
	d := r.foregroundInterval
	switch {
	case r.isAdaptive():
		return r.strategyInterval // the strategy knows the server's limit
	case r.isBackground:
		d = r.backgroundInterval
	}
	if r.serverMaxInterval > 0 {
		d = min(d, r.serverMaxInterval)
	}
	return max(d, r.serverMinInterval)
}

// secondHeartbeatAt returns when to send the second heartbeat of a connection.
func (r *intervalPolicy) secondHeartbeatAt(now time.Time, rnd *rand.Rand) time.Time {
	if r.isAdaptive() || r.jitter == 0 {
		return r.nextHeartbeatAt(now, rnd)
	}
	return now.Add(time.Duration((1 - rnd.Float64()) * float64(r.currentInterval())))
}

// nextHeartbeatAt returns when to send the next heartbeat, with jitter.
func (r *intervalPolicy) nextHeartbeatAt(lastSentAt time.Time, rnd *rand.Rand) time.Time {
	return lastSentAt.Add(time.Duration((1 - r.jitter*rnd.Float64()) * float64(r.currentInterval())))
}

// requestKeepAlive chooses and records the interval for CONNECT, in seconds. While a strategy still learns,
// it requests the maximum, because the server then answers with its limit.
func (r *intervalPolicy) requestKeepAlive() uint16 {
	if _, settled := r.strategyState.Settled(); r.isAdaptive() && (!settled || r.strategyInterval == 0) {
		r.requestedSeconds = math.MaxUint16
	} else {
		r.requestedSeconds = keepAliveSeconds(r.currentInterval())
	}
	return r.requestedSeconds
}

// onConnected records the interval that the server imposes, in seconds. 0 means that it accepts the requested
// one.
func (r *intervalPolicy) onConnected(now time.Time, imposed uint16) {
	r.declaredSeconds = r.requestedSeconds
	r.serverMinInterval = 0
	switch k := time.Duration(imposed) * time.Second; {
	case imposed == 0 || imposed == r.requestedSeconds:
		if requested := time.Duration(r.requestedSeconds) * time.Second; r.requestedSeconds == math.MaxUint16 || r.serverMaxInterval < requested {
			r.serverMaxInterval = 0
		}
	case imposed < r.requestedSeconds:
		r.serverMaxInterval, r.declaredSeconds = k, imposed
	default:
		r.serverMinInterval, r.declaredSeconds = k, imposed
		r.serverMaxInterval = 0
	}
	r.notifyStrategy(now, adaptive.Connected(r.network, r.serverMaxInterval))
}

// onIntervalRefused records that the server has refused a longer interval. The server stays at keptSeconds,
// which is therefore its maximum.
func (r *intervalPolicy) onIntervalRefused(now time.Time, keptSeconds uint16) {
	r.declaredSeconds = keptSeconds
	r.serverMaxInterval = time.Duration(keptSeconds) * time.Second
	r.notifyStrategy(now, adaptive.Connected(r.network, r.serverMaxInterval))
}

// intervalToDeclare returns the interval in seconds, and whether it differs from the declared one.
func (r *intervalPolicy) intervalToDeclare() (uint16, bool) {
	s := keepAliveSeconds(max(r.currentInterval(), r.serverMinInterval))
	return s, s != r.declaredSeconds
}

func (r *intervalPolicy) onAnswered(now time.Time, silence time.Duration) {
	r.notifyStrategy(now, adaptive.Answered(silence))
}

// onUnanswered reports an unanswered heartbeat to the strategy. It returns whether to leave the server.
func (r *intervalPolicy) onUnanswered(now time.Time, silence time.Duration) (leave bool) {
	return r.notifyStrategy(now, adaptive.Failed(silence)).Leave
}

func (r *intervalPolicy) onConnLost(now time.Time, silence time.Duration) {
	r.notifyStrategy(now, adaptive.Lost(silence))
}

func (r *intervalPolicy) onNetworkChanged(now time.Time, network string) {
	r.network = network
	r.notifyStrategy(now, adaptive.NetworkChanged())
}

// setForeground records a call of Foreground or Background.
func (r *intervalPolicy) setForeground(now time.Time, foreground bool) {
	r.isBackground = !foreground
	if foreground {
		r.notifyStrategy(now, adaptive.Foreground())
	} else {
		r.notifyStrategy(now, adaptive.Background())
	}
}

func (r *intervalPolicy) notifyStrategy(now time.Time, e adaptive.Event) adaptive.Decision {
	if !r.isAdaptive() {
		return adaptive.Decision{}
	}
	var d adaptive.Decision
	r.strategyState, d = r.strategy.Next(r.strategyState, e, now)
	if d.Interval > 0 {
		r.strategyInterval = d.Interval.Duration()
	}
	return d
}

// keepAliveSeconds rounds d up to the whole seconds of an MQTT keepalive.
func keepAliveSeconds(d time.Duration) uint16 {
	return uint16(min(max(math.Ceil(d.Seconds()-1e-6), 1), math.MaxUint16))
}
