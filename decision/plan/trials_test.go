package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// slowFleet has pods that answer in 100 ms. The first takes 300 ms.
type slowFleet struct {
	now    time.Time
	policy Policy
	brake  verdict.Brake
	pods   []PodState
	active []ActiveFailover
}

func newSlowFleet(size int) *slowFleet {
	f := &slowFleet{
		now: time.Unix(1000, 0),
		policy: Policy{
			Mode: ModeAutomatic, RestartOverloadedAfter: time.Second,
			Relief: ReliefPolicy{IsEnabled: true, CanMoveSurplus: true},
		},
	}
	for i := range size {
		name := fmt.Sprint("web-", i)
		f.pods = append(f.pods, PodState{
			Name: name, Incarnation: name, Address: name, Sessions: 10, BusyConnections: 10, Verdict: verdict.Verdict{State: verdict.Alive},
		})
	}
	f.pods[0].Verdict.Slowness = policy.Slowness{IsSlow: true, Own: 300 * time.Millisecond, CanPeersTakeAll: true}
	f.pods[0].Clients = answersIn(300 * time.Millisecond)
	f.setPeersWait(100 * time.Millisecond)
	f.pods[0].Verdict.Slowness.Peers = 100 * time.Millisecond
	return f
}

func answersIn(wait time.Duration) policy.Experience {
	return policy.Experience{Requests: policy.Tally{Ended: 100}, Wait: wait}
}

func (f *slowFleet) setPeersWait(wait time.Duration) {
	for i := range f.pods[1:] {
		f.pods[i+1].Clients, f.pods[i+1].Verdict.Load.AtMost = answersIn(wait), 10*wait.Seconds()
	}
}

// carryOut gives the first pod a Failover with a reason, as if that had just begun.
func (f *slowFleet) carryOut(reason string) {
	s := &f.pods[0]
	s.OutOfService, s.Move = reason != ReasonSurplus, Move{Reason: reason, BeganAt: f.now, IsMeasured: true}
	for i := range f.pods {
		s.Move.Before = s.Move.Before.Plus(f.pods[i].Clients)
	}
}

func (f *slowFleet) decideAfter(d time.Duration) Decision {
	f.now = f.now.Add(d)
	decision := DecideForPods(f.now, f.policy, f.brake, f.pods, f.active)
	f.policy.History = decision.History
	return decision
}

func (f *slowFleet) expectMove(t *testing.T, after time.Duration, reason string) {
	t.Helper()
	if d := f.decideAfter(after); len(d.Moves) != 1 || d.Moves[0].Reason != reason {
		t.Fatalf("got the moves %+v (%s%s), want one with the reason %s", d.Moves, d.ReliefObstacle, d.BlockedMessage, reason)
	}
}

// newFleetOnTrial returns a slowFleet whose first pod has left service, and lost its clients.
func newFleetOnTrial(t *testing.T, size int) *slowFleet {
	t.Helper()
	f := newSlowFleet(size)
	f.expectMove(t, 0, ReasonSlow)
	f.carryOut(ReasonSlow)
	f.pods[0].Clients, f.pods[0].Verdict.Slowness = policy.Experience{}, policy.Slowness{}
	return f
}

func TestASlowPodReturnsWhenItIsNeeded(t *testing.T) {
	for name, change := range map[string]func(*slowFleet){
		"its time is over, and it is Suspect": func(f *slowFleet) { f.now, f.pods[0].Verdict.State = f.now.Add(time.Minute), verdict.Suspect },
		"a peer is unready":                   func(f *slowFleet) { f.pods[1].IsUnready = true },
		"a peer has failed":                   func(f *slowFleet) { f.pods[1].Verdict.State = verdict.Dead },
		"a Service has no other pod":          func(f *slowFleet) { f.pods[0].IsIndispensable = true },
		"Rollcall is paused":                  func(f *slowFleet) { f.brake = verdict.Brake{FailoverStopped: true, Reason: verdict.BrakePaused} },
		"the setting is removed":              func(f *slowFleet) { f.policy.Relief = ReliefPolicy{} },
		"another controller leads":            func(f *slowFleet) { f.policy.History = DecisionHistory{} },
	} {
		f := newFleetOnTrial(t, 3)
		if d := f.decideAfter(time.Second); len(d.PodsToReadmit) > 0 {
			t.Fatal("the server returns without a reason")
		}
		change(f)
		if d := f.decideAfter(time.Second); !slices.Equal(d.PodsToReadmit, []string{"web-0"}) {
			t.Errorf("%s: readmitted %v", name, d.PodsToReadmit)
		}
	}
}

