package suspicion

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// dialResults has the dial result for each port.
type dialResults [NumDialPorts]DialResult

// simulate advances the time in steps of 10 ms. Pings end after pingTime, with or without an answer. Dials
// end with the results in c after dialTime.
func simulate(s *NodeTracker, start, from time.Time, duration time.Duration, answers bool, c dialResults, log *[]string) time.Time {
	const pingTime, dialTime = 150 * time.Millisecond, DialTimeout
	type pendingResult struct {
		at, sent time.Time
		ping     bool
		port     DialPort
	}
	var pending []pendingResult
	now := from
	logStateChange := func() {
		w, ok := s.Suspicion()
		if line := fmt.Sprintf("%s@%d", w.State, now.Sub(start).Milliseconds()); ok && w.Since.Equal(now) {
			if n := len(*log); n == 0 || (*log)[n-1] != line {
				*log = append(*log, line)
			}
		}
	}
	for ; now.Before(from.Add(duration)); now = now.Add(10 * time.Millisecond) {
		rest := pending[:0:0]
		for _, e := range pending {
			switch {
			case e.at.After(now):
				rest = append(rest, e)
			case e.ping:
				s.RecordPingResult(answers, e.sent, now)
			default:
				s.RecordDialResult(e.port, c[e.port], e.sent, now)
			}
		}
		pending = rest
		ping, dial := s.NextPingAndDialTimes()
		if !ping.After(now) {
			s.RecordPingSent(now)
			took := pingTime
			if answers {
				took = 0
			}
			pending = append(pending, pendingResult{now.Add(took), now, true, 0})
		}
		if !dial.IsZero() && !dial.After(now) {
			s.RecordDialStarted(now)
			for w := range NumDialPorts {
				took := dialTime
				if c[w] != DialNoAnswer {
					took = 0
				}
				pending = append(pending, pendingResult{now.Add(took), now, false, w})
			}
		}
		logStateChange()
	}
	return now
}

