package services

import (
	"net/http"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

var (
	askers    = Clients{Kind: Asker, Count: 30, Every: time.Second, Concurrency: 16, Compute: quickRequest, Timeout: 30 * time.Second, StartsInTurn: true}
	listeners = Clients{Kind: Listener, Count: 30, Every: time.Second, Compute: quickRequest, Timeout: 30 * time.Second, StartsInTurn: true}
)

// chat returns three Node pods with the label.
func chat(seed uint64, fault Fault, duration time.Duration, clients ...Clients) World {
	return World{
		Seed: seed, Nodes: 3, Pods: 3, Application: nodeJS, Readiness: httpProbe, ProxyDelay: 100 * time.Millisecond,
		Clients: clients, Fault: fault, Duration: duration,
	}
}

// quickSessionPresence has agents that probe quickly. With the label, they probe only as often as the kubelet does.
const quickSessionPresence = "{probe: {http: {path: /}}, failover: {mode: Automatic, handover: HTTP, moveSessions: true}}"

// forEachStall checks each kind of session with a stopped and with a blocked pod. Ten clients are on that pod.
func forEachStall(t *testing.T, presence string, length time.Duration, check func(ClientKind, Result) bool) {
	t.Helper()
	unmarked := askers
	unmarked.HasOwnProtocol = true
	for _, clients := range []Clients{askers, unmarked, listeners} {
		for _, kind := range []FaultKind{Stop, Block} {
			for seed := range uint64(3) {
				at := 20*time.Second + time.Duration(seed)*370*time.Millisecond
				w := chat(seed, Fault{Kind: kind, At: at, Length: length}, at+length+5*time.Second, clients)
				w.Presence = presence
				if r := compare(t, w); !check(clients.Kind, r) {
					t.Errorf("seed %d, Presence %q: %s\n%s", seed, presence, w, r)
				}
			}
		}
	}
}

func TestAStallOfThreeSecondsClosesNoSession(t *testing.T) {
	t.Parallel()
	for _, presence := range []string{"", quickSessionPresence} {
		forEachStall(t, presence, 3*time.Second, func(_ ClientKind, r Result) bool {
			return r.ClosedSessions+r.With.Errors() == 0 && r.Twin.Waited > 10*time.Second
		})
	}
}

func TestAStallOfEightSecondsCostsOneReconnect(t *testing.T) {
	t.Parallel()
	// The twin's clients only wait. So the score must show that each reconnect loses answers or a stream, and nothing else.
	hasMovedAllOnce := func(_ ClientKind, r Result) bool {
		return r.ClosedSessions == 10 && r.MostReconnects == 1 && r.Undelivered+r.With.StillWaiting == 0 &&
			r.Twin.Errors() == 0 && r.Harmed >= 10 && r.Harmed == r.LostInReconnects
	}
	forEachStall(t, quickSessionPresence, 8*time.Second, hasMovedAllOnce)
	// With the label, a hang shows later if its clients only listen. So this stall may be over before they close.
	forEachStall(t, "", 8*time.Second, func(kind ClientKind, r Result) bool {
		return hasMovedAllOnce(kind, r) || kind == Listener && r.ClosedSessions+r.With.Errors() == 0
	})
	forEachStall(t, "", 12*time.Second, hasMovedAllOnce)
}

func TestNoClientReconnectsMoreThanTwiceInTenMinutes(t *testing.T) {
	t.Parallel()
	busy, heavy := askers, askers
	busy.Compute, busy.Concurrency, busy.StartsInTurn = 130*time.Millisecond, 4, false
	heavy.Count, heavy.Compute, heavy.Every, heavy.Concurrency = 1, 2*time.Second, 2*time.Second, 1
	for _, c := range []struct {
		name      string
		clients   []Clients
		minClosed int
	}{
		{"all pods are overloaded", []Clients{busy}, 0},
		{"one client makes its pod slow", []Clients{askers, heavy}, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(2) {
				w := chat(seed, Fault{Kind: NoFault}, 10*time.Minute-answerGracePeriod, c.clients...)
				if r := compare(t, w); r.MostReconnects > 2 || r.ClosedSessions < c.minClosed || r.Twin.Waited < time.Hour {
					t.Errorf("seed %d: %s\n%s", seed, w, r)
				}
			}
		})
	}
}

func TestListenersLeaveAStoppedPodThatGetsNoProbes(t *testing.T) {
	t.Parallel()
	w := chat(1, Fault{Kind: Stop, At: 20 * time.Second, Length: Forever}, 32*time.Second, listeners)
	w.Readiness, w.Presence = Probe{}, "{probe: {kernel: {}}, failover: {mode: Automatic, handover: HTTP, moveSessions: true}}"
	if r := compare(t, w); r.ClosedSessions != 10 || r.With.StillWaiting > 0 {
		t.Error(r)
	}
}

