package adaptive

import (
	"fmt"
	"time"
)

// Bisect searches for the longest silence that a network's NAT allows. This limit is between Low, the
// longest silence that was answered, and High, the shortest silence that ended a connection.
//
//   - Bisect first doubles Low. When it knows High, it tests the middle between both. When it may
//     lose only one more connection, it goes up in small steps. In a network that doesn't change, a
//     search loses at most Losses connections.
//   - A single missing answer doesn't count, because a packet can get lost. Bisect asks for up to
//     Verify more heartbeats on the same connection. If one is answered, the NAT has allowed the
//     silence.
//   - Bisect uses the result minus Margin. The interval is stable when it has been confirmed.
//   - If a stable interval loses several connections, the network has changed, and Bisect searches
//     again below it.
//   - Every week, Bisect risks one connection to find the limit more precisely, or to test whether
//     High has changed.
type Bisect struct {
	minInterval, maxInterval, safetyMargin, searchPrecision, maxIntervalStep, natTimeoutRetestDelay                                            Millis
	maxLostConnsPerSearch, maxHeartbeatRetries, lostConnsToRestartSearch, answersToOffsetLostConn, answersToEndSearch, maxRetestDelayDoublings int
}

// NewBisect returns a Bisect. Its error lists everything that is wrong in the settings.
func NewBisect(c BisectSettings) (Bisect, error) {
	c = c.withDefaults()
	if err := c.validate(); err != nil {
		return Bisect{}, fmt.Errorf("settings of bisect: %w", err)
	}
	return Bisect{
		minInterval: toMillis(c.Min), maxInterval: toMillis(c.Max), safetyMargin: toMillis(c.Margin), searchPrecision: toMillis(c.Precision),
		maxIntervalStep: toMillis(c.Step), natTimeoutRetestDelay: toMillis(c.Again),
		maxLostConnsPerSearch: c.Losses, maxHeartbeatRetries: c.Verify, lostConnsToRestartSearch: c.Repeats, answersToOffsetLostConn: c.Forgive, answersToEndSearch: c.Confirm,
		maxRetestDelayDoublings: 2, // retest the NAT timeout after 1, then 2, then every 4 weeks (by default)
	}, nil
}

// Name returns "bisect".
func (b Bisect) Name() string { return "bisect" }

// Next implements Strategy.
func (b Bisect) Next(s State, e Event, now time.Time) (State, Decision) {
	e = e.clamped()
	s = s.cloneForStrategy(b.Name(), b.minInterval)
	var d Decision
	switch e.Kind {
	case KindConnected:
		s.Limit = e.Limit
		s.Unanswered, s.Silence = 0, 0
		s.switchNetwork(e.Network, Network{Budget: b.maxLostConnsPerSearch, Changed: now.UnixMilli()}, now)
	case KindAnswered:
		silence := e.Silence
		if s.Unanswered > 0 {
			silence = s.Silence
		}
		s.Unanswered, s.Silence = 0, 0
		b.recordSurvivedIdleTime(&s, silence, now)
	case KindFailed:
		if s.Unanswered == 0 {
			s.Silence = e.Silence
		}
		incrementCapped(&s.Unanswered)
		if s.Unanswered <= b.maxHeartbeatRetries {
			d.Probe = true
			break
		}
		b.recordConnLoss(&s, s.Silence, now)
		d.Leave = true
	case KindLost:
		if s.Unanswered > 0 {
			e.Silence = s.Silence
		}
		if e.Silence > 0 {
			b.recordConnLoss(&s, e.Silence, now)
		}
		d.Leave = true
	case KindForeground, KindBackground:
		s.Foreground = e.Kind == KindForeground
	case KindNetworkChanged:
		d.Leave = true
	}
	if d.Leave {
		s.Unanswered, s.Silence = 0, 0
	}
	s.Interval = b.nextInterval(&s)
	d.Interval = s.Interval
	return s, d
}

// effectiveMinInterval and effectiveMaxInterval return the bounds of the interval, capped by the server's limit.
func (b Bisect) effectiveMinInterval(s *State) Millis {
	return capToServerLimit(b.minInterval, s.Limit)
}
func (b Bisect) effectiveMaxInterval(s *State) Millis {
	return capToServerLimit(b.maxInterval, s.Limit)
}

func (b Bisect) safetyMarginFor(silence Millis) Millis { return min(b.safetyMargin, silence/10) }

// searchPrecisionFor returns how close the lower and upper bound of the NAT timeout must be for the search to
// end.
func (b Bisect) searchPrecisionFor(low Millis) Millis {
	return max(min(b.searchPrecision, low/10), 1000)
}

func (b Bisect) nextInterval(s *State) Millis {
	n := s.currentNetwork()
	if n == nil || s.Foreground {
		return b.effectiveMinInterval(s)
	}
	n.Interval = b.safeInterval(s, n)
	if test, ok := b.nextTestInterval(s, n); ok {
		return test
	}
	return n.Interval
}

// safeInterval returns the heartbeat interval that is known to work on a network. Bisect uses it whenever it
// isn't testing a longer interval.
func (b Bisect) safeInterval(s *State, n *Network) Millis {
	low, maxInterval := max(n.Low, b.effectiveMinInterval(s)), b.effectiveMaxInterval(s)
	if low >= maxInterval && (n.High == 0 || n.High-b.safetyMarginFor(n.High) >= maxInterval) {
		return maxInterval
	}
	return min(max(low-b.safetyMarginFor(low), b.effectiveMinInterval(s)), maxInterval)
}