func TestNodeStateFollowsPingsAndConnections(t *testing.T) {
	type phase struct {
		duration     time.Duration
		answersPings bool
		ports        dialResults // results for the ports of the kubelet and the agent
		lost, left   bool
		stalled      bool
		podReplaced  bool // the agent has a new pod
	}
	const none, accepted, refused, unknown = DialNoAnswer, DialAccepted, DialRefused, DialInconclusive
	sec := time.Second
	ok := phase{duration: 4 * sec, answersPings: true, ports: dialResults{accepted, accepted}}
	blocked := phase{duration: 30 * sec, answersPings: true, ports: dialResults{none, accepted}} // only the kubelet's port is blocked
	closed := phase{duration: 30 * sec, answersPings: true}
	rejected := phase{duration: 4 * sec, answersPings: true, ports: dialResults{refused, accepted}}
	for name, c := range map[string]struct {
		phases []phase
		want   string
	}{
		"an agent that answers is alive": {
			[]phase{ok}, "alive@10"},
		"a machine without any sign is dead in about 2 s": {
			[]phase{ok, {duration: 4 * sec}}, "alive@10 suspect@4780 dead@5460"},
		"a machine whose kubelet's port was never open is dead later": {
			[]phase{blocked, {duration: 4 * sec}}, "alive@10 suspect@31180 dead@31860"},
		"a machine is dead even if a firewall rejects its kubelet's port": {
			[]phase{rejected, {duration: 4 * sec, ports: dialResults{refused, none}}}, "alive@10 suspect@4780 dead@5460"},
		"where no port was ever open, a dead machine can't be told from a dead agent": {
			[]phase{closed, {duration: 4 * sec}}, "alive@10 suspect@31180 silent@31860"},
		"an agent that hangs is down": {
			[]phase{blocked, {duration: 60 * sec, lost: true, ports: dialResults{none, accepted}}}, "alive@10 suspect@30780 agentDown@31340"},
		"an agent that hangs isn't dead if its port's queue is full": {
			[]phase{blocked, {duration: 60 * sec, lost: true, ports: dialResults{none, accepted}}, {duration: 60 * sec, lost: true}}, "alive@10 suspect@30780 agentDown@31340 silent@92960"},
		"an agent that hangs, and is killed for that, is down, even if the kubelet's port has just been closed": {
			[]phase{ok, {duration: 20 * sec, lost: true, ports: dialResults{none, accepted}}, {duration: 4 * sec, lost: true, ports: dialResults{none, refused}}}, "alive@10 suspect@4780 agentDown@5340"},
		"a machine that fails after its agent was killed is dead": {
			[]phase{blocked, {duration: 20 * sec, lost: true, ports: dialResults{none, accepted}}, {duration: 4 * sec, lost: true, ports: dialResults{none, refused}}, {duration: 5 * sec, lost: true}}, "alive@10 suspect@30780 agentDown@31340 dead@56210"},
		"an agent that was killed is down: the kernel resets connections to it": {
			[]phase{blocked, {duration: 60 * sec, ports: dialResults{none, refused}}}, "alive@10 suspect@31180 agentDown@31740"},
		"an agent whose pod is deleted is not dead": {
			[]phase{blocked, {duration: 60 * sec, podReplaced: true}}, "alive@10 suspect@31180 silent@31740"},
		"an agent that is silent on a machine that answers is down": {
			[]phase{ok, {duration: 4 * sec, ports: dialResults{accepted, none}}}, "alive@10 suspect@4780 agentDown@5340"},
		"errors of the observer itself don't count": {
			[]phase{ok, {duration: 4 * sec, ports: dialResults{unknown, unknown}}}, "alive@10 suspect@4780"},
		"an agent that answers over TCP only lacks UDP": {
			[]phase{ok, {duration: 30 * sec, ports: dialResults{none, accepted}}}, "alive@10 suspect@4780 agentDown@5340 noUDP@14100"},
		"a machine that answered over TCP only, and fails, is dead": {
			[]phase{{duration: 30 * sec, ports: dialResults{none, accepted}}, {duration: 10 * sec}}, "suspect@780 agentDown@1340 noUDP@10100 dead@32210"},
		"a short silence doesn't count": {
			[]phase{ok, {duration: 600 * time.Millisecond}, ok}, "alive@10"},
		"any answer makes the node alive again": {
			[]phase{ok, {duration: 4 * sec}, ok}, "alive@10 suspect@4780 dead@5460 alive@8120"},
		"a machine that dies under its dead agent is dead": {
			[]phase{ok, {duration: 4 * sec, ports: dialResults{accepted, refused}}, {duration: 5 * sec}}, "alive@10 suspect@4780 agentDown@5340 dead@10210"},
		"a machine that comes back without its agent is agentDown": {
			[]phase{ok, {duration: 4 * sec}, {duration: 4 * sec, ports: dialResults{accepted, refused}}}, "alive@10 suspect@4780 dead@5460 agentDown@8470"},
		"gossip's loss makes it look at once, and nothing else": {
			[]phase{ok, {duration: 4 * sec, lost: true}}, "alive@10 suspect@4780 dead@5460"},
		"a loss reported by gossip doesn't count if the agent answers": {
			[]phase{ok, {duration: 4 * sec, lost: true, answersPings: true, ports: dialResults{accepted, accepted}}}, "alive@10"},
		"a goodbye explains the silence of an agent": {
			[]phase{ok, {duration: 30 * sec, left: true, ports: dialResults{accepted, refused}}, ok}, "alive@10 left@4000 alive@34010"},
		"a goodbye doesn't explain the silence of a machine": {
			[]phase{ok, {duration: 30 * sec, left: true}}, "alive@10 left@4000 dead@7750"},
		"a machine is dead if it stops its programs and loses power later": {
			[]phase{ok, {duration: 30 * sec, left: true, ports: dialResults{refused, refused}}, {duration: 4 * sec, left: true}}, "alive@10 left@4000 dead@36300"},
		"a machine that has rebooted isn't dead while its agent starts": {
			[]phase{ok, {duration: 30 * sec, left: true}, {duration: 4 * sec, left: true, ports: dialResults{refused, none}}}, "alive@10 left@4000 dead@7750 left@34310"},
		"an agent can be replaced where the kubelet's port is blocked": {
			[]phase{blocked, {duration: 30 * sec, left: true, podReplaced: true}}, "alive@10 left@30000"},
		"a late goodbye doesn't revive a dead machine": {
			[]phase{ok, {duration: 4 * sec}, {duration: 4 * sec, left: true}}, "alive@10 suspect@4780 dead@5460"},
		"a node that never answered can't be judged": {
			[]phase{{duration: 4 * sec}}, "suspect@780 silent@1460"},
		"silence before the reporter was stalled counts after it": {
			[]phase{ok, {duration: 1200 * time.Millisecond}, {duration: sec, stalled: true}, ok}, "alive@10 suspect@4780 dead@5960 alive@6400"},
	} {
		t.Run(name, func(t *testing.T) {
			start := time.Unix(1000, 0)
			s, now := NewNodeTracker(start, 0), start
			var log []string
			for _, p := range c.phases {
				s.RecordGossipState(p.lost, p.left, now)
				if p.stalled {
					s.RecordProcessStall(now)
				}
				if p.podReplaced {
					s.ResetPort(GossipPort)
				}
				now = simulate(s, start, now, p.duration, p.answersPings, p.ports, &log)
			}
			if got := strings.Join(log, " "); got != c.want {
				t.Errorf("\n got %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestMemberlistProbeReplacesPing(t *testing.T) {
	start := time.Unix(1000, 0)
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	for _, c := range []struct {
		name           string
		unansweredAt   int // when an unanswered ping was sent, in ms; 0 if there is none
		sent           int // when memberlist sent its probe, in ms
		wantUnanswered int
		wantNext       int // in ms
	}{
		{"an answer replaces the next ping", 0, 500, 0, 1310},
		{"an answer to a question before the last ping doesn't replace one", 0, -1, 0, 800},
		{"an answer ends an earlier doubt", 100, 101, 0, 911},
		{"a doubt that is younger stays", 100, 99, 1, 200},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := NewNodeTracker(start, 0)
			s.RecordPingSent(start)
			s.RecordPingResult(true, start, at(1))
			if c.unansweredAt > 0 {
				s.RecordPingSent(at(c.unansweredAt))
				s.RecordPingResult(false, at(c.unansweredAt), at(200))
			}
			s.RecordGossipAck(at(c.sent), at(790))
			if next, _ := s.NextPingAndDialTimes(); !next.Equal(at(c.wantNext)) {
				t.Errorf("the next ping is due after %v, want %d ms", next.Sub(start), c.wantNext)
			}
			if s.unansweredPings != c.wantUnanswered {
				t.Errorf("%d pings are unanswered, want %d", s.unansweredPings, c.wantUnanswered)
			}
		})
	}
}

// After a stall of this process, the next ping must follow at once.
func TestPingsFromBeforeStallDoNotCount(t *testing.T) {
	start := time.Unix(1000, 0)
	s := NewNodeTracker(start, 0)
	s.RecordPingSent(start)
	s.RecordPingResult(true, start, start)
	s.RecordDialResult(KubeletPort, DialAccepted, start, start)
	now := start.Add(300 * time.Millisecond)
	s.RecordProcessStall(now)
	s.RecordPingResult(false, start, now)
	if next, _ := s.NextPingAndDialTimes(); s.unansweredPings != 0 || !next.Equal(now) {
		t.Errorf("%d pings count as unanswered, and the next is due after %v", s.unansweredPings, next.Sub(now))
	}
	for range MissedPingsBeforeFailure {
		s.RecordPingResult(false, now, now)
	}
	for range FailedDialsBeforeDead {
		s.RecordDialResult(KubeletPort, DialNoAnswer, start, now)
	}
	if w, _ := s.Suspicion(); w.State != wire.NodeSuspect {
		t.Errorf("got %s because of attempts from before the stall", w.State)
	}
}

// TestNodeTrackerProperties sends random events to a NodeTracker.
func TestNodeTrackerProperties(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := time.Unix(1000, 0)
		s := NewNodeTracker(now, 0)
		unanswered := 0 // pings that count
		var open [NumDialPorts]bool
		var silent [NumDialPorts]int
		var stallEndedAt time.Time
		before := func() time.Time {
			return now.Add(-time.Duration(rapid.IntRange(0, 400).Draw(t, "ago")) * time.Millisecond)
		}
		for range rapid.IntRange(1, 200).Draw(t, "events") {
			now = now.Add(time.Duration(rapid.IntRange(0, 1000).Draw(t, "ms")) * time.Millisecond)
			previous, port := s.state, DialPort(rapid.IntRange(0, int(NumDialPorts)-1).Draw(t, "way"))
			switch rapid.SampledFrom([]string{"silence", "silence", "silence", "none", "none", "answer", "made", "refused", "unknown", "lost", "stalled", "ping", "dial", "others", "moved"}).Draw(t, "event") {
			case "silence":
				sent := before()
				if s.RecordPingResult(false, sent, now); !sent.Before(stallEndedAt) {
					unanswered++
				}
			case "answer":
				s.RecordPingResult(true, now, now)
				unanswered, silent = 0, [NumDialPorts]int{}
				if s.state != wire.NodeAlive {
					t.Fatalf("%s after an answer", s.state)
				}
			case "none":
				sent := before()
				if s.RecordDialResult(port, DialNoAnswer, sent, now); unanswered >= MissedPingsBeforeDial && !sent.Before(stallEndedAt) {
					silent[port]++
				}
			case "made":
				s.RecordDialResult(port, DialAccepted, now, now)
				open[port], silent[port] = true, 0
				if s.state == wire.NodeDead && unanswered >= MissedPingsBeforeDial {
					t.Fatal("dead, although it has just accepted a connection")
				}
			case "refused":
				s.RecordDialResult(port, DialRefused, now, now)
				if open[port] {
					silent[port] = 0
				}
			case "unknown":
				s.RecordDialResult(port, DialInconclusive, before(), now)
			case "lost":
				s.RecordGossipState(true, false, now)
			case "moved":
				s.ResetPort(port)
				open[port], silent[port] = false, 0
			case "stalled":
				s.RecordProcessStall(now)
				stallEndedAt = now
			case "others":
				s.RecordGossipAck(before(), now)
				if unanswered > 0 && s.unansweredPings == 0 {
					unanswered, silent = 0, [NumDialPorts]int{}
				}
				if next, _ := s.NextPingAndDialTimes(); next.After(now.Add(max(PingInterval, knownFailureCheckInterval))) {
					t.Fatalf("the next ping is due only in %v", next.Sub(now))
				}
			case "ping":
				s.RecordPingSent(now)
			case "dial":
				s.RecordDialStarted(now)
			}
			if s.state == previous {
				continue
			}
			switch s.state {
			case wire.NodeDead:
				proven := false
				for w := range NumDialPorts {
					proven = proven || open[w] && silent[w] >= FailedDialsBeforeDead
				}
				if unanswered < MissedPingsBeforeFailure || !proven {
					t.Fatalf("dead after %d unanswered pings and %v attempts without a sign; ports that were open: %v", unanswered, silent, open)
				}
			case wire.NodeAgentDown, wire.NodeUDPBlocked, wire.NodeSilent:
				if unanswered < MissedPingsBeforeFailure {
					t.Fatalf("%s after %d unanswered pings", s.state, unanswered)
				}
			case wire.NodeSuspect:
				if unanswered < MissedPingsBeforeSuspect {
					t.Fatalf("suspect after %d unanswered pings", unanswered)
				}
			}
		}
	})
}
