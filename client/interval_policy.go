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
	jitterFraction                         float64 // from Config.Jitter
	alignTo                                time.Time
	isBackground                           bool

	strategy         adaptive.Strategy // nil: the interval is fixed
	strategyState    adaptive.State
	networkName      string
	strategyInterval time.Duration // the interval that the strategy chose last

	// serverMinInterval and serverMaxInterval are the server's limits for the heartbeat interval, or zero if
	// it has none. The client keeps the maximum when it switches servers, until a server allows a longer
	// interval.
	serverMinInterval, serverMaxInterval time.Duration
	// connectKeepAliveSeconds is the heartbeat interval that the client requested in CONNECT.
	// secondsKnownToServer is the interval that the server currently expects.
	connectKeepAliveSeconds, secondsKnownToServer uint16
}

func newIntervalPolicy(c Config) intervalPolicy {
	r := intervalPolicy{
		foregroundInterval: c.Interval, backgroundInterval: c.BackgroundInterval, jitterFraction: c.Jitter, alignTo: c.AlignTo,
		strategy: c.Heartbeat, strategyState: c.HeartbeatState, networkName: c.Network,
	}
	// An adaptive strategy assumes at first that the program is in the background.
	if r.isAdaptive() {
		r.isBackground = true
		r.strategyState.Foreground = false
		if r.strategyState.Strategy == r.strategy.Name() && r.strategyState.Network == r.networkName {
			r.strategyInterval = r.strategyState.Interval.Duration()
		}
	}
	return r
}

func (p *intervalPolicy) isAdaptive() bool { return p.strategy != nil }

// currentInterval returns how long the connection may be idle now.
func (p *intervalPolicy) currentInterval() time.Duration {
	d := p.foregroundInterval
	switch {
	case p.isAdaptive():
		return p.strategyInterval // the strategy has already applied the server's limit
	case p.isBackground:
		d = p.backgroundInterval
	}
	if p.serverMaxInterval > 0 {
		d = min(d, p.serverMaxInterval)
	}
	return max(d, p.serverMinInterval)
}

// secondHeartbeatAt returns when to send the second heartbeat of a connection.
func (p *intervalPolicy) secondHeartbeatAt(now time.Time, rnd *rand.Rand) time.Time {
	if p.isAdaptive() || p.jitterFraction == 0 {
		return p.nextHeartbeatAt(now, rnd)
	}
	return now.Add(time.Duration((1 - rnd.Float64()) * float64(p.currentInterval())))
}

// nextHeartbeatAt returns when to send the next heartbeat, with jitter.
func (p *intervalPolicy) nextHeartbeatAt(lastSentAt time.Time, rnd *rand.Rand) time.Time {
	if interval := p.currentInterval(); !p.alignTo.IsZero() && !p.isAdaptive() {
		return lastSentAt.Add(interval - (lastSentAt.Sub(p.alignTo)%interval+interval)%interval)
	}
	return lastSentAt.Add(time.Duration((1 - p.jitterFraction*rnd.Float64()) * float64(p.currentInterval())))
}

// chooseConnectKeepAlive returns and records the keepalive to request in CONNECT, in seconds. While the
// adaptive strategy is still searching for an interval, it requests the largest possible value, so that the
// server replies with its own limit.
func (p *intervalPolicy) chooseConnectKeepAlive() uint16 {
	if _, settled := p.strategyState.Settled(); p.isAdaptive() && (!settled || p.strategyInterval == 0) {
		p.connectKeepAliveSeconds = math.MaxUint16
	} else {
		p.connectKeepAliveSeconds = keepAliveSeconds(p.currentInterval())
	}
	return p.connectKeepAliveSeconds
}

// onConnected updates the interval limits after a server has accepted the client. imposed is the heartbeat
// interval that the server requires, in seconds, or 0 if the server accepts the requested interval.
func (p *intervalPolicy) onConnected(now time.Time, imposed uint16) {
	p.secondsKnownToServer = p.connectKeepAliveSeconds
	p.serverMinInterval = 0
	switch k := time.Duration(imposed) * time.Second; {
	case imposed == 0 || imposed == p.connectKeepAliveSeconds:
		if requested := time.Duration(p.connectKeepAliveSeconds) * time.Second; p.connectKeepAliveSeconds == math.MaxUint16 || p.serverMaxInterval < requested {
			p.serverMaxInterval = 0
		}
	case imposed < p.connectKeepAliveSeconds:
		p.serverMaxInterval, p.secondsKnownToServer = k, imposed
	default:
		p.serverMinInterval, p.secondsKnownToServer = k, imposed
		p.serverMaxInterval = 0
	}
	p.notifyStrategy(now, adaptive.Connected(p.networkName, p.serverMaxInterval))
}

// onConnResumed tells the strategy that a connection that it has given up is in use again.
func (p *intervalPolicy) onConnResumed(now time.Time) {
	p.notifyStrategy(now, adaptive.Connected(p.networkName, p.serverMaxInterval))
}

// onIntervalRefused records that the server has refused a longer interval. The server stays at serverIntervalSeconds,
// which is therefore its maximum.
func (p *intervalPolicy) onIntervalRefused(now time.Time, keptSeconds uint16) {
	p.secondsKnownToServer = keptSeconds
	p.serverMaxInterval = time.Duration(keptSeconds) * time.Second
	p.notifyStrategy(now, adaptive.Connected(p.networkName, p.serverMaxInterval))
}

// intervalToSendToServer returns the current heartbeat interval in seconds, and whether it differs from the
// interval that the server expects.
func (p *intervalPolicy) intervalToSendToServer() (uint16, bool) {
	s := keepAliveSeconds(max(p.currentInterval(), p.serverMinInterval))
	return s, s != p.secondsKnownToServer
}

func (p *intervalPolicy) onHeartbeatAnswered(now time.Time, silence time.Duration) {
	p.notifyStrategy(now, adaptive.Answered(silence))
}

// onHeartbeatUnanswered reports an unanswered heartbeat to the strategy. It returns whether to leave the server.
func (p *intervalPolicy) onHeartbeatUnanswered(now time.Time, silence time.Duration) (leave bool) {
	return p.notifyStrategy(now, adaptive.Failed(silence)).Leave
}

func (p *intervalPolicy) onConnLost(now time.Time, silence time.Duration) {
	p.notifyStrategy(now, adaptive.Lost(silence))
}

func (p *intervalPolicy) onNetworkChanged(now time.Time, network string) {
	p.networkName = network
	p.notifyStrategy(now, adaptive.NetworkChanged())
}

// setForeground records a call of Foreground or Background.
func (p *intervalPolicy) setForeground(now time.Time, foreground bool) {
	p.isBackground = !foreground
	if foreground {
		p.notifyStrategy(now, adaptive.Foreground())
	} else {
		p.notifyStrategy(now, adaptive.Background())
	}
}

func (p *intervalPolicy) notifyStrategy(now time.Time, e adaptive.Event) adaptive.Decision {
	if !p.isAdaptive() {
		return adaptive.Decision{}
	}
	var d adaptive.Decision
	p.strategyState, d = p.strategy.Next(p.strategyState, e, now)
	if d.Interval > 0 {
		p.strategyInterval = d.Interval.Duration()
	}
	return d
}

// keepAliveSeconds rounds d up to the whole seconds of an MQTT keepalive.
func keepAliveSeconds(d time.Duration) uint16 {
	return uint16(min(max(math.Ceil(d.Seconds()-1e-6), 1), math.MaxUint16))
}
