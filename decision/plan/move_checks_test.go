package plan

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// movingFleets each have a first pod whose clients have just begun to move.
var movingFleets = map[string]func(t *testing.T, size int) *slowFleet{
	"it is slow": newFleetOnTrial,
	"it has a surplus": func(_ *testing.T, size int) *slowFleet {
		f := newSlowFleet(size)
		f.carryOut(ReasonSurplus)
		return f
	},
	"it fails its probe": func(_ *testing.T, size int) *slowFleet {
		return newFleetAfterFailure(size, verdict.ReasonAnswersErrors)
	},
	"it fails requests": func(_ *testing.T, size int) *slowFleet { return newFleetAfterFailure(size, verdict.ReasonRequestsFail) },
}

func newFleetAfterFailure(size int, reason string) *slowFleet {
	f := newSlowFleet(size)
	f.pods[0].Verdict = verdict.Verdict{State: verdict.Overloaded, Reason: reason, FailureProven: true}
	f.carryOut(string(verdict.Overloaded))
	return f
}

func (f *slowFleet) whyUndone() string {
	return f.decideAfter(time.Second).MoveChecks["web-0"].WhyUndone
}

func TestOneCheckUndoesEachKindOfMove(t *testing.T) {
	for kind, newFleet := range movingFleets {
		for harm, change := range map[string]podChange{
			"fail requests": func(_ *slowFleet, s *PodState) { s.Clients.Requests.Failed = 30 },
			"answer late":   func(_ *slowFleet, s *PodState) { s.Clients.Wait = time.Second },
			"have a queue":  func(_ *slowFleet, s *PodState) { s.Clients.Waiting = 20 },
			"have all failed": func(f *slowFleet, s *PodState) {
				isHung(f, s)
				s.Clients = policy.Experience{}
			},
		} {
			f := newFleet(t, 3)
			if why := f.whyUndone(); why != "" {
				t.Fatalf("%s: the move is undone at once, because %s", kind, why)
			}
			forPeers(change)(f, nil)
			if r := f.decideAfter(time.Second).Rulings["web-0"]; r.Rule != RuleUndone || !r.GetsClients {
				t.Errorf("%s, and then its peers %s: got %+v", kind, harm, r)
			}
		}
	}
}

func TestNoiseUndoesNoMoveInALargeService(t *testing.T) {
	for kind, newFleet := range movingFleets {
		f := newFleet(t, 100)
		f.setPeersWait(120 * time.Millisecond)
		f.pods[1].Verdict.Load.IsSaturated, f.pods[2].Clients.Waiting, f.pods[3].Clients.Requests.Failed = true, 5, 10
		if why := f.whyUndone(); why != "" {
			t.Errorf("%s: the move is undone, because %s", kind, why)
		}
	}
}

func TestATrialIsUndoneIfItOnlySeemsToHelp(t *testing.T) {
	for want, change := range map[string]func(*slowFleet){
		"another pod became slow instead": func(f *slowFleet) {
			f.pods[1].Clients, f.pods[1].Verdict.Slowness = answersIn(300*time.Millisecond), policy.Slowness{IsSlow: true, StandsOutSince: f.now.Add(1)}
		},
		"the other pods became so quick that they may be refusing their work": func(f *slowFleet) { f.setPeersWait(time.Millisecond) },
	} {
		f := newFleetOnTrial(t, 3)
		change(f)
		if why := f.whyUndone(); why != want || !f.policy.History.Backoffs.Trial.Lasts(f.now.Add(15*time.Minute)) {
			t.Errorf("got %q and %+v, want %q and a long backoff", why, f.policy.History.Backoffs, want)
		}
	}
}

func TestATrialThatSlowsThePeersMustHelp(t *testing.T) {
	for name, c := range map[string]struct {
		pods      int
		peersWait time.Duration
		isUndone  bool
	}{
		"the peers are as quick as before":      {3, 100 * time.Millisecond, false},
		"the mean of many pods hardly improves": {20, 100 * time.Millisecond, false},
		"the peers take twice as long":          {3, 200 * time.Millisecond, true},
	} {
		f := newFleetOnTrial(t, c.pods)
		f.setPeersWait(c.peersWait)
		if why := f.whyUndone(); why != "" {
			t.Errorf("%s: the trial is undone before the counts can show its effect, because %s", name, why)
		}
		f.now = f.now.Add(wire.RequestWindow)
		if why := f.whyUndone(); (why != "") != c.isUndone {
			t.Errorf("%s: got %q, want it undone: %t", name, why, c.isUndone)
		}
	}
}

