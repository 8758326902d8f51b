package adaptive_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

// The expected values are calculated by hand from smart_heartbeat.cc of Mars.
func TestMarsIntervals(t *testing.T) {
	const week = 7 * 24 * time.Hour
	for _, test := range []struct {
		name     string
		scenario func(*simClient)
	}{
		{"three beats at Min begin each connection", func(l *simClient) {
			l.connect("home").expectInterval(210).answerHeartbeats(2).expectInterval(210)
			// Mars starts to count successes with the interval after the 4th heartbeat.
			l.answerHeartbeats(1).expectInterval(210)
		}},
		{"five successes raise the level, from the second one at it", func(l *simClient) {
			l.connect("home").answerHeartbeats(2)
			// Heartbeats 4 to 8 count for 210 s. The 9th ends an interval that had started before.
			l.answerHeartbeats(5).expectInterval(210).answerHeartbeats(1).expectInterval(270)
			l.answerHeartbeats(5).expectInterval(270).answerHeartbeats(1).expectInterval(330)
		}},
		{"the highest level is a margin below Max, and stable", func(l *simClient) {
			l.connect("home").answerHeartbeats(100).expectInterval(580).expectSettled(580)
		}},
		{"two failures lower the level by a step and a margin, and settle it", func(l *simClient) {
			l.connect("home").answerHeartbeats(2 + 6*2 + 1).expectInterval(330).expectSettled(0)
			l.loseConnection().expectSettled(0).connect("home").expectInterval(210).answerHeartbeats(2).expectInterval(210)
			l.answerHeartbeats(1).expectInterval(330).loseConnection().expectSettled(250)
			l.connect("home").answerHeartbeats(3).expectInterval(250)
		}},
		{"after a success, an earlier failure no longer counts", func(l *simClient) {
			l.connect("home").answerHeartbeats(2 + 6*2 + 1).expectInterval(330).loseConnection()
			l.connect("home").answerHeartbeats(4).expectInterval(330).answerHeartbeats(1).loseConnection().expectSettled(0)
		}},
		{"it never goes below Min", func(l *simClient) {
			l.connect("home").answerHeartbeats(2 + 6).expectInterval(270).loseConnection()
			l.connect("home").answerHeartbeats(3).expectInterval(270).loseConnection().expectSettled(210)
		}},
		{"failures at Min change nothing", func(l *simClient) {
			l.connect("home").answerHeartbeats(4).expectInterval(210)
			for range 10 {
				l.loseConnection().connect("home").answerHeartbeats(4).expectInterval(210).expectSettled(0)
			}
		}},
		{"after a stable interval fails twice, the search starts again from Min", func(l *simClient) {
			l.connect("home").answerHeartbeats(100).expectSettled(580).loseConnection().expectSettled(580)
			l.connect("home").answerHeartbeats(3).expectInterval(580).loseConnection().expectSettled(0)
			l.connect("home").answerHeartbeats(3).expectInterval(210)
		}},
		{"seven days after the interval settled, a longer one is tried", func(l *simClient) {
			l.connect("home").answerHeartbeats(2 + 6*2 + 1).loseConnection().connect("home").answerHeartbeats(3).loseConnection().expectSettled(250)
			l.connect("home").answerHeartbeats(10).expectInterval(250)
			l.advance(week).answerHeartbeats(1).expectInterval(250).expectSettled(0).answerHeartbeats(1).expectInterval(270)
		}},
		{"the interval is Min in the foreground, and the earlier one again in the background", func(l *simClient) {
			l.connect("home").answerHeartbeats(100).expectInterval(580).send(adaptive.Foreground()).expectInterval(210).answerHeartbeats(20).expectInterval(210)
			l.send(adaptive.Background()).answerHeartbeats(1).expectInterval(580).expectSettled(580)
		}},
		{"each network has a state of its own", func(l *simClient) {
			l.connect("home").answerHeartbeats(100).send(adaptive.NetworkChanged())
			if !l.lastDecision.Leave {
				l.t.Error("the old connection is kept, want the client to leave it")
			}
			l.connect("train").answerHeartbeats(3).expectInterval(210).expectSettled(0)
			l.send(adaptive.NetworkChanged()).connect("home").expectSettled(580).answerHeartbeats(3).expectInterval(580)
		}},
		{"an unknown network is always at Min", func(l *simClient) {
			l.connect("").answerHeartbeats(100).expectInterval(210).expectSettled(0)
		}},
		{"the server's limit wins, over Min too", func(l *simClient) {
			l.send(adaptive.Connected("home", 300*time.Second)).send(adaptive.Answered(0)).answerHeartbeats(100).expectInterval(300)
			l.send(adaptive.Connected("home", 100*time.Second)).expectInterval(100).answerHeartbeats(100).expectInterval(100)
			l.send(adaptive.Connected("home", 0)).expectInterval(210)
		}},
		{"a beat without an answer closes the connection at once", func(l *simClient) {
			l.connect("home").send(adaptive.Failed(210 * time.Second))
			if !l.lastDecision.Leave || l.lastDecision.Probe {
				l.t.Errorf("%+v", l.lastDecision)
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) { test.scenario(newSimClient(t, newMars(t, adaptive.MarsSettings{}))) })
	}
}

func TestMarsIntervalsWithWeChatSettings(t *testing.T) {
	l := newSimClient(t, newMars(t, adaptive.WeChat()))
	l.connect("home").answerHeartbeats(2 + 6*2 + 1).expectInterval(330)
	for range 4 {
		l.loseConnection().expectSettled(0).connect("home").answerHeartbeats(3).expectInterval(330)
	}
	l.loseConnection().expectSettled(260)
}
