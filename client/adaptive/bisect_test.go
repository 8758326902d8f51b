package adaptive_test

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client/adaptive"
)

func TestBisectIntervals(t *testing.T) {
	const week = 7 * 24 * time.Hour
	for _, test := range []struct {
		name     string
		scenario func(*simClient)
	}{
		{"it doubles until a connection is lost, then climbs by thirds", func(l *simClient) {
			l.connect("home").expectInterval(40).answerHeartbeats(1).expectInterval(80).answerHeartbeats(1).expectInterval(160)
			l.loseConnection().connect("home").expectInterval(106).answerHeartbeats(1).expectInterval(133).loseConnection().expectSettled(0)
			// The longest answered silence is 106 s. The margin is a tenth of it, but at most 10 s.
			l.connect("home").expectInterval(96).answerHeartbeats(1).expectSettled(96)
		}},
		{"a network without a limit gets Max", func(l *simClient) {
			l.connect("home").answerHeartbeats(6).expectInterval(600).answerHeartbeats(1).expectSettled(600)
		}},
		{"one beat without an answer means nothing", func(l *simClient) {
			l.connect("home").send(adaptive.Failed(40 * time.Second))
			if !l.lastDecision.Probe || l.lastDecision.Leave {
				l.t.Errorf("%+v", l.lastDecision)
			}
			// The NAT has allowed the 40 s, so the test was successful.
			l.send(adaptive.Answered(8 * time.Second)).expectInterval(80)
		}},
		{"a reset in answer to a beat needs no second try", func(l *simClient) {
			l.connect("home").answerHeartbeats(1).expectInterval(80).send(adaptive.Lost(80 * time.Second))
			if !l.lastDecision.Leave || l.lastDecision.Interval >= 80000 {
				l.t.Errorf("%+v", l.lastDecision)
			}
		}},
		{"a connection that ends by itself teaches nothing", func(l *simClient) {
			l.connect("home").answerHeartbeats(1).expectInterval(80).send(adaptive.Lost(0)).connect("home").expectInterval(80)
		}},
		{"a settled interval is kept after one lost connection", func(l *simClient) {
			l.connect("home").answerHeartbeats(7).expectSettled(600).loseConnection().expectSettled(600).connect("home").expectInterval(600)
		}},
		{"a settled interval is dropped after two lost connections, and shorter ones are tried", func(l *simClient) {
			l.connect("home").answerHeartbeats(7).expectSettled(600).loseConnection().connect("home").loseConnection().expectSettled(0)
			l.connect("home").expectInterval(40)
		}},
		{"a lost connection no longer counts after twenty answers", func(l *simClient) {
			l.connect("home").answerHeartbeats(7).loseConnection().connect("home").answerHeartbeats(20).loseConnection().expectSettled(600)
		}},
		{"after a week, one longer interval is tried, to find the limit more exactly", func(l *simClient) {
			l.connect("home").answerHeartbeats(2).loseConnection().connect("home").answerHeartbeats(1).loseConnection().connect("home").answerHeartbeats(1).expectSettled(96)
			l.answerHeartbeats(3).expectInterval(96).advance(week).answerHeartbeats(1).expectSettled(0).expectInterval(116).loseConnection()
			l.connect("home").expectInterval(96).answerHeartbeats(1).expectSettled(96)
		}},
		{"an exact limit is tried again, after a longer wait each time it holds", func(l *simClient) {
			l.connect("home").answerHeartbeats(2).loseConnection().connect("home").answerHeartbeats(1).loseConnection().connect("home").answerHeartbeats(1)
			l.advance(week).answerHeartbeats(1).loseConnection().connect("home").answerHeartbeats(1).expectSettled(96) // the limit is between 106 and 116 s
			l.advance(week).answerHeartbeats(1).expectSettled(0).expectInterval(116).loseConnection().connect("home").answerHeartbeats(1).expectSettled(96)
			l.advance(week).answerHeartbeats(1).expectSettled(96)
			l.advance(week).answerHeartbeats(1).expectSettled(0).expectInterval(116)
			// The NAT allows more than before, so the search starts again.
			l.answerHeartbeats(1).expectInterval(233)
		}},
		{"a late beat that is answered proves as much as a test", func(l *simClient) {
			l.connect("home").send(adaptive.Answered(200 * time.Second)).expectInterval(400)
		}},
		{"a late beat at a settled interval doesn't count as a failure", func(l *simClient) {
			l.connect("home").answerHeartbeats(2).loseConnection().connect("home").answerHeartbeats(1).loseConnection().connect("home").answerHeartbeats(1).expectSettled(96)
			for range 5 {
				l.send(adaptive.Lost(130 * time.Second)).connect("home").expectSettled(96)
			}
		}},
		{"other packets between two beats prove nothing", func(l *simClient) {
			l.connect("home").answerHeartbeats(1).expectInterval(80)
			for range 10 {
				l.send(adaptive.Answered(30 * time.Second)).expectInterval(80)
			}
		}},
		{"foreground is always at Min, and teaches nothing", func(l *simClient) {
			l.connect("home").answerHeartbeats(1).send(adaptive.Foreground()).expectInterval(20).answerHeartbeats(50).loseConnection()
			l.connect("home").expectInterval(20).send(adaptive.Background()).expectInterval(80)
		}},
		{"each network has a state of its own", func(l *simClient) {
			l.connect("home").answerHeartbeats(7).send(adaptive.NetworkChanged()).connect("train").expectInterval(40).expectSettled(0)
			l.send(adaptive.NetworkChanged()).connect("home").expectInterval(600)
		}},
		{"an unknown network is always at Min", func(l *simClient) {
			l.connect("").answerHeartbeats(20).expectInterval(20).loseConnection().expectSettled(0)
		}},
		{"the server's limit wins, over Min too", func(l *simClient) {
			l.send(adaptive.Connected("home", 100*time.Second)).send(adaptive.Answered(0)).answerHeartbeats(20).expectInterval(100).expectSettled(100)
			l.send(adaptive.Connected("home", 10*time.Second)).expectInterval(10).answerHeartbeats(20).expectInterval(10)
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			// The interval starts at 20 s and doubles up to 10 min.
			test.scenario(newSimClient(t, newBisect(t, adaptive.BisectSettings{Min: 20 * time.Second, Max: 600 * time.Second})))
		})
	}
}
