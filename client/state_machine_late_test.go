package client

import (
	"slices"
	"testing"
	"time"
)

// onlineMachine returns a stateMachine that connected at epoch and sent its first ping then. Its interval and
// its answer timeout are 1 s.
func onlineMachine(change func(*Config)) *stateMachine {
	cfg := Config{Servers: []string{addrA}, Interval: time.Second, Jitter: -1, AckTimeout: time.Second}
	if change != nil {
		change(&cfg)
	}
	m := newStateMachine(cfg.withDefaults(), seededRand(1))
	m.handleEvent(epoch, startEvent{})
	m.handleEvent(epoch, connectAcceptedEvent{attemptID: 1, address: addrA})
	return m
}

// tickUntil fires the timer until the stateMachine emits an event of the kind, and returns when that was.
func tickUntil(t *testing.T, m *stateMachine, kind Kind, e tickEvent) time.Duration {
	t.Helper()
	for range 1000 {
		now := m.nextWakeup()
		if emits(m.handleEvent(now, e), kind) {
			return now.Sub(epoch)
		}
	}
	t.Fatalf("no event %s", kind)
	return 0
}

func emits(actions []any, kind Kind) bool {
	return slices.ContainsFunc(actions, func(a any) bool {
		emit, ok := a.(emitEventAction)
		return ok && emit.event.Kind == kind
	})
}

func TestOfflineEventDuringSearch(t *testing.T) {
	for name, test := range map[string]struct {
		ackState tcpAckState
		want     time.Duration
	}{
		"waits for 12 s of silence if heartbeats arrive": {tcpAckComplete, 12 * time.Second},
		"comes after 1.5 intervals if they don't":        {tcpAckPending, 2500 * time.Millisecond},
		"comes after 1.5 intervals if that is unknown":   {tcpAckUnknown, 2500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			if got := tickUntil(t, onlineMachine(nil), Offline, tickEvent{ackState: test.ackState}); got != test.want {
				t.Errorf("offline after %v, want %v", got, test.want)
			}
		})
	}
}

func TestUnreadDataPostponesMissOnlyForAWhile(t *testing.T) {
	if got := tickUntil(t, onlineMachine(nil), Late, tickEvent{hasUnreadData: true}); got <= time.Second || got > 4*time.Second {
		t.Errorf("late after %v, want more than 1 s and at most 4 s", got)
	}
}

func TestClientThatIsPausedAgainAndAgainDoesNotBlameServer(t *testing.T) {
	m, now := onlineMachine(nil), epoch
	for pause := range 20 {
		now = now.Add(3 * time.Second)
		if emits(m.handleEvent(now, tickEvent{}), Late) {
			t.Fatalf("late after pause %d", pause)
		}
		m.handleEvent(now, packetReceivedEvent{isPingResp: true}) // the answer to the ping from before the pause
	}
}

func TestAnswerTimeoutStartsWhenHeartbeatIsWritten(t *testing.T) {
	m := onlineMachine(nil)
	m.handleEvent(epoch.Add(900*time.Millisecond), heartbeatDelayedEvent{epoch})
	if got := tickUntil(t, m, Late, tickEvent{}); got != 1900*time.Millisecond {
		t.Errorf("late after %v, want 1.9 s", got)
	}
}

func TestBackgroundDuringSearchKeepsIntervalThatServerKnows(t *testing.T) {
	m := onlineMachine(func(c *Config) { c.BackgroundInterval, c.Misses = time.Hour, 1 })
	now := epoch.Add(tickUntil(t, m, Late, tickEvent{}))
	m.handleEvent(now, foregroundEvent{false})
	m.handleEvent(now, tickEvent{})
	if wait := m.heartbeats.nextSendAt.Sub(now); wait > time.Second {
		t.Errorf("the next heartbeat is in %v, want at most 1 s", wait)
	}
}

func TestLateConnectionEnds(t *testing.T) {
	for name, event := range map[string]any{
		"if it has only UDP and a caller needs TCP": tcpNeededEvent{},
		"if the server has forgotten the session":   sessionLostEvent{},
		"after too many unanswered heartbeats":      tickEvent{},
	} {
		t.Run(name, func(t *testing.T) {
			m := onlineMachine(func(c *Config) { c.Misses = 1 })
			tickUntil(t, m, Late, tickEvent{})
			for range 2 * maxUnansweredHeartbeats {
				if slices.Contains(m.handleEvent(m.nextWakeup(), event), any(closeConnAction{})) {
					return
				}
			}
			t.Error("the connection is still open")
		})
	}
}