func TestAFailedPodStaysLongerAfterEachUndoneMove(t *testing.T) {
	f := newFleetAfterFailure(3, verdict.ReasonAnswersErrors)
	for _, backoff := range []time.Duration{time.Minute, 2 * time.Minute, 4 * time.Minute} {
		f.setPeersWait(time.Second)
		f.whyUndone()
		until := f.now.Add(backoff)
		if f.setPeersWait(100 * time.Millisecond); f.whyUndone() == "" {
			t.Fatal("better counts revive a move before its Failover has ended")
		}
		f.pods[0].OutOfService, f.pods[0].Move = false, Move{}
		if d := f.decideAfter(0); len(d.Moves) > 0 || !d.BlockedByCapacity || !d.NextDecisionAt.Equal(until) {
			t.Fatalf("got %+v, want a backoff of %v", d, backoff)
		}
		f.expectMove(t, until.Sub(f.now), string(verdict.Overloaded))
		f.carryOut(string(verdict.Overloaded))
	}
}

func TestAnUndoneTrialKeepsNoFailedPodInService(t *testing.T) {
	f := newFleetOnTrial(t, 3)
	f.setPeersWait(time.Second)
	f.whyUndone()
	f.setPeersWait(100 * time.Millisecond)
	f.pods[0].OutOfService, f.pods[0].Move = false, Move{}
	answersLate(f, &f.pods[0])
	f.expectMove(t, time.Second, string(verdict.Overloaded))
}

func TestOnlyReportsOfAnswersBringAFailedPodBack(t *testing.T) {
	for _, v := range []verdict.Verdict{
		{State: verdict.Overloaded, Reason: verdict.ReasonNoUsableReports},
		{State: verdict.Overloaded, Reason: verdict.ReasonNotRecovered, StalledSince: time.Unix(1, 0)},
		{State: verdict.Dead, Reason: verdict.ReasonRefused},
	} {
		f := newFleetAfterFailure(3, "")
		f.pods[0].Verdict = v
		if f.setPeersWait(time.Second); f.whyUndone() != "" {
			t.Errorf("a pod returns with %+v", v)
		}
	}
}

func TestOnlyThePeersInItsZoneHaveRoomForAPod(t *testing.T) {
	f := newFleetAfterFailure(6, verdict.ReasonAnswersErrors)
	for i := range f.pods {
		f.pods[i].RoutingZone = string(rune('a' + i/2))
	}
	if f.pods[1].Verdict.Load.IsSaturated = true; f.whyUndone() == "" {
		t.Error("the move goes on, although the only peer in the zone has a queue")
	}
}

func TestBusyPeersGetAFewClientsAtATime(t *testing.T) {
	for wait, want := range map[time.Duration]int{30 * time.Millisecond: 0, 100 * time.Millisecond: 10} {
		f := newFleetAfterFailure(3, verdict.ReasonRequestsFail)
		for i := range f.pods {
			f.pods[i].Sessions = 100
		}
		f.setPeersWait(wait)
		if got := f.decideAfter(0).MoveChecks["web-0"].DrainsPerSecond; got != want {
			t.Errorf("if the peers take %v, the limit is %d drains a second, want %d", wait, got, want)
		}
	}
}

func TestAMoveIsNotComparedUntilItsFailoverHasTheEarlierCounts(t *testing.T) {
	f := newFleetOnTrial(t, 3)
	f.pods[0].Move.Before, f.pods[0].Move.IsMeasured = policy.Experience{}, false
	if f.pods[1].Clients.Waiting = 500; f.whyUndone() != "" {
		t.Error("long polls have undone the move")
	}
}

func TestASecondBrokenPodDoesNotBringTheFirstBack(t *testing.T) {
	f := newFleetAfterFailure(3, verdict.ReasonRequestsFail)
	f.pods[1].Clients.Requests.Failed, f.pods[1].Verdict.Outlier.StandsOutSince = 100, f.now
	if why := f.whyUndone(); why != "" {
		t.Errorf("the move is undone, because %s", why)
	}
}

func TestAnUndoneTrialDelaysNoLaterReturn(t *testing.T) {
	f := newFleetOnTrial(t, 3)
	f.setPeersWait(time.Second)
	f.whyUndone()
	f.setPeersWait(100 * time.Millisecond)
	f.carryOut(string(verdict.Overloaded))
	if r := f.decideAfter(time.Second).Rulings["web-0"]; r.Rule != RuleRecovered {
		t.Errorf("got %+v", r)
	}
}

func TestInDoubtOnlyTheSufferingClientsOfAnUnreadyPodMove(t *testing.T) {
	for name, c := range map[string]struct {
		waiting   int
		peersLoad float64
		want      policy.Fit
		lacksRoom bool
	}{
		"they are served":                   {0, 0.3, policy.DoesNotFit, false},
		"they wait":                         {5, 0.3, policy.MayFit, false},
		"they wait, and the peers are full": {5, 0.8, policy.DoesNotFit, true},
	} {
		f := newSlowFleet(3)
		isHealthy(f, &f.pods[0])
		forPeers(hasLoad(c.peersLoad))(f, nil)
		f.pods[0].IsUnready, f.pods[0].Clients.Waiting = true, c.waiting
		if d := f.decideAfter(0); d.Fits["web-0"] != c.want || d.LacksRoom != c.lacksRoom {
			t.Errorf("%s: got the fit %v, and LacksRoom is %t", name, d.Fits["web-0"], d.LacksRoom)
		}
	}
}
