package client

import (
	"slices"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
)

// movingClient drives a stateMachine that leaves after one late answer, and has two servers.
type movingClient struct {
	*stateMachine
	t        *testing.T
	now      time.Time
	lastDial dialAction
}

func newMovingClient(t *testing.T) *movingClient {
	m := onlineMachine(func(c *Config) { c.Misses = 1 })
	return &movingClient{stateMachine: m, t: t, now: epoch}
}

func (c *movingClient) handle(event any) []any {
	actions := c.handleEvent(c.now, event)
	for _, a := range actions {
		if dial, ok := a.(dialAction); ok {
			c.lastDial = dial
		}
	}
	return actions
}

func (c *movingClient) tick() []any {
	c.now = c.nextWakeup()
	return c.handle(tickEvent{ackState: tcpAckComplete})
}

// answerFor answers heartbeats for the time d, after each of the delays in turn. It returns when the client has
// just sent another heartbeat.
func (c *movingClient) answerFor(d time.Duration, delays []time.Duration) {
	for i, end := 0, c.now.Add(d); c.now.Before(end); i++ {
		c.now = c.now.Add(delays[i%len(delays)])
		c.handle(packetReceivedEvent{isPingResp: true})
		if actions := c.tick(); !slices.Contains(actions, any(pingAction{})) {
			c.t.Fatalf("got %v, want a heartbeat", actions)
		}
	}
}

// waitForDial answers nothing, and returns how long the client takes to dial.
func (c *movingClient) waitForDial() time.Duration {
	since := c.now
	for c.phase != phaseDialing {
		c.tick()
	}
	return c.now.Sub(since)
}

// move makes the client change its server, because of a redirect or a missing answer.
func (c *movingClient) move(isRedirected bool) {
	other := addrA
	if c.address == addrA {
		other = addrB
	}
	if isRedirected {
		c.handle(disconnectEvent{refusal: &Refusal{Code: packets.DisconnectUseAnotherServer}, hints: routingHints{redirectAddresses: []string{other}}})
	}
	c.waitForDial()
	if !emits(c.handle(connectAcceptedEvent{attemptID: c.lastDial.attemptID, address: other}), Moved) {
		c.t.Fatal("the client hasn't moved")
	}
}

func TestThirdMoveWaitsOnlyWhileServersAreOverloaded(t *testing.T) {
	const ms = time.Millisecond
	fast, far, overloaded := []time.Duration{ms}, []time.Duration{400 * ms}, []time.Duration{ms, 400 * ms}
	for _, test := range []struct {
		name         string
		isRedirected []bool // one for each move
		answerDelays []time.Duration
		stayFor      time.Duration // after each move
		wantWait     time.Duration
		wantReported int
	}{
		{"answers that are just in time aren't a healthy period", []bool{false, false}, overloaded, 40 * time.Second, maxSilence, 2},
		{"a redirect counts as a move", []bool{true, false}, overloaded, 40 * time.Second, maxSilence, 2},
		{"the second move doesn't wait", []bool{false}, overloaded, 40 * time.Second, time.Second, 1},
		{"old moves don't count", []bool{false, false}, overloaded, 70 * time.Second, time.Second, 1},
		{"the client leaves one hung server after another", []bool{false, true, false}, fast, 40 * time.Second, time.Second, 2},
		{"distance isn't overload", []bool{false, false}, far, 40 * time.Second, time.Second, 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newMovingClient(t)
			c.answerFor(time.Minute, test.answerDelays)
			for _, isRedirected := range test.isRedirected {
				c.move(isRedirected)
				c.answerFor(test.stayFor, test.answerDelays)
			}
			if wait := c.waitForDial(); wait != test.wantWait || c.lastDial.recentMoves != test.wantReported {
				t.Errorf("the client dials after %v and reports %d moves, want %v and %d", wait, c.lastDial.recentMoves, test.wantWait, test.wantReported)
			}
		})
	}
}