func TestSessionsLeaveAPodThatStaysUnready(t *testing.T) {
	t.Parallel()
	unready, idle := Fault{Kind: Draining, At: 20 * time.Second, Length: Forever}, listeners
	idle.Every = time.Minute
	if r := compare(t, chat(1, unready, 90*time.Second, listeners)); r.ClosedSessions > 0 {
		t.Errorf("sessions leave although they get their events: %s", r)
	}
	r := compare(t, chat(1, unready, 90*time.Second, idle))
	// The last few of the ten may just have got an event. Each reconnect takes at least half a second, which the score must count.
	reconnects := time.Duration(r.ClosedSessions) * minSessionReconnectDelay
	if r.ClosedSessions < 8 || r.Failovers > 0 || r.Harmed != r.ClosedSessions || r.With.Waited < r.Twin.Waited+reconnects {
		t.Error(r)
	}
}

func TestPodsThatAreUnreadyFromOverloadShedSessionsAfterAScaleUp(t *testing.T) {
	t.Parallel()
	busy := askers
	busy.Count, busy.Compute, busy.Concurrency = 32, 100*time.Millisecond, 1
	halved := 0
	for seed := range uint64(8) {
		w := chat(seed+1, Fault{Kind: NoFault}, 2*time.Minute, busy)
		w.Pods = 2
		s := withRollcall(t, w)
		s.runUntil(40 * time.Second)
		before := s.longestWaitSince(30 * time.Second)
		for range 4 {
			s.startPod(1)
		}
		s.runUntil(100 * time.Second)
		after := s.longestWaitSince(90 * time.Second)
		if closed, most := s.countClosedSessions(); after >= before || most > 2 {
			t.Errorf("seed %d: clients wait for up to %v instead of %v. %d sessions were closed, and up to %d of one client", w.Seed, after, before, closed, most)
		}
		if after <= before/2 {
			halved++
		}
	}
	// The Service picks pods at random, so one pod can get twice its share of so few clients.
	if halved < 6 {
		t.Errorf("the longest wait was halved in only %d of 8 runs", halved)
	}
}

func TestAScaleUpClosesNoSessionOfPodsThatAlwaysAnswerLate(t *testing.T) {
	t.Parallel()
	patient := askers
	patient.Count, patient.Wait, patient.Compute = 60, 400*time.Millisecond, 20*time.Millisecond // 60 % load, as before an autoscaler acts
	s := runWithTwoMorePods(t, chat(1, Fault{Kind: NoFault}, 90*time.Second, patient))
	if closed, _ := s.countClosedSessions(); closed > 0 {
		t.Errorf("%d sessions were closed, although no pod would answer sooner", closed)
	}
}

// runWithTwoMorePods starts a world with two pods, and adds the others after 30 s.
func runWithTwoMorePods(t *testing.T, w World) *simulation {
	t.Helper()
	w.Pods = 2
	s := withRollcall(t, w)
	s.runUntil(30 * time.Second)
	s.startPod(1)
	s.startPod(1)
	s.runUntil(w.Duration)
	return s
}

func TestAScaleUpClosesOnlyASampleIfTheNewPodsAreAsSlow(t *testing.T) {
	t.Parallel()
	patient := askers
	patient.Count, patient.Wait, patient.Compute, patient.Concurrency = 60, 1500*time.Millisecond, 20*time.Millisecond, 1
	for seed := range uint64(4) {
		s := runWithTwoMorePods(t, chat(seed+1, Fault{Kind: NoFault}, 5*time.Minute, patient))
		if closed, _ := s.countClosedSessions(); closed == 0 || closed > 2*int(policy.SessionSampleSize(30)) {
			t.Errorf("seed %d: %d sessions were closed, want a sample from each old pod", seed+1, closed)
		}
	}
}

func TestSessionsLeaveAQueueThatOnlyTheApplicationSees(t *testing.T) {
	t.Parallel()
	busy := askers
	busy.Count, busy.Compute, busy.Concurrency = 32, 100*time.Millisecond, 1
	before := 16 * busy.Compute
	for seed := range uint64(4) {
		w := chat(seed+1, Fault{Kind: NoFault}, 2*time.Minute, busy)
		w.Application = Application{Kind: Goroutines, Workers: 1, Backlog: 511, Capacity: ConnectionPool}
		s := runWithTwoMorePods(t, w)
		after := s.longestWaitSince(110 * time.Second)
		if _, most := s.countClosedSessions(); after > before*2/3 || most > 2 {
			t.Errorf("seed %d: clients wait for up to %v instead of %v, and one has lost %d sessions", w.Seed, after, before, most)
		}
	}
}

