package plan

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func allRules() (names []Rule) {
	for _, rule := range &podRules {
		names = append(names, rule.name)
	}
	return append(names, RuleFailed)
}

// A podChange changes the first pod of a slowFleet, or its surroundings.
type podChange func(f *slowFleet, pod *PodState)

func isHealthy(_ *slowFleet, pod *PodState) { pod.Verdict = verdict.Verdict{State: verdict.Alive} }

func isOut(f *slowFleet, pod *PodState) {
	pod.OutOfService, pod.Move = true, Move{Reason: string(verdict.Overloaded), BeganAt: f.now, IsMeasured: true}
}

func isHung(f *slowFleet, pod *PodState) {
	pod.Verdict = verdict.Verdict{
		State: verdict.Overloaded, Reason: verdict.ReasonNotAnswering, FailureProven: true, IsUnresponsive: true, Since: f.now, StalledSince: f.now,
		FailedAt: f.now,
	}
}

func answersLate(_ *slowFleet, pod *PodState) {
	pod.Verdict = verdict.Verdict{State: verdict.Overloaded, Reason: verdict.ReasonAnswersLate, FailureProven: true}
}

func looksBroken(o policy.Obstacle) podChange {
	return func(_ *slowFleet, pod *PodState) {
		pod.Verdict = verdict.Verdict{State: verdict.Alive, Reason: verdict.ReasonRequestsFail, Obstacle: o}
	}
}

func hasFailedAllForAMinute(f *slowFleet, pod *PodState) {
	pod.Verdict = verdict.Verdict{State: verdict.Overloaded, Reason: verdict.ReasonRequestsFail, FailureProven: true, FailedAt: f.now.Add(-time.Minute)}
	pod.Verdict.Outlier.Proof.Own.FailsNearlyAll = true
}

func sharesDependency(_ *slowFleet, pod *PodState) { pod.IsDependencyShared = true }

func failsTooOften(f *slowFleet, pod *PodState) {
	pod.Verdict.FlapSuppressedUntil = f.now.Add(time.Hour)
}

func wereWorse(f *slowFleet, _ *PodState) {
	f.policy.History.Backoffs.Failure = policy.Backoff{Until: f.now.Add(time.Minute)}
}

func isPaused(_ *slowFleet, pod *PodState) { pod.IsPaused, pod.ExemptFromFailover = true, true }

func hasQueue(_ *slowFleet, pod *PodState) { pod.Verdict.Load.IsSaturated = true }

func hasLoad(atLeast float64) podChange {
	return func(_ *slowFleet, pod *PodState) { pod.Verdict.Load = policy.Load{AtLeast: atLeast, AtMost: 1} }
}

var oftenQueues = hasLoad(0.63)

// fellSilentOverrun makes a pod pass its probes and answer no client, after its clients have given up on its queue.
func fellSilentOverrun(f *slowFleet, pod *PodState) {
	isHung(f, pod)
	pod.Verdict.Reason, pod.Verdict.WasOverrun = verdict.ReasonClientsUnanswered, true
}

func answersAgain(_ *slowFleet, pod *PodState) {
	pod.Verdict = verdict.Verdict{State: verdict.Overloaded, Reason: verdict.ReasonRecovering}
}

func isDead(reason string) podChange {
	return func(f *slowFleet, pod *PodState) {
		pod.Verdict = verdict.Verdict{State: verdict.Dead, Reason: reason, FailureProven: true, FailedAt: f.now}
	}
}

// isBlockedByRequest gives a hung pod a Failover that has run for 5 s.
func isBlockedByRequest(f *slowFleet, pod *PodState) {
	isHung(f, pod)
	isOut(f, pod)
	pod.Move.BeganAt, pod.BlockingRequest.LeavesAt = f.now.Add(-5*time.Second), f.now.Add(time.Second)
	f.active = append(f.active, ActiveFailover{Pod: pod.Name, Reason: pod.Move.Reason})
}

func isPicked(f *slowFleet, pod *PodState) {
	pod.PinnedCallers, pod.KeepsSessionsUntil = PinnedCallers{Exist: true, CanOthersMove: true}, f.now.Add(time.Second)
}

func reachesDeadline(f *slowFleet, pod *PodState) { pod.KeepsSessionsUntil = f.now }

