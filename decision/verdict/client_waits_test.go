package verdict_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// podChange sets the reports on a pod.
type podChange struct {
	probes, kernel      wire.ProbeResult
	isIdle, isOut       bool
	hasNodeStalled      bool
	isMovable           bool
	waiting, cpuPercent int
	hasBeenAway         bool
	isUnready           bool
	sessions            int
	waits               wire.ClientWaits
	requests            wire.RequestCounts
}

// measuredService has three pods with a severer.
type measuredService struct {
	now      time.Time
	pods     []verdict.PodEvidence
	verdicts map[string]verdict.Verdict
	waits    policy.WaitHistory
	brake    verdict.Brake
	policy   verdict.PodPolicy
}

// judgeFor applies a change to the first pod, and another to its peers. It returns the first pod's verdict after d.
func (s *measuredService) judgeFor(d time.Duration, first, peers podChange) verdict.Verdict {
	s.pods = nil
	for i, c := range []podChange{first, peers, peers} {
		pod := newWatchedService()
		pod.now, c.probes, c.waits.IsMeasured = s.now, cmp.Or(c.probes, wire.ProbeOK), true
		c.waits.HasTraffic = !c.isIdle
		pod.setResults(c.probes, c.probes, c.probes)
		pod.evidence.Name, pod.evidence.NodeState = fmt.Sprint("shop/web-", i), verdict.Alive
		pod.evidence.IsOutOfService, pod.evidence.HasBeenAway = c.isOut, c.hasBeenAway
		pod.evidence.IsUnready = c.isUnready
		pod.evidence.Kernel = verdict.KernelObservation{
			Result: string(cmp.Or(c.kernel, wire.ProbeOK)), FirstSeenAt: s.now, ObserverOnline: true, ObserverHealthy: !c.hasNodeStalled, WaitingConnections: c.waiting, Waits: c.waits,
			Requests: c.requests, AreClientsMovable: c.isMovable, CPULoadPercent: c.cpuPercent,
			Connections: c.sessions, HasMostlySessions: c.sessions > 0,
		}
		s.pods = append(s.pods, pod.evidence)
	}
	for end := s.now.Add(d); !s.now.After(end); s.now = s.now.Add(time.Second) {
		last := verdict.Judgement{Verdicts: s.verdicts, WaitHistory: s.waits}
		next := verdict.JudgeServicePods(verdict.ControllerState{Now: s.now, WarmedUp: true}, s.policy, s.pods, last)
		s.verdicts, s.waits, s.brake = next.Verdicts, next.WaitHistory, next.Brake
	}
	return s.verdicts["shop/web-0"]
}

func TestAPodIsComparedWithItsPeers(t *testing.T) {
	const second = time.Second
	silent := func(d time.Duration, requests int) podChange {
		return podChange{waits: wire.ClientWaits{Silence: d, Unanswered: requests}}
	}
	slow := podChange{probes: wire.ProbeSlow, kernel: wire.ProbeWorkersBusy, waiting: 10, waits: wire.ClientWaits{Longest: 4 * second}}
	hung, unreachable := podChange{probes: wire.ProbeHung, kernel: wire.ProbeInputUnread}, podChange{probes: wire.ProbeUnreachable}
	for _, c := range []struct {
		name       string
		pod, peers podChange
		after      time.Duration
		want       string
	}{
		{name: "it passes its probes, and answers no client", pod: silent(8*second, 4), want: verdict.ReasonClientsUnanswered},
		{name: "only for a short time", pod: silent(4*second, 4), want: verdict.ReasonAnswering},
		{name: "only a few long requests", pod: silent(time.Minute, 3), want: verdict.ReasonAnswering},
		{name: "its peers are silent too", pod: silent(time.Minute, 4), peers: silent(4*second, 1), want: verdict.ReasonAnswering},
		{name: "its peers are idle", pod: silent(56*second, 4), peers: podChange{isIdle: true}, want: verdict.ReasonAnswering},
		{name: "its peers are idle, after a minute", pod: silent(time.Minute, 4), peers: podChange{isIdle: true}, want: verdict.ReasonClientsUnanswered},
		{name: "its peers have had long polls", pod: silent(40*second, 4), peers: podChange{waits: wire.ClientWaits{UsualSilence: 30 * second}}, want: verdict.ReasonAnswering},
		{name: "it alone is slow", pod: slow, want: verdict.ReasonAnswersLate},
		{name: "all are slow", pod: slow, peers: slow, want: verdict.ReasonAnswering},
		{name: "only its probes are slow", pod: podChange{probes: wire.ProbeSlow, kernel: wire.ProbeWorkersBusy}, want: verdict.ReasonAnswering},
		{name: "it stalls", pod: hung, want: verdict.ReasonNotAnswering},
		{name: "it is unreachable for a moment", pod: unreachable, after: 3 * second, want: verdict.ReasonInsufficientEvidence},
		{name: "it alone is unreachable", pod: unreachable, after: time.Minute, want: verdict.ReasonUnreachable},
		{name: "all are unreachable", pod: unreachable, peers: unreachable, after: time.Minute, want: verdict.ReasonReading},
	} {
		s := measuredService{now: epoch}
		s.judgeFor(0, podChange{}, podChange{})
		if v := s.judgeFor(c.after, c.pod, c.peers); v.Reason != c.want || v.State.IsFailed() && strings.Contains(v.Message, "NetworkPolicy") {
			t.Errorf("%s: got %s (%s), want %s", c.name, v.Reason, v.Message, c.want)
		}
	}
}

