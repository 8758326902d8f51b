package suspicion

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// contacts are the results of attempts to connect, by Way.
type contacts [Ways]Contact

// play simulates a time in steps of 10 ms. Pings end after pingTime, with or without an answer.
// Attempts to connect end with c after dialTime.
func play(s *Subject, start, from time.Time, lasts time.Duration, answers bool, c contacts, log *[]string) time.Time {
	const pingTime, dialTime = 150 * time.Millisecond, DialTimeout
	type end struct {
		at, sent time.Time
		ping     bool
		way      Way
	}
	var ends []end
	now := from
	said := func() {
		w, ok := s.Word()
		if line := fmt.Sprintf("%s@%d", w.State, now.Sub(start).Milliseconds()); ok && w.Since.Equal(now) {
			if n := len(*log); n == 0 || (*log)[n-1] != line {
				*log = append(*log, line)
			}
		}
	}
	for ; now.Before(from.Add(lasts)); now = now.Add(10 * time.Millisecond) {
		rest := ends[:0:0]
		for _, e := range ends {
			switch {
			case e.at.After(now):
				rest = append(rest, e)
			case e.ping:
				s.Ponged(answers, e.sent, now)
			default:
				s.Contacted(e.way, c[e.way], e.sent, now)
			}
		}
		ends = rest
		ping, dial := s.Next()
		if !ping.After(now) {
			s.Pinging(now)
			took := pingTime
			if answers {
				took = 0
			}
			ends = append(ends, end{now.Add(took), now, true, 0})
		}
		if !dial.IsZero() && !dial.After(now) {
			s.Dialing(now)
			for w := range Ways {
				took := dialTime
				if c[w] != ContactNone {
					took = 0
				}
				ends = append(ends, end{now.Add(took), now, false, w})
			}
		}
		said()
	}
	return now
}

