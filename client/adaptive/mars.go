package adaptive

import (
	"fmt"
	"time"
)

// Mars is a Strategy that implements the smart heartbeat of Tencent's Mars library (github.com/Tencent/mars,
// mars/stn/src/smart_heartbeat.cc and longlink.cc). It lengthens the interval by one step after several
// answered heartbeats. After several failures, it shortens the interval and ends the search.
//
// This implementation keeps two quirks of the original. First, it chooses the next interval when it sends a
// heartbeat, not when it gets the answer. An answer is therefore attributed to the new interval, and the
// first answer at each interval isn't counted. Second, it closes the connection after one unanswered
// heartbeat.
//
// It differs in two ways. On some phones, the original aligns heartbeats to alarms every five minutes. The
// original also remembers 21 networks, not 20.
type Mars struct {
	minInterval, maxInterval, intervalStep, safetyMargin, natTimeoutRetestDelay Millis
	successesToGrowInterval, failuresToEndSearch, failuresToRestartSearch       int
	warmupHeartbeats                                                            int
}

// NewMars returns a Mars. Its error lists everything that is wrong in the settings.
func NewMars(c MarsSettings) (Mars, error) {
	c = c.withDefaults()
	if err := c.validate(); err != nil {
		return Mars{}, fmt.Errorf("settings of mars: %w", err)
	}
	return Mars{
		minInterval: toMillis(c.Min), maxInterval: toMillis(c.Max), intervalStep: toMillis(c.Step), safetyMargin: toMillis(c.Margin), natTimeoutRetestDelay: toMillis(c.Again),
		successesToGrowInterval: c.Successes, failuresToEndSearch: c.Failures, failuresToRestartSearch: c.Restart, warmupHeartbeats: c.Warmup,
	}, nil
}

// Name returns "mars".
func (m Mars) Name() string { return "mars" }

// Next implements Strategy.
func (m Mars) Next(s State, e Event, now time.Time) (State, Decision) {
	e = e.clamped()
	s = s.cloneForStrategy(m.Name(), m.minInterval)
	leave := false
	switch e.Kind {
	case KindConnected:
		s.Limit = e.Limit
		s.switchNetwork(e.Network, Network{Interval: m.minInterval, Changed: now.UnixMilli()}, now)
		s.Answers = 0
		s.Interval = m.effectiveMinInterval(s)
		s.Previous = s.Interval
	case KindAnswered:
		m.chooseInterval(&s)
		m.recordAnswer(&s, now)
		s.Previous = s.Interval
	case KindFailed, KindLost:
		if e.Kind == KindFailed || e.Silence > 0 {
			m.chooseInterval(&s)
			m.recordFailure(&s, now)
		}
		if n := s.currentNetwork(); n != nil {
			n.Successes = 0
		}
		leave = true
	case KindForeground, KindBackground:
		s.Foreground = e.Kind == KindForeground
		if s.Foreground {
			s.Interval = m.effectiveMinInterval(s)
		}
	case KindNetworkChanged:
		leave = true
	}
	s.Interval = min(max(s.Interval, m.effectiveMinInterval(s)), m.effectiveMaxInterval(s))
	return s, Decision{Interval: s.Interval, Leave: leave}
}

// effectiveMinInterval and effectiveMaxInterval return the bounds of the interval, capped by the server's limit.
func (m Mars) effectiveMinInterval(s State) Millis { return capToServerLimit(m.minInterval, s.Limit) }
func (m Mars) effectiveMaxInterval(s State) Millis {
	return capToServerLimit(m.maxInterval-m.safetyMargin, s.Limit)
}

// capToServerLimit returns d, or the server's limit if that is shorter.
func capToServerLimit(d, limit Millis) Millis {
	if limit > 0 {
		return min(d, limit)
	}
	return d
}

// chooseInterval sets s.Interval, the wait between the last heartbeat and the next one.
func (m Mars) chooseInterval(s *State) {
	n := s.currentNetwork()
	if s.Foreground || n == nil || s.Answers < m.warmupHeartbeats {
		s.Interval = m.effectiveMinInterval(*s)
		return
	}
	n.Interval = min(max(n.Interval, m.effectiveMinInterval(*s)), m.effectiveMaxInterval(*s))
	s.Interval = n.Interval
}

func (m Mars) recordAnswer(s *State, now time.Time) {
	incrementCapped(&s.Answers)
	n := s.currentNetwork()
	if n == nil || s.Answers <= m.warmupHeartbeats || s.Interval != n.Interval {
		return
	}
	if s.Interval == s.Previous {
		incrementCapped(&n.Successes)
		n.Failures = 0
	}
	isAtMax := n.Interval >= m.effectiveMaxInterval(*s)
	if n.Stable {
		if !isAtMax && now.UnixMilli()-n.Changed >= int64(m.natTimeoutRetestDelay) {
			n.Interval = min(n.Interval+m.safetyMargin, m.effectiveMaxInterval(*s))
			n.Stable, n.Successes, n.Failures = false, 0, 0
			n.Changed = now.UnixMilli()
		}
		return
	}
	if n.Successes >= m.successesToGrowInterval {
		n.Successes = 0
		if isAtMax {
			n.Stable = true
		} else {
			n.Interval = min(n.Interval+m.intervalStep, m.effectiveMaxInterval(*s))
		}
	}
	n.Changed = now.UnixMilli()
}

func (m Mars) recordFailure(s *State, now time.Time) {
	n := s.currentNetwork()
	// At the shortest interval, a failure changes nothing.
	if n == nil || s.Answers <= m.warmupHeartbeats || s.Interval != n.Interval || s.Interval == m.effectiveMinInterval(*s) {
		return
	}
	incrementCapped(&n.Failures)
	n.Changed = now.UnixMilli()
	switch {
	case n.Stable && n.Failures >= m.failuresToRestartSearch:
		n.Interval, n.Stable, n.Failures = m.effectiveMinInterval(*s), false, 0
	case !n.Stable && n.Failures >= m.failuresToEndSearch:
		n.Interval = max(n.Interval-m.intervalStep-m.safetyMargin, m.effectiveMinInterval(*s))
		n.Stable, n.Failures = true, 0
	}
}
