package adaptive_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
	"github.com/rollcall-dev/rollcall/internal/client/nat"
)

// life simulates a client step by step.
type life struct {
	t        *testing.T
	strategy adaptive.Strategy
	now      time.Time
	state    adaptive.State
	last     adaptive.Decision
}

func begin(t *testing.T, s adaptive.Strategy) *life {
	return &life{t: t, strategy: s, now: nat.Begin}
}

func (l *life) tell(e adaptive.Event) *life {
	l.state, l.last = l.strategy.Next(l.state, e, l.now)
	return l
}

// connect connects, and answers the first heartbeat.
func (l *life) connect(network string) *life {
	return l.tell(adaptive.Connected(network, 0)).tell(adaptive.Answered(0))
}

// answer answers the next n heartbeats.
func (l *life) answer(n int) *life {
	for range n {
		l.now = l.now.Add(l.last.Interval.Duration())
		l.tell(adaptive.Answered(l.last.Interval.Duration()))
	}
	return l
}

// die leaves heartbeats unanswered until the strategy gives up the connection.
func (l *life) die() *life {
	silence := l.last.Interval.Duration()
	l.now = l.now.Add(silence)
	for l.tell(adaptive.Failed(silence)); l.last.Probe; l.tell(adaptive.Failed(silence)) {
		silence = 8 * time.Second
	}
	if !l.last.Leave {
		l.t.Errorf("got %+v, want the client to leave the connection", l.last)
	}
	return l
}

func (l *life) pass(d time.Duration) *life {
	l.now = l.now.Add(d)
	return l
}

// next checks that the next heartbeat is due in this many whole seconds.
func (l *life) next(seconds int) *life {
	l.t.Helper()
	if l.last.Interval/1000 != adaptive.Millis(seconds) {
		l.t.Errorf("next interval %v, want %v\n%+v", l.last.Interval, time.Duration(seconds)*time.Second, l.state)
	}
	return l
}

// settled checks the final interval in whole seconds. 0: the search continues.
func (l *life) settled(seconds int) *life {
	l.t.Helper()
	s, ok := l.state.Settled()
	if is, want := fmt.Sprint(s.Truncate(time.Second), ok), fmt.Sprint(time.Duration(seconds)*time.Second, seconds > 0); is != want {
		l.t.Errorf("settled: %v, want %v\n%+v", is, want, l.state)
	}
	return l
}