func TestOnlyARecentStallDelaysTheNextFailure(t *testing.T) {
	hung := podChange{probes: wire.ProbeHung, kernel: wire.ProbeInputUnread}
	for _, c := range []struct {
		name               string
		first, gap, second time.Duration
		want               string
	}{
		{"another short stall", time.Second, time.Minute, 2 * time.Second, verdict.ReasonUsualStall},
		{"a longer one", 20 * time.Second, time.Minute, 3 * time.Second, verdict.ReasonNotAnswering},
		{"the first was a hang", time.Minute, time.Minute, 0, verdict.ReasonNotAnswering},
		{"the first was long ago", time.Second, 11 * time.Minute, 0, verdict.ReasonNotAnswering},
	} {
		s := measuredService{now: epoch}
		s.judgeFor(c.first, hung, podChange{})
		s.judgeFor(c.gap, podChange{}, podChange{})
		if v := s.judgeFor(c.second, hung, podChange{}); v.Reason != c.want {
			t.Errorf("%s: got %s (%s), want %s", c.name, v.Reason, v.Message, c.want)
		}
	}
}

func TestAStallOfTheNodeNeitherProvesASilenceNorEndsIt(t *testing.T) {
	s := measuredService{now: epoch}
	s.judgeFor(0, podChange{}, podChange{})
	for i, step := range []struct {
		hasNodeStalled bool
		want           verdict.State
	}{{true, verdict.Alive}, {false, verdict.Overloaded}, {true, verdict.Overloaded}} {
		silent := podChange{hasNodeStalled: step.hasNodeStalled, waits: wire.ClientWaits{Silence: 8 * time.Second, Unanswered: policy.MinUnanswered}}
		if v := s.judgeFor(2*verdict.DefaultRecoveryPeriod, silent, podChange{}); v.State != step.want {
			t.Errorf("step %d: got %s (%s), want %s", i, v.State, v.Message, step.want)
		}
	}
}

func TestAPodReturnsIfANetworkPolicyReachesItsPeersLater(t *testing.T) {
	s, unreachable := measuredService{now: epoch}, podChange{probes: wire.ProbeUnreachable}
	s.judgeFor(time.Minute, unreachable, podChange{})
	if v := s.judgeFor(10*time.Second, unreachable, unreachable); v.State.IsFailed() || !v.IsProbeBlocked(s.now) {
		t.Errorf("got %+v", v)
	}
}

func TestAPodStaysIfTheEndOfANetworkPolicyReachesItLast(t *testing.T) {
	unreachable := podChange{probes: wire.ProbeUnreachable}
	for _, blockedFor := range []time.Duration{verdict.BlockedAfter / 2, time.Minute} {
		s := measuredService{now: epoch}
		s.judgeFor(0, podChange{}, podChange{})
		s.judgeFor(blockedFor, unreachable, unreachable)
		if v := s.judgeFor(3*time.Second, unreachable, podChange{}); v.State.IsFailed() {
			t.Errorf("3 s after a block of %v: got %s (%s)", blockedFor, v.State, v.Message)
		}
		if v := s.judgeFor(3*time.Second, unreachable, podChange{}); v.State != verdict.Dead {
			t.Errorf("if it alone stays blocked after %v: got %s (%s), want Dead", blockedFor, v.State, v.Message)
		}
	}
}