func starts(f *slowFleet, pod *PodState) {
	pod.Verdict, pod.ExemptFromFailover = verdict.Verdict{State: verdict.Suspect, Since: f.now}, true
}

func stopsHandover(_ *slowFleet, pod *PodState) { pod.BlockingRequest.LacksReceiver = true }

func forPeers(change podChange) podChange {
	return func(f *slowFleet, _ *PodState) {
		for i := range f.pods[1:] {
			change(f, &f.pods[i+1])
		}
	}
}

func TestTheFirstRuleThatAppliesDecides(t *testing.T) {
	type changes = []podChange
	const getsClients, returns, staysOut, leaves = "gets clients", "returns", "stays out", "leaves"
	untested := allRules()
	for _, c := range []struct {
		name    string
		changes changes
		rule    Rule
		result  string
	}{
		{"a trial has ended", changes{isHealthy, isOut, func(_ *slowFleet, s *PodState) { s.Move.Reason = ReasonSlow }}, RuleTrialIsOver, returns},
		{"it works again", changes{isHealthy, isOut}, RuleRecovered, returns},
		{"it has just begun to answer again", changes{answersAgain, isOut}, RuleOutOfService, staysOut},
		{"the same while its peers have queues", changes{answersAgain, isOut, forPeers(hasQueue)}, RuleRecovered, returns},
		{"it has left for a shared dependency", changes{isHung, isOut, sharesDependency}, RuleLeftInVain, returns},
		{"it hangs, and Rollcall is paused", changes{isHung, isOut, func(f *slowFleet, _ *PodState) { f.policy.IsPaused = true }}, RulePutBack, returns},
		{"it fails too often, and is paused", changes{isHealthy, isOut, failsTooOften, isPaused}, RulePutBack, returns},
		{"it is paused, and a user has drained it", changes{isHealthy, isOut, isPaused, func(_ *slowFleet, s *PodState) { s.Drained = true }}, RuleOutOfService, staysOut},
		{"it has returned while etcd was away", changes{isHung, isOut, func(_ *slowFleet, s *PodState) { s.WasPutBack = true }}, RulePutBack, returns},
		{"it fails too often", changes{isHealthy, isOut, failsTooOften}, RuleFailsTooOften, staysOut},
		{"it fails too often, but its peers hang", changes{isHealthy, isOut, failsTooOften, forPeers(isHung)}, RuleFailsTooOften, returns},
		{"its peers have become worse", changes{answersLate, isOut, forPeers(hasQueue)}, RuleUndone, getsClients},
		{"worse peers don't bring a hung pod back", changes{isHung, isOut, wereWorse, forPeers(hasQueue)}, RuleOutOfService, staysOut},
		{"callers have picked it", changes{isBlockedByRequest, isPicked}, RulePinnedCallers, getsClients},
		{"the same, and the handover fails", changes{isBlockedByRequest, isPicked, stopsHandover, forPeers(hasQueue)}, RulePinnedCallers, getsClients},
		{"the same, and a user has drained it", changes{isHung, isOut, isPicked, func(_ *slowFleet, s *PodState) { s.Drained = true }}, RuleOutOfService, staysOut},
		{"the same when its sessions may end", changes{isHung, isOut, isPicked, reachesDeadline}, RuleOutOfService, staysOut},
		{"the same if it has just woken", changes{answersAgain, isOut, isPicked, reachesDeadline}, RulePinnedCallers, getsClients},
		{"its Failover begins at once for the other clients", changes{isHung, isPicked}, RuleFailed, leaves},
		{"but not without handovers", changes{isHung, isPicked, func(_ *slowFleet, s *PodState) { s.PinnedCallers.CanOthersMove = false }}, RuleSessionAffinity, getsClients},
		{"nor if it still answers", changes{answersLate, isPicked}, RuleSessionAffinity, getsClients},
		{"it is slow, and callers have picked it", changes{isPicked}, RuleSlow, getsClients},
		{"a request has blocked it", changes{isBlockedByRequest}, RuleBlockedByRequest, getsClients},
		{"the same at its deadline", changes{isBlockedByRequest, func(f *slowFleet, s *PodState) { s.BlockingRequest.LeavesAt = f.now }}, RuleOutOfService, staysOut},
		{"the same while its clients pile up", changes{isBlockedByRequest, func(_ *slowFleet, s *PodState) { s.Clients.Waiting = 10 }}, RuleOutOfService, staysOut},
		{"the same while the receiver has a queue", changes{isBlockedByRequest, forPeers(hasQueue)}, RuleOutOfService, staysOut},
		{"the same without a handover", changes{isBlockedByRequest, stopsHandover}, RuleOutOfService, staysOut},
		{"a repeat has blocked the receiver", changes{isBlockedByRequest, stopsHandover, func(f *slowFleet, _ *PodState) { f.pods[1].BlockingRequest.HoldsSuspect = true }}, RuleBlockedByRequest, getsClients},
		{"a peer only starts", changes{isBlockedByRequest, stopsHandover, forPeers(starts)}, RuleOutOfService, staysOut},
		{"its severer hands nothing over", changes{isBlockedByRequest, func(_ *slowFleet, s *PodState) { s.BlockingRequest.IsSevererIdle = true }}, RuleOutOfService, staysOut},
		{"its whole revision is slow", changes{func(_ *slowFleet, s *PodState) { s.Verdict.BadRevision.Description = "of web-b" }}, RuleBadRevision, getsClients},
		{"it is slow", nil, RuleSlow, leaves},
		{"it is slow, and its peers are busy", changes{forPeers(hasLoad(0.8))}, RuleSlow, getsClients},
		{"it fails requests alone", changes{looksBroken(policy.NoPeers)}, RuleNoPeers, getsClients},
		{"its peers fail requests too", changes{looksBroken(policy.PeersFail)}, RulePeersFail, getsClients},
		{"it limits a client", changes{looksBroken(policy.RateLimit)}, RuleRateLimit, getsClients},
		{"its peers may redirect", changes{looksBroken(policy.PeersMayRefuse)}, RulePeersMayRefuse, getsClients},
		{"its errors don't count", changes{looksBroken(policy.ErrorsDontCount)}, RuleErrorsDontCount, getsClients},
		{"it fails requests right after its return", changes{looksBroken(policy.JustReturned)}, RuleJustReturned, getsClients},
		{"it fails its only client", changes{looksBroken(policy.TooLittleEvidence)}, RuleTooLittleEvidence, getsClients},
		{"it works", changes{isHealthy}, RuleWorks, getsClients},
		{"the mode is Off", changes{isHung, func(f *slowFleet, _ *PodState) { f.policy.Mode = ModeOff }}, RuleNotAllowed, getsClients},
		{"its reports are old", changes{isHung, func(_ *slowFleet, s *PodState) { s.Verdict.FailureProven = false }}, RuleUnproven, getsClients},
		{"it waits for a shared dependency", changes{isHung, sharesDependency}, RuleSharedDependency, getsClients},
		{"its peers may fail too", changes{isHung, func(f *slowFleet, _ *PodState) { f.brake.DelayFailoverUntil = f.now.Add(time.Second) }}, RulePeersAreSuspect, getsClients},
		{"failover is stopped", changes{isHung, func(f *slowFleet, _ *PodState) { f.brake.FailoverStopped = true }}, RuleFailoverStopped, getsClients},
		{"it has sessions", changes{isHung, func(f *slowFleet, s *PodState) { s.KeepsSessionsUntil = f.now.Add(time.Second) }}, RuleSessionAffinity, getsClients},
		{"a peer is out already", changes{answersLate, func(f *slowFleet, _ *PodState) { isHung(f, &f.pods[1]); isOut(f, &f.pods[1]) }}, RuleTooManyAreOut, getsClients},
		{"no Service routes to its peers", changes{isHung, forPeers(func(_ *slowFleet, s *PodState) { s.CannotReceive = true })}, RuleNoReceiver, getsClients},
		{"its peers are busy", changes{answersLate, forPeers(hasLoad(0.8))}, RulePeersAreTooBusy, getsClients},
		{"its peers have queues", changes{answersLate, forPeers(hasQueue)}, RulePeersAreTooBusy, getsClients},
		{"its peers would overflow", changes{answersLate, forPeers(oftenQueues)}, RulePeersAreTooBusy, getsClients},
		{"it hangs, and they would overflow", changes{isHung, forPeers(oftenQueues)}, RulePeersAreTooBusy, getsClients},
		{"the same for a minute", changes{isHung, forPeers(oftenQueues), func(f *slowFleet, s *PodState) { s.Verdict.FailedAt = f.now.Add(-time.Minute) }}, RuleFailed, leaves},
		{"it has failed all requests for a minute, and they could just take them", changes{hasFailedAllForAMinute, forPeers(oftenQueues)}, RuleFailed, leaves},
		{"the same, but they couldn't", changes{hasFailedAllForAMinute, forPeers(hasLoad(0.8))}, RulePeersAreTooBusy, getsClients},
		{"it hangs, and maxLoad allows any load", changes{isHung, forPeers(oftenQueues), func(f *slowFleet, _ *PodState) { f.policy.MaxLoadPercent = 1000 }}, RuleFailed, leaves},
		{"it refuses connections, and they would overflow", changes{isDead(verdict.ReasonRefused), forPeers(oftenQueues)}, RulePeersAreTooBusy, getsClients},
		{"it refuses connections, and they have room", changes{isDead(verdict.ReasonRefused)}, RuleFailed, leaves},
		{"it is unreachable, and they would overflow", changes{isDead(verdict.ReasonUnreachable), forPeers(oftenQueues)}, RuleFailed, leaves},
		{"it hangs while they give up their surplus", changes{isHung, forPeers(oftenQueues), forPeers(func(_ *slowFleet, s *PodState) { s.Move = Move{Reason: ReasonSurplus, Keep: 5} })}, RulePeersAreTooBusy, getsClients},
		{"they rarely have a queue", changes{isHung, forPeers(hasLoad(0.45))}, RuleFailed, leaves},
		{"it was overrun, and they may lack room", changes{fellSilentOverrun, forPeers(hasLoad(0.45))}, RulePeersAreTooBusy, getsClients},
		{"it was overrun a minute ago", changes{fellSilentOverrun, forPeers(hasLoad(0.45)), func(f *slowFleet, s *PodState) { s.Verdict.FailedAt = f.now.Add(-time.Minute) }}, RuleFailed, leaves},
		{"it was overrun, and they have room", changes{fellSilentOverrun, forPeers(func(_ *slowFleet, s *PodState) { s.Verdict.Load = policy.Load{} })}, RuleFailed, leaves},
		{"the last move was undone", changes{answersLate, wereWorse}, RuleLastMoveWasUndone, getsClients},
		{"a hang doesn't wait for that", changes{isHung, wereWorse, forPeers(hasQueue)}, RuleFailed, leaves},
		{"it hangs", changes{isHung}, RuleFailed, leaves},
	} {
		f := newSlowFleet(3)
		for _, change := range c.changes {
			change(f, &f.pods[0])
		}
		checkThatRulesChangeNothing(t, f)
		d := f.decideAfter(0)
		r, isListed := d.Rulings["web-0"]
		if !isListed {
			r = Ruling{Rule: RuleWorks, GetsClients: true}
		}
		result := staysOut
		switch {
		case slices.ContainsFunc(d.Moves, func(m ClientMove) bool { return m.Pod == "web-0" }):
			result = leaves
		case slices.Contains(d.PodsToReadmit, "web-0"):
			result = returns
		case r.GetsClients:
			result = getsClients
		}
		if r.Rule != c.rule || result != c.result || r.GetsClients != (result == getsClients || c.rule == RulePutBack) {
			t.Errorf("%s: the pod %s with %+v, want that it %s by the rule %s", c.name, result, r, c.result, c.rule)
		}
		untested = slices.DeleteFunc(untested, func(name Rule) bool { return name == r.Rule })
	}
	if len(untested) > 0 {
		t.Errorf("add a case for the rules %v", untested)
	}
}

