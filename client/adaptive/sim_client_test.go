package adaptive_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
	"github.com/rollcall-dev/rollcall/test/nat"
)

// simClient simulates a client step by step.
type simClient struct {
	t            *testing.T
	strategy     adaptive.Strategy
	now          time.Time
	state        adaptive.State
	lastDecision adaptive.Decision
}

func newSimClient(t *testing.T, s adaptive.Strategy) *simClient {
	return &simClient{t: t, strategy: s, now: nat.Begin}
}

func (l *simClient) send(e adaptive.Event) *simClient {
	l.state, l.lastDecision = l.strategy.Next(l.state, e, l.now)
	return l
}

// connect connects, and answers the first heartbeat.
func (l *simClient) connect(network string) *simClient {
	return l.send(adaptive.Connected(network, 0)).send(adaptive.Answered(0))
}

// answerHeartbeats answers the next n heartbeats.
func (l *simClient) answerHeartbeats(n int) *simClient {
	for range n {
		l.now = l.now.Add(l.lastDecision.Interval.Duration())
		l.send(adaptive.Answered(l.lastDecision.Interval.Duration()))
	}
	return l
}

// loseConnection leaves heartbeats unanswered until the strategy gives up the connection.
func (l *simClient) loseConnection() *simClient {
	silence := l.lastDecision.Interval.Duration()
	l.now = l.now.Add(silence)
	for l.send(adaptive.Failed(silence)); l.lastDecision.Probe; l.send(adaptive.Failed(silence)) {
		silence = 8 * time.Second
	}
	if !l.lastDecision.Leave {
		l.t.Errorf("got %+v, want the client to leave the connection", l.lastDecision)
	}
	return l
}

func (l *simClient) advance(d time.Duration) *simClient {
	l.now = l.now.Add(d)
	return l
}

// expectInterval checks that the next heartbeat is due in this many whole seconds.
func (l *simClient) expectInterval(seconds int) *simClient {
	l.t.Helper()
	if l.lastDecision.Interval/1000 != adaptive.Millis(seconds) {
		l.t.Errorf("next interval %v, want %v\n%+v", l.lastDecision.Interval, time.Duration(seconds)*time.Second, l.state)
	}
	return l
}

// expectSettled checks the final interval in whole seconds. 0: the search continues.
func (l *simClient) expectSettled(seconds int) *simClient {
	l.t.Helper()
	s, ok := l.state.Settled()
	if got, want := fmt.Sprint(s.Truncate(time.Second), ok), fmt.Sprint(time.Duration(seconds)*time.Second, seconds > 0); got != want {
		l.t.Errorf("settled: %v, want %v\n%+v", got, want, l.state)
	}
	return l
}