func TestNodeStateFollowsPingsAndConnections(t *testing.T) {
	type phase struct {
		lasts      time.Duration
		answers    bool
		ports      contacts // results for the ports of the kubelet and the agent
		lost, left bool
		stalled    bool
		moved      bool // the agent has a new pod
	}
	const none, made, refused, unknown = ContactNone, ContactMade, ContactRefused, ContactUnknown
	sec := time.Second
	ok := phase{lasts: 4 * sec, answers: true, ports: contacts{made, made}}
	blocked := phase{lasts: 30 * sec, answers: true, ports: contacts{none, made}} // only the kubelet's port is blocked
	closed := phase{lasts: 30 * sec, answers: true}
	rejected := phase{lasts: 4 * sec, answers: true, ports: contacts{refused, made}}
	for name, c := range map[string]struct {
		phases []phase
		want   string
	}{
		"an agent that answers is alive": {
			[]phase{ok}, "alive@10"},
		"a machine without any sign is dead in about 2 s": {
			[]phase{ok, {lasts: 4 * sec}}, "alive@10 suspect@4780 dead@5460"},
		"a machine whose kubelet's port was never open is dead later": {
			[]phase{blocked, {lasts: 4 * sec}}, "alive@10 suspect@31180 dead@31860"},
		"a machine is dead even if a firewall rejects its kubelet's port": {
			[]phase{rejected, {lasts: 4 * sec, ports: contacts{refused, none}}}, "alive@10 suspect@4780 dead@5460"},
		"where no port was ever open, a dead machine can't be told from a dead agent": {
			[]phase{closed, {lasts: 4 * sec}}, "alive@10 suspect@31180 silent@31860"},
		"an agent that hangs is down": {
			[]phase{blocked, {lasts: 60 * sec, lost: true, ports: contacts{none, made}}}, "alive@10 suspect@30780 agentDown@31340"},
		"an agent that hangs isn't dead if its port's queue is full": {
			[]phase{blocked, {lasts: 60 * sec, lost: true, ports: contacts{none, made}}, {lasts: 60 * sec, lost: true}}, "alive@10 suspect@30780 agentDown@31340 silent@92960"},
		"an agent that hangs, and is killed for that, is down, even if the kubelet's port has just been closed": {
			[]phase{ok, {lasts: 20 * sec, lost: true, ports: contacts{none, made}}, {lasts: 4 * sec, lost: true, ports: contacts{none, refused}}}, "alive@10 suspect@4780 agentDown@5340"},
		"a machine that fails after its agent was killed is dead": {
			[]phase{blocked, {lasts: 20 * sec, lost: true, ports: contacts{none, made}}, {lasts: 4 * sec, lost: true, ports: contacts{none, refused}}, {lasts: 5 * sec, lost: true}}, "alive@10 suspect@30780 agentDown@31340 dead@56210"},
		"an agent that was killed is down: the kernel resets connections to it": {
			[]phase{blocked, {lasts: 60 * sec, ports: contacts{none, refused}}}, "alive@10 suspect@31180 agentDown@31740"},
		"an agent whose pod is deleted is not dead": {
			[]phase{blocked, {lasts: 60 * sec, moved: true}}, "alive@10 suspect@31180 silent@31740"},
		"an agent that is silent on a machine that answers is down": {
			[]phase{ok, {lasts: 4 * sec, ports: contacts{made, none}}}, "alive@10 suspect@4780 agentDown@5340"},
		"errors of the observer itself don't count": {
			[]phase{ok, {lasts: 4 * sec, ports: contacts{unknown, unknown}}}, "alive@10 suspect@4780"},
		"an agent that answers over TCP only lacks UDP": {
			[]phase{ok, {lasts: 30 * sec, ports: contacts{none, made}}}, "alive@10 suspect@4780 agentDown@5340 noUDP@14100"},
		"a machine that answered over TCP only, and fails, is dead": {
			[]phase{{lasts: 30 * sec, ports: contacts{none, made}}, {lasts: 10 * sec}}, "suspect@780 agentDown@1340 noUDP@10100 dead@32210"},
		"a short silence doesn't count": {
			[]phase{ok, {lasts: 600 * time.Millisecond}, ok}, "alive@10"},
		"any answer makes the node alive again": {
			[]phase{ok, {lasts: 4 * sec}, ok}, "alive@10 suspect@4780 dead@5460 alive@8120"},
		"a machine that dies under its dead agent is dead": {
			[]phase{ok, {lasts: 4 * sec, ports: contacts{made, refused}}, {lasts: 5 * sec}}, "alive@10 suspect@4780 agentDown@5340 dead@10210"},
		"a machine that comes back without its agent is agentDown": {
			[]phase{ok, {lasts: 4 * sec}, {lasts: 4 * sec, ports: contacts{made, refused}}}, "alive@10 suspect@4780 dead@5460 agentDown@8470"},
		"gossip's loss makes it look at once, and nothing else": {
			[]phase{ok, {lasts: 4 * sec, lost: true}}, "alive@10 suspect@4780 dead@5460"},
		"a loss reported by gossip doesn't count if the agent answers": {
			[]phase{ok, {lasts: 4 * sec, lost: true, answers: true, ports: contacts{made, made}}}, "alive@10"},
		"silence after a goodbye doesn't count": {
			[]phase{ok, {lasts: 30 * sec, left: true}, ok}, "alive@10 left@4000 alive@34010"},
		"a node that never answered can't be judged": {
			[]phase{{lasts: 4 * sec}}, "suspect@780 silent@1460"},
		"silence before the reporter was stalled counts after it": {
			[]phase{ok, {lasts: 1200 * time.Millisecond}, {lasts: sec, stalled: true}, ok}, "alive@10 suspect@4780 dead@5960 alive@6400"},
	} {
		t.Run(name, func(t *testing.T) {
			start := time.Unix(1000, 0)
			s, now := NewSubject(start, 0), start
			var log []string
			for _, p := range c.phases {
				s.Gossiped(p.lost, p.left, now)
				if p.stalled {
					s.Stalled(now)
				}
				if p.moved {
					s.Forget(Agent)
				}
				now = play(s, start, now, p.lasts, p.answers, p.ports, &log)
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
		name       string
		doubt      int // when an unanswered ping was sent, in ms; 0 if there is none
		sent       int // when memberlist sent its probe, in ms
		wantDoubts int
		wantNext   int // in ms
	}{
		{"an answer replaces the next ping", 0, 500, 0, 1300},
		{"an answer to a question before the last ping doesn't replace one", 0, -1, 0, 800},
		{"an answer ends an earlier doubt", 100, 101, 0, 901},
		{"a doubt that is younger stays", 100, 99, 1, 200},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := NewSubject(start, 0)
			s.Pinging(start)
			s.Ponged(true, start, at(1))
			if c.doubt > 0 {
				s.Pinging(at(c.doubt))
				s.Ponged(false, at(c.doubt), at(200))
			}
			s.Answered(at(c.sent), at(790))
			if next, _ := s.Next(); !next.Equal(at(c.wantNext)) {
				t.Errorf("the next ping is due after %v, want %d ms", next.Sub(start), c.wantNext)
			}
			if s.unanswered != c.wantDoubts {
				t.Errorf("%d pings are unanswered, want %d", s.unanswered, c.wantDoubts)
			}
		})
	}
}

// The next ping must follow at once.
func TestPingsFromBeforeStallDoNotCount(t *testing.T) {
	start := time.Unix(1000, 0)
	s := NewSubject(start, 0)
	s.Pinging(start)
	s.Ponged(true, start, start)
	s.Contacted(Kubelet, ContactMade, start, start)
	now := start.Add(300 * time.Millisecond)
	s.Stalled(now)
	s.Ponged(false, start, now)
	if next, _ := s.Next(); s.unanswered != 0 || !next.Equal(now) {
		t.Errorf("%d pings count as unanswered, and the next is due after %v", s.unanswered, next.Sub(now))
	}
	for range PingsUntilDecided {
		s.Ponged(false, now, now)
	}
	for range DialsUntilDead {
		s.Contacted(Kubelet, ContactNone, start, now)
	}
	if w, _ := s.Word(); w.State != wire.NodeSuspect {
		t.Errorf("got %s because of attempts from before the stall", w.State)
	}
}

// TestSubjectProperties sends random events to a Subject.
func TestSubjectProperties(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := time.Unix(1000, 0)
		s := NewSubject(now, 0)
		unanswered := 0 // pings that count
		var open [Ways]bool
		var silent [Ways]int
		var woke time.Time
		before := func() time.Time {
			return now.Add(-time.Duration(rapid.IntRange(0, 400).Draw(t, "ago")) * time.Millisecond)
		}
		for range rapid.IntRange(1, 200).Draw(t, "events") {
			now = now.Add(time.Duration(rapid.IntRange(0, 1000).Draw(t, "ms")) * time.Millisecond)
			was, way := s.word, Way(rapid.IntRange(0, int(Ways)-1).Draw(t, "way"))
			switch rapid.SampledFrom([]string{"silence", "silence", "silence", "none", "none", "answer", "made", "refused", "unknown", "lost", "stalled", "ping", "dial", "others", "moved"}).Draw(t, "event") {
			case "silence":
				sent := before()
				if s.Ponged(false, sent, now); !sent.Before(woke) {
					unanswered++
				}
			case "answer":
				s.Ponged(true, now, now)
				unanswered, silent = 0, [Ways]int{}
				if s.word != wire.NodeAlive {
					t.Fatalf("%s after an answer", s.word)
				}
			case "none":
				sent := before()
				if s.Contacted(way, ContactNone, sent, now); unanswered >= DialsAfter && !sent.Before(woke) {
					silent[way]++
				}
			case "made":
				s.Contacted(way, ContactMade, now, now)
				open[way], silent[way] = true, 0
				if s.word == wire.NodeDead && unanswered >= DialsAfter {
					t.Fatal("dead, although it has just accepted a connection")
				}
			case "refused":
				s.Contacted(way, ContactRefused, now, now)
				if open[way] {
					silent[way] = 0
				}
			case "unknown":
				s.Contacted(way, ContactUnknown, before(), now)
			case "lost":
				s.Gossiped(true, false, now)
			case "moved":
				s.Forget(way)
				open[way], silent[way] = false, 0
			case "stalled":
				s.Stalled(now)
				woke = now
			case "others":
				s.Answered(before(), now)
				if unanswered > 0 && s.unanswered == 0 {
					unanswered, silent = 0, [Ways]int{}
				}
				if next, _ := s.Next(); next.After(now.Add(max(PingEvery, settledEvery))) {
					t.Fatalf("the next ping is due only in %v", next.Sub(now))
				}
			case "ping":
				s.Pinging(now)
			case "dial":
				s.Dialing(now)
			}
			if s.word == was {
				continue
			}
			switch s.word {
			case wire.NodeDead:
				proven := false
				for w := range Ways {
					proven = proven || open[w] && silent[w] >= DialsUntilDead
				}
				if unanswered < PingsUntilDecided || !proven {
					t.Fatalf("dead after %d unanswered pings and %v attempts without a sign; ports that were open: %v", unanswered, silent, open)
				}
			case wire.NodeAgentDown, wire.NodeNoUDP, wire.NodeSilent:
				if unanswered < PingsUntilDecided {
					t.Fatalf("%s after %d unanswered pings", s.word, unanswered)
				}
			case wire.NodeSuspect:
				if unanswered < PingsUntilSuspect {
					t.Fatalf("suspect after %d unanswered pings", unanswered)
				}
			}
		}
	})
}