func TestAnOverrunPodThatFallsSilentDoesNotOverrunItsOnlyPeer(t *testing.T) {
	t.Parallel()
	crowd := Clients{Kind: Asker, Count: 37, Every: 600 * time.Millisecond, Concurrency: 16, Compute: 40 * time.Millisecond, Varies: true, Timeout: 10 * time.Second}
	few := crowd
	crowd.StartsOnVictim, few.Count = true, 3
	for seed := range uint64(4) {
		w := chat(seed+1, Fault{Kind: NoFault}, 2*time.Minute, crowd, few)
		w.Pods, w.Application = 2, Application{Kind: Goroutines, Workers: 2, Backlog: 511, Capacity: CPULimit}
		if r := compare(t, w); r.Twin.Failed == 0 || r.With.Failed > r.Twin.Failed*11/10 {
			t.Errorf("seed %d: %s\n%s", w.Seed, w, r)
		}
	}
}

func TestAReconnectIsJudgedByWaitsAndMessages(t *testing.T) {
	long, short := Score{Waited: time.Hour}, Score{Waited: time.Minute}
	for name, c := range map[string]struct {
		Result
		want Verdict
	}{
		"it loses answers, and clients wait less":    {Result{With: short, Twin: long, Harmed: 9, LostInReconnects: 9}, Better},
		"it loses one, and clients wait as long":     {Result{With: long, Twin: long, Harmed: 1, LostInReconnects: 1}, Equal},
		"it loses one, and clients wait longer":      {Result{With: long, Twin: short, Harmed: 1, LostInReconnects: 1}, Worse},
		"a message reaches only the twin":            {Result{With: short, Twin: long, Harmed: 9, LostInReconnects: 9, Undelivered: 1}, Worse},
		"another request fails that the twin serves": {Result{With: short, Twin: long, Harmed: 10, LostInReconnects: 9}, Worse},
	} {
		if got := c.Verdict(); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestClientsReconnectAfterTheirHeartbeatTimeout(t *testing.T) {
	t.Parallel()
	watches := listeners
	watches.Kind = Watch
	for _, clients := range []Clients{askers, listeners, watches} {
		s := newSimulation(chat(1, Fault{Kind: Stop, At: 10 * time.Second, Length: Forever}, time.Minute, clients), nil)
		s.runUntil(40 * time.Second)
		before := len(s.pods[1].conns) + len(s.pods[2].conns)
		s.run()
		if after, score := len(s.pods[1].conns)+len(s.pods[2].conns), s.finish(); before != 20 || after != 30 || score.StillWaiting > 0 || score.Errors() < 10 {
			t.Errorf("%s: the healthy pods have %d clients, and then %d: %s", clients.Kind, before, after, score)
		}
	}
}

func TestSessionsAndHTTPClientsGetTheSameWorld(t *testing.T) {
	t.Parallel()
	for seed := range uint64(50) {
		sessions := SessionWorld(seed)
		other := sessions.WithHTTPClients()
		for i, c := range sessions.Clients {
			if o := &other.Clients[i]; c.Kind.isSession() && !o.Kind.isSession() {
				o.Kind, o.HasOwnProtocol = c.Kind, c.HasOwnProtocol
			} else {
				t.Errorf("seed %d: %s clients become %s clients", seed, c.Kind, o.Kind)
			}
		}
		if !reflect.DeepEqual(sessions, other) {
			t.Errorf("seed %d: got %+v and %+v", seed, sessions, other)
		}
	}
}

func TestWhichMessagesOfASessionWait(t *testing.T) {
	for _, c := range []struct {
		name                         string
		demandsAnswer, ignoresSecond bool
		answered                     int
		wantLate                     int
	}{
		{"a ping waits", true, false, 0, 1},
		{"an unknown message doesn't", false, false, minPromptAnswers - 1, 0},
		{"a heartbeat waits", false, false, minPromptAnswers, 1},
		{"a message that is sometimes ignored doesn't", false, true, 2 * minPromptAnswers, 0},
	} {
		client, now := netip.AddrPortFrom(addressOf(clientNetwork, 0), 40000), time.Second
		model := newTap(outcomes.Target{}, &now)
		model.onAccept(now, client)
		model.onClientData(now, client, requestSize)
		model.onApplicationData(now, client, http.StatusSwitchingProtocols)
		for i := range c.answered + 1 {
			now += time.Second
			model.onSessionMessage(now, client, requestSize, c.demandsAnswer)
			if i < c.answered && (i != 1 || !c.ignoresSecond) {
				model.onApplicationData(now+time.Millisecond, client, 0)
			}
		}
		now += policy.LateSessionWait
		if waits, _ := model.Waits(appPort); waits.LateSessions != c.wantLate || len(waits.Open) != c.wantLate {
			t.Errorf("%s: got %+v", c.name, waits)
		}
	}
}