// checkThatRulesChangeNothing tries every rule on the first pod. Forecast relies on that.
func checkThatRulesChangeNothing(t *testing.T, f *slowFleet) {
	t.Helper()
	newPlanner := func() *podPlanner {
		p := &podPlanner{now: f.now, policy: f.policy.withDefaults(), brake: f.brake, active: f.active}
		p.fleetState, p.History = newFleetState(p.policy, slices.Clone(f.pods), f.active), f.policy.History
		p.slowest = p.pods[0]
		return p
	}
	for _, rule := range &podRules {
		p := newPlanner()
		if rule.try(p, p.pods[0]); !reflect.DeepEqual(p, newPlanner()) {
			t.Errorf("the rule %s has changed the planner", rule.name)
		}
	}
}

func TestARulingSaysHowClientsMayMove(t *testing.T) {
	type changes = []podChange
	isDrained := func(_ *slowFleet, s *PodState) { s.Drained = true }
	isSuspect := func(_ *slowFleet, s *PodState) { s.Verdict = verdict.Verdict{State: verdict.Suspect} }
	isOnTrial := func(f *slowFleet, s *PodState) {
		s.Move.Reason, f.policy.History.Trials = ReasonSlow, map[string]Trial{s.Incarnation: {Backoff: policy.LongestBackoff(f.now)}}
	}
	for name, c := range map[string]struct {
		changes changes
		want    Means
	}{
		"it hangs":                         {changes{isHung, isOut}, Means{Handover: true, Drain: true, Reset: true}},
		"it is dead":                       {changes{isDead(verdict.ReasonUnreachable), isOut}, Means{Reset: true}},
		"it answers again":                 {changes{answersAgain, isOut}, Means{}},
		"a request has blocked it":         {changes{isBlockedByRequest}, Means{Handover: true}},
		"it is on trial":                   {changes{isOut, isOnTrial}, Means{Drain: true}},
		"a user drains it":                 {changes{isHealthy, isOut, isDrained}, Means{Drain: true}},
		"the same, and it may hang":        {changes{isSuspect, isOut, isDrained}, Means{}},
		"the same, but it only shuts down": {changes{isSuspect, isOut, isDrained, func(_ *slowFleet, s *PodState) { s.IsWithdrawing = true }}, Means{Drain: true}},
	} {
		f := newSlowFleet(3)
		for _, change := range c.changes {
			change(f, &f.pods[0])
		}
		if r := f.decideAfter(0).Rulings["web-0"]; r.Allows != c.want {
			t.Errorf("%s: got %+v, want %+v", name, r, c.want)
		}
	}
}