func TestATrialGoesOnWhileTheRemainingClientsWait(t *testing.T) {
	f := newFleetOnTrial(t, 3)
	f.pods[0].Verdict.Slowness.IsSlow = true
	if r := f.decideAfter(time.Hour).Rulings["web-0"]; r.Rule != RuleOutOfService {
		t.Errorf("got %+v", r)
	}
}

func TestATrialOutlastsAFailureOfItsPod(t *testing.T) {
	f := newFleetOnTrial(t, 3)
	f.pods[0].Move.Reason = string(verdict.Dead)
	if d := f.decideAfter(30 * time.Second); len(d.PodsToReadmit) > 0 || !d.NextDecisionAt.Equal(f.now.Add(30*time.Second)) {
		t.Errorf("during the trial, got %+v", d)
	}
	if d := f.decideAfter(30 * time.Second); len(d.PodsToReadmit) != 1 {
		t.Errorf("after the trial, got %+v", d)
	}
}

func TestATrialWithoutItsFailoverIsRepeatedLater(t *testing.T) {
	f := newSlowFleet(3)
	f.expectMove(t, 0, ReasonSlow)
	if d := f.decideAfter(30 * time.Second); len(d.Moves) > 0 || d.ReliefObstacle == "" {
		t.Errorf("got %+v", d)
	}
	f.expectMove(t, time.Minute, ReasonSlow)
}

func TestOnlyAHangMakesAFailureOfATrial(t *testing.T) {
	f := newFleetOnTrial(t, 3)
	v := &f.pods[0].Verdict
	v.State, v.Reason, v.FailureProven = verdict.Overloaded, verdict.ReasonAnswersLate, true
	if d := f.decideAfter(time.Hour); d.PodToRestart != "" || len(d.Moves) > 0 {
		t.Errorf("with late probes, got %+v", d)
	}
	v.Reason, v.IsUnresponsive = verdict.ReasonNotAnswering, true
	f.expectMove(t, 0, string(verdict.Overloaded))
}

func TestBusyPeersGetNoClientsOfAPodThatHasJustBecomeSlow(t *testing.T) {
	f := newSlowFleet(3)
	f.pods[0].Verdict.Slowness.StandsOutSince = f.now
	forPeers(hasLoad(0.3))(f, nil)
	d := f.decideAfter(5 * time.Second)
	if len(d.Moves) > 0 {
		t.Errorf("got the moves %+v", d.Moves)
	}
	f.expectMove(t, d.NextDecisionAt.Sub(f.now), ReasonSlow)
}

func TestNoSurplusMovesWhileItCouldReachABrokenPod(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*PodState)
		moves  int
	}{
		"it is healthy":   {func(*PodState) {}, 1},
		"it looks broken": {func(s *PodState) { s.Verdict.LooksBrokenSinceMillis = 1 }, 0},
		"it has returned after failed requests, and is idle": {func(s *PodState) { s.Verdict.Outlier.Delay, s.Clients = time.Minute, policy.Experience{} }, 0},
		"it has returned, and gives good answers":            {func(s *PodState) { s.Verdict.Outlier.Delay = time.Minute }, 1},
	} {
		f := newSlowFleet(3)
		f.pods[0].Verdict.Slowness.Load, f.pods[0].Verdict.Slowness.AnswersMost = 2, true
		c.change(&f.pods[1])
		if d := f.decideAfter(0); len(d.Moves) != c.moves {
			t.Errorf("%s: got the moves %+v", name, d.Moves)
		}
	}
}

func TestASlowPodKeepsASurplusThatMayBePinnedCallers(t *testing.T) {
	f := newSlowFleet(3)
	f.pods[0].Verdict.Slowness.Load, f.pods[0].Verdict.Slowness.AnswersMost = 2, true
	f.pods[0].PinnedCallers.Exist = true
	if d := f.decideAfter(0); len(d.Moves) > 0 || !strings.Contains(d.ReliefObstacle, "by its address") {
		t.Errorf("got the moves %+v and the obstacle %q", d.Moves, d.ReliefObstacle)
	}
}