// nextTestInterval returns the next heartbeat interval to try in the search for the NAT timeout, or false if
// the search has ended. It may set n.Step.
func (b Bisect) nextTestInterval(s *State, n *Network) (Millis, bool) {
	if n.Stable {
		return 0, false
	}
	low, maxInterval := max(n.Low, b.effectiveMinInterval(s)), b.effectiveMaxInterval(s)
	gap := n.High - low
	var t Millis
	switch {
	case low >= maxInterval:
		return 0, false
	case n.High == 0:
		t = 2 * low
	case n.Budget == 0:
		return 0, false
	case n.Retest:
		t = max(n.High, low+1000)
	case gap <= max(b.searchPrecisionFor(low), n.Step):
		return 0, false
	case 3*low < n.High:
		t = 2 * low
	case n.Budget > 1:
		t = low + gap/2
	default:
		n.Step = b.stepSize(low, gap, n.Step)
		t = min(low+n.Step, n.High-1000)
	}
	return min(t, maxInterval), true
}

// stepSize returns by how much the next tested interval exceeds low. If a step size was already chosen, it is
// reused. Otherwise the step is a third of the gap between the search bounds, capped by maxIntervalStep, but
// never below the search precision.
func (b Bisect) stepSize(low, gap, chosen Millis) Millis {
	if chosen > 0 {
		return chosen
	}
	return max(min(gap/3, b.maxIntervalStep), b.searchPrecisionFor(low))
}

// recordSurvivedIdleTime records that a connection still worked after it had been idle for the given time.
func (b Bisect) recordSurvivedIdleTime(s *State, silence Millis, now time.Time) {
	n := s.currentNetwork()
	if n == nil {
		return
	}
	if n.High > 0 && silence >= n.High {
		// The NAT's timeout has grown: search again, as in a new network.
		n.High, n.Retest, n.Backoff = 0, false, 0
		n.Stable, n.Budget, n.Step, n.Changed = false, b.maxLostConnsPerSearch, 0, now.UnixMilli()
	}
	if silence > max(n.Low, b.minInterval) {
		n.Low = min(silence, b.maxInterval)
	}
	if _, testing := b.nextTestInterval(s, n); testing {
		return
	}
	settled := b.safeInterval(s, n)
	if silence < settled-1000 {
		return // Other traffic shortened the idle time, so this answer says nothing about the interval.
	}
	incrementCapped(&n.Successes)
	switch {
	case !n.Stable && n.Successes >= b.answersToEndSearch:
		n.Stable, n.Successes, n.Step, n.Changed = true, 0, 0, now.UnixMilli()
	case n.Successes >= b.answersToOffsetLostConn && n.Failures > 0:
		n.Successes = 0
		n.Failures--
	}
	if n.Stable && n.High > 0 && now.UnixMilli()-n.Changed >= int64(b.natTimeoutRetestDelay)<<min(n.Backoff, b.maxRetestDelayDoublings) {
		n.Stable, n.Budget, n.Successes, n.Changed = false, 1, 0, now.UnixMilli()
		low := max(n.Low, b.effectiveMinInterval(s))
		n.Retest = n.High-low <= b.searchPrecisionFor(low)
	}
}

// recordConnLoss records that a connection was lost after it had been idle for the given time.
func (b Bisect) recordConnLoss(s *State, silence Millis, now time.Time) {
	n := s.currentNetwork()
	if n == nil || s.Interval <= b.effectiveMinInterval(s) {
		return // The interval is already at its minimum, or the network is unknown.
	}
	n.Successes = 0
	_, testing := b.nextTestInterval(s, n)
	settled := b.safeInterval(s, n)
	switch {
	case testing && silence > n.Low:
		n.High = tightenUpperBound(n.High, silence)
		n.Budget = max(n.Budget-1, 0)
		if n.Retest {
			n.Retest = false
			n.Backoff = min(n.Backoff+1, b.maxRetestDelayDoublings)
		}
		n.Changed = now.UnixMilli()
	case silence > max(n.Low, settled+b.safetyMarginFor(settled)):
		// The heartbeat was sent late, so the silence was longer than the interval. The loss doesn't show
		// that the interval is too long, only that the NAT's timeout is below this silence.
		n.High = tightenUpperBound(n.High, silence)
	default:
		incrementCapped(&n.Failures)
		if n.Failures < b.lostConnsToRestartSearch {
			return
		}
		n.Low, n.High, n.Step, n.Failures = 0, max(silence, b.effectiveMinInterval(s)), 0, 0
		n.Stable, n.Retest, n.Backoff, n.Budget = false, false, 0, b.maxLostConnsPerSearch
		n.Changed = now.UnixMilli()
	}
}

// tightenUpperBound returns the new upper bound of the NAT timeout after a connection was lost following the
// idle time silence. known is the previous bound, or zero if there was none.
func tightenUpperBound(known, silence Millis) Millis {
	if known == 0 {
		return silence
	}
	return min(known, silence)
}