// Clients that open a connection for each request pile up on a hung pod, while its peers have nearly none.
func TestAHungPodLeavesALargeServiceHoweverManyClientsWait(t *testing.T) {
	f := newSlowFleet(2 * MaxTargetsPerMove)
	for i := range f.pods {
		f.pods[i].Sessions = 0
	}
	isHung(f, &f.pods[0])
	f.pods[0].Sessions = 500
	f.expectMove(t, 0, string(verdict.Overloaded))
}

func TestASharedDependencyPreventsARestart(t *testing.T) {
	for _, isShared := range []bool{false, true} {
		f := newSlowFleet(1)
		isHung(f, &f.pods[0])
		f.pods[0].IsDependencyShared = isShared
		if d := f.decideAfter(time.Minute); (d.PodToRestart == "") != isShared {
			t.Errorf("the dependency is shared: %t, and the pod to restart is %q", isShared, d.PodToRestart)
		}
	}
}

func TestTheREADMEListsTheRulesInTheirOrder(t *testing.T) {
	page, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	var listed []Rule
	for _, found := range regexp.MustCompile(`<!-- (\w+) --> \|`).FindAllSubmatch(page, -1) {
		listed = append(listed, Rule(found[1]))
	}
	if !slices.Equal(listed, allRules()) {
		t.Errorf("README.md has the rows\n%v, but the rules are\n%v", listed, allRules())
	}
}

func TestAfterAHangAPodReturnsAtOnceToBusyPeers(t *testing.T) {
	for wait, want := range map[time.Duration]Rule{30 * time.Millisecond: RuleOutOfService, 100 * time.Millisecond: RuleRecovered} {
		f := newFleetAfterFailure(3, verdict.ReasonRecovering)
		f.pods[0].Verdict.HasStalled = true
		f.setPeersWait(wait)
		if r := f.decideAfter(0).Rulings["web-0"]; r.Rule != want {
			t.Errorf("if the peers take %v, got %+v, want the rule %s", wait, r, want)
		}
	}
}