func TestTheKernelDecidesBehindANetworkPolicy(t *testing.T) {
	for _, probes := range []wire.ProbeResult{wire.ProbeUnreachable, wire.ProbeRefused} {
		s, blocked := measuredService{now: epoch}, podChange{probes: probes}
		for _, step := range []struct {
			name   string
			kernel wire.ProbeResult
			lasts  time.Duration
			want   verdict.State
		}{
			{"the policy is new", wire.ProbeOK, verdict.BlockedAfter / 2, verdict.Suspect},
			{"it stays", wire.ProbeOK, verdict.BlockedAfter, verdict.Alive},
			{"the pod stalls", wire.ProbeInputUnread, time.Second, verdict.Suspect},
			{"it hangs", wire.ProbeInputUnread, 2 * time.Second, verdict.Overloaded},
			{"its accept queue is full", wire.ProbeAcceptQueueFull, time.Minute, verdict.Overloaded},
			{"it reads again", wire.ProbeOK, verdict.DefaultRecoveryPeriod, verdict.Alive},
		} {
			v := s.judgeFor(step.lasts, podChange{probes: probes, kernel: step.kernel}, blocked)
			if v.State != step.want || v.State.IsFailed() && (!v.FailureProven || !v.IsUnresponsive) {
				t.Errorf("%s, %s: got %+v, want %s", probes, step.name, v, step.want)
			}
			if peer := s.verdicts["shop/web-1"]; v.State.IsFailed() && (peer.State != verdict.Alive || !peer.IsProbeBlocked(s.now)) {
				t.Errorf("%s, %s: its peer is %+v, want Alive behind a block", probes, step.name, peer)
			}
		}
	}
}

func TestASilenceAlsoNamesTheRequestsThatHaveFailed(t *testing.T) {
	s := measuredService{now: epoch}
	s.judgeFor(0, podChange{}, podChange{})
	silent := podChange{
		waits:    wire.ClientWaits{Silence: 8 * time.Second, Unanswered: policy.MinUnanswered},
		requests: wire.RequestCounts{Ended: 60, Abandoned: 41, AbandonedAfter: 5 * time.Second},
	}
	v := s.judgeFor(time.Second, silent, podChange{requests: wire.RequestCounts{Ended: 115}})
	if want := ". 41 of 60 requests were abandoned after 5 s; its peers: 0 of 230"; v.Reason != verdict.ReasonClientsUnanswered || !strings.HasSuffix(v.Message, want) {
		t.Errorf("got %s (%s), want it to end with %q", v.Reason, v.Message, want)
	}
}

func TestAnUnreadyPodWithSessionsIsSuspect(t *testing.T) {
	for _, probes := range []wire.ProbeResult{wire.ProbeOK, wire.ProbeUnreachable} {
		for name, c := range map[string]struct {
			pod  podChange
			want verdict.State
		}{
			"it is unready":             {podChange{isUnready: true, sessions: 10}, verdict.Suspect},
			"it is ready":               {podChange{sessions: 10}, verdict.Alive},
			"its sessions have left":    {podChange{isUnready: true}, verdict.Alive},
			"Rollcall has taken it out": {podChange{isUnready: true, sessions: 10, isOut: true}, verdict.Alive},
		} {
			s := measuredService{now: epoch}
			c.pod.probes = probes // if a NetworkPolicy blocks them, the kernel decides
			if v := s.judgeFor(2*verdict.BlockedAfter, c.pod, podChange{probes: probes}); v.State != c.want {
				t.Errorf("%s, %s: got %s (%s), want %s", name, probes, v.State, v.Message, c.want)
			}
		}
	}
}

func TestPodsThatAreUnreadyFromOverloadStopNoFailover(t *testing.T) {
	s := measuredService{now: epoch}
	s.judgeFor(0, podChange{}, podChange{})
	s.judgeFor(5*time.Second, podChange{}, podChange{probes: wire.ProbeSlow, kernel: wire.ProbeWorkersBusy, isUnready: true, sessions: 10})
	if v := s.verdicts["shop/web-1"]; v.Reason != verdict.ReasonUnreadyWithSessions || s.brake.FailoverStopped {
		t.Errorf("got %s (%s), and the brake %+v", v.State, v.Message, s.brake)
	}
}

func TestAPodThatHasIgnoredItsClientsIsDoubtedUntilItAnswersOne(t *testing.T) {
	s := measuredService{now: epoch}
	s.judgeFor(0, podChange{}, podChange{})
	s.judgeFor(time.Second, podChange{waits: wire.ClientWaits{Silence: 8 * time.Second, Unanswered: policy.MinUnanswered}}, podChange{})
	if v := s.judgeFor(2*time.Minute, podChange{isIdle: true}, podChange{}); v.State != verdict.Alive || !v.MayStillIgnoreClients {
		t.Errorf("without clients, got %+v, want that it is alive and doubted", v)
	}
	if v := s.judgeFor(time.Second, podChange{requests: wire.RequestCounts{Ended: 1}}, podChange{}); v.MayStillIgnoreClients {
		t.Error("it is still doubted after an answer")
	}
}
