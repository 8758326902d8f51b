package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// newFleetAfterStall returns three busy pods. The first has just returned, and the others have its ten clients.
func newFleetAfterStall() *slowFleet {
	f := newSlowFleet(3)
	f.pods[0].Verdict, f.pods[0].Clients = verdict.Verdict{State: verdict.Alive, ReturnedAt: f.now.Add(-FailbackDelay)}, policy.Experience{}
	f.pods[0].Sessions, f.pods[1].Sessions, f.pods[2].Sessions = 0, 15, 15
	return f
}

func endedTrial(at time.Time) Trial { return Trial{Backoff: policy.Backoff{Until: at}} }

func TestBusyPeersGiveARecoveredPodItsClientsBackOnce(t *testing.T) {
	f := newFleetAfterStall()
	moves := f.decideAfter(time.Second).Moves
	if len(moves) != 2 {
		t.Fatalf("got %+v, want a move for each peer", moves)
	}
	for _, m := range moves {
		if m.Reason != ReasonSurplus || m.ConnectionsToKeep != 11 || len(m.Targets) != 1 || m.Targets[0].Pod != "web-0" {
			t.Errorf("got %+v, want that the pod keeps about its share, and that web-0 gets the rest", m)
		}
	}
	if moves := f.decideAfter(time.Second).Moves; len(moves) > 0 {
		t.Errorf("got a second round: %+v", moves)
	}
}

func TestAPeerWithPinnedCallersKeepsItsClientsWhenAPodReturns(t *testing.T) {
	f := newFleetAfterStall()
	f.pods[1].PinnedCallers.Exist = true
	if moves := f.decideAfter(time.Second).Moves; len(moves) != 1 || moves[0].Pod != "web-2" {
		t.Errorf("got %+v, want a move only for web-2", moves)
	}
}

func TestARecoveredPodGetsNoClientsBack(t *testing.T) {
	for name, change := range map[string]func(*slowFleet){
		"the peers have room":           func(f *slowFleet) { f.setPeersWait(30 * time.Millisecond) },
		"the proxies don't know it yet": func(f *slowFleet) { f.pods[0].Verdict.ReturnedAt = f.now },
		"it has enough clients":         func(f *slowFleet) { f.pods[0].Sessions = 8 },
		"it has recovered long ago":     func(f *slowFleet) { f.now = f.now.Add(returnMemory) },
		"it has failed requests":        func(f *slowFleet) { f.pods[0].Verdict.Outlier.Delay = time.Minute },
		"it has ignored its clients":    func(f *slowFleet) { f.pods[0].Verdict.MayStillIgnoreClients = true },
		"it still looks slow":           func(f *slowFleet) { f.pods[0].Verdict.Slowness.StandsOutSince = f.now },
		"it has been on trial":          func(f *slowFleet) { f.policy.History.Trials = map[string]Trial{"web-0": endedTrial(f.now)} },
		"it warms up":                   func(f *slowFleet) { f.pods[0].Verdict.Slowness.IsCold = true },
		"it has a queue":                func(f *slowFleet) { f.pods[0].Verdict.Load.IsSaturated = true },
		"it is one of many pods":        func(f *slowFleet) { f.pods = append(f.pods, newSlowFleet(20).pods[3:]...) },
		"the clients are sessions":      func(f *slowFleet) { f.pods[1].HasMostlySessions = true },
		"it is unready":                 func(f *slowFleet) { f.pods[0].IsUnready = true },
		"a peer looks broken":           func(f *slowFleet) { f.pods[1].Verdict.LooksBrokenSinceMillis = 1 },
		"the last round was undone":     func(f *slowFleet) { f.policy.History.Backoffs.Surplus = policy.LongestBackoff(f.now) },
		"connections can't be moved":    func(f *slowFleet) { f.policy.Relief.CanMoveSurplus = false },
		"onSlowAnswers isn't enabled":   func(f *slowFleet) { f.policy.Relief.IsEnabled = false },
	} {
		f := newFleetAfterStall()
		change(f)
		if moves := f.decideAfter(time.Second).Moves; len(moves) > 0 {
			t.Errorf("%s: got %+v", name, moves)
		}
	}
}

func TestAPodThatHasFailedRequestsGetsItsClientsBackOnceItServesOthers(t *testing.T) {
	f := newFleetAfterStall()
	f.pods[0].Verdict.Outlier.Delay, f.pods[0].Clients = time.Minute, answersIn(100*time.Millisecond)
	if moves := f.decideAfter(time.Second).Moves; len(moves) != 2 {
		t.Errorf("got %+v, want a move for each peer", moves)
	}
}

func TestANewLeaderGivesAPodItsClientsBack(t *testing.T) {
	f := newFleetAfterStall()
	f.policy.Relief.IsEnabled = false // as on a standby
	f.decideAfter(time.Second)
	f.policy.Relief.IsEnabled = true
	if moves := f.decideAfter(time.Minute).Moves; len(moves) != 2 {
		t.Errorf("got %+v, want a move for each peer", moves)
	}
}

func TestAnOverloadedPodGivesUpItsSurplusWithoutKnownWaits(t *testing.T) {
	overloaded := policy.Load{AtLeast: 1, AtMost: 1, IsSaturated: true}
	for name, c := range map[string]struct {
		change   func(*slowFleet)
		wantKeep int
	}{
		"its peers have room":           {func(*slowFleet) {}, 43},
		"it is too busy for its probes": {func(f *slowFleet) { f.pods[0].Verdict.State = verdict.Suspect }, 43},
		"callers have picked it":        {func(f *slowFleet) { f.pods[0].PinnedCallers.Exist = true }, 0},
		"it keeps up":                   {func(f *slowFleet) { f.pods[0].Verdict.Load.IsSaturated = false }, 0},
		"it has only its share":         {func(f *slowFleet) { f.pods[1].Sessions, f.pods[2].Sessions = 90, 90 }, 0},
		"its peers are busy too":        {func(f *slowFleet) { forPeers(hasLoad(0.8))(f, nil) }, 0},
	} {
		f := newSlowFleet(3)
		f.pods[0].Verdict, f.pods[0].Clients, f.pods[0].Sessions = verdict.Verdict{State: verdict.Alive, Load: overloaded}, policy.Experience{}, 100
		c.change(f)
		keep := 0
		for _, m := range f.decideAfter(time.Second).Moves {
			keep += m.ConnectionsToKeep
		}
		if keep != c.wantKeep {
			t.Errorf("%s: the pod keeps %d connections, want %d. Zero means no move", name, keep, c.wantKeep)
		}
	}
}

func TestAPeerJoinsARoundIfItCouldBecomeAsFullAsTheBusyPod(t *testing.T) {
	for name, c := range map[string]struct {
		connections []int // the first pod is slow
		want        []string
	}{
		"two peers are nearly as full": {[]int{11, 9, 9, 3}, []string{"web-0", "web-1", "web-2"}},
		"all peers are far emptier":    {[]int{60, 15, 15, 15}, []string{"web-0"}},
		"a peer is as full":            {[]int{16, 16, 0, 0}, []string{"web-0", "web-1"}},
		"its clients are only busier":  {[]int{10, 10, 10, 10}, []string{"web-0"}},
	} {
		f := newSlowFleet(len(c.connections))
		for i, n := range c.connections {
			f.pods[i].Sessions = n
		}
		f.pods[0].Verdict.Slowness.Load = 1.4
		var got []string
		for _, m := range f.decideAfter(time.Minute).Moves {
			got = append(got, m.Pod)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the pods %v give up a surplus, want %v", name, got, c.want)
		}
	}
}

// newFleetAfterScaleUp returns two full pods that have just become slow beside two empty ones.
func newFleetAfterScaleUp() *slowFleet {
	f := newSlowFleet(4)
	slowness := f.pods[0].Verdict.Slowness
	slowness.Load, slowness.AnswersMost, slowness.ArePeersIdle, slowness.StandsOutSince = 2, true, true, f.now
	for i, n := range []int{20, 12} {
		f.pods[i].Sessions, f.pods[i].Verdict.Slowness, f.pods[i].Verdict.Load.AtMost = n, slowness, 10
	}
	f.pods[2].Sessions, f.pods[3].Sessions = 0, 0
	return f
}

func TestARoundBeginsAsSoonAsAllNewPodsAreAvailable(t *testing.T) {
	f := newFleetAfterScaleUp()
	f.pods[3].Verdict.State = verdict.Unknown
	if moves := f.decideAfter(time.Second).Moves; len(moves) > 0 {
		t.Errorf("got %+v, although a new pod hasn't been judged", moves)
	}
	f.pods[3].Verdict.State, f.pods[3].Verdict.ReturnedAt = verdict.Alive, f.now
	if moves := f.decideAfter(time.Second).Moves; len(moves) > 0 {
		t.Errorf("got %+v, although an empty pod has just returned from a fault", moves)
	}
	f.pods[3].Verdict.ReturnedAt, f.pods[3].BeingReplaced = time.Time{}, true
	if moves := f.decideAfter(time.Second).Moves; len(moves) > 0 {
		t.Errorf("got %+v, although a new pod still starts", moves)
	}
	f.pods[3].BeingReplaced = false
	if moves := f.decideAfter(time.Second).Moves; len(moves) != 2 {
		t.Errorf("got %+v, want a move for each old pod", moves)
	}
}

func TestARoundAfterAScaleUpIncludesAPodThatIsAboutToCountAsSlow(t *testing.T) {
	f := newFleetAfterScaleUp()
	f.pods[0].Verdict.State, f.pods[0].Verdict.Slowness.IsSlow = verdict.Unknown, false
	if moves := f.decideAfter(time.Second).Moves; len(moves) != 2 {
		t.Errorf("got %+v, want a move for each old pod", moves)
	}
}

func TestAnEarlyRoundThatReachesNoNewPodIsRepeatedOnce(t *testing.T) {
	for reached, want := range map[int][]int{0: {2, 2, 0}, 1: {2, 0, 0}} {
		f := newFleetAfterScaleUp()
		got := []int{len(f.decideAfter(time.Second).Moves)}
		f.pods[2].Sessions, f.pods[3].Sessions = reached, reached
		for range 2 {
			got = append(got, len(f.decideAfter(minSlowTimeBesideBusyPeers).Moves))
		}
		if !slices.Equal(got, want) {
			t.Errorf("with %d clients on each new pod, the rounds have %v moves, want %v", reached, got, want)
		}
	}
}

func TestFullPodsKeepEquallyManySessionsAfterAScaleUp(t *testing.T) {
	f := newFleetAfterScaleUp()
	f.pods[0].HasMostlySessions, f.pods[1].HasMostlySessions = true, true
	moves := f.decideAfter(time.Minute).Moves
	if len(moves) != 2 || moves[0].ConnectionsToKeep != 9 || moves[1].ConnectionsToKeep != 9 {
		t.Errorf("got %+v, want that both old pods keep 9 sessions", moves)
	}
}

func TestAPeerThatHasJustBecomeSlowJoinsARoundOrIsLeftOut(t *testing.T) {
	for connections, wantMoves := range map[int]int{16: 2, 2: 1} {
		f := newSlowFleet(4)
		for i, n := range []int{16, connections, 0, 0} {
			f.pods[i].Sessions = n
		}
		f.pods[0].Verdict.Slowness.Load = 2
		f.pods[1].Verdict.Slowness = f.pods[0].Verdict.Slowness
		f.pods[1].Verdict.Slowness.StandsOutSince = f.now.Add(time.Minute)
		f.pods[2].Verdict.Load.AtMost = 3 // so that the second pod must wait
		moves := f.decideAfter(time.Minute).Moves
		if len(moves) != wantMoves || len(moves[0].Targets) != 2 {
			t.Errorf("the peer has %d connections: got %+v, want %d moves to the two empty pods", connections, moves, wantMoves)
		}
	}
}

func TestAPeerWithPinnedCallersJoinsNoRound(t *testing.T) {
	f := newSlowFleet(4)
	f.pods[0].Sessions, f.pods[1].Sessions, f.pods[2].Sessions, f.pods[3].Sessions = 11, 10, 10, 1
	f.pods[0].Verdict.Slowness.Load, f.pods[1].PinnedCallers.Exist = 1.4, true
	var got []string
	for _, m := range f.decideAfter(time.Minute).Moves {
		got = append(got, m.Pod)
	}
	if want := []string{"web-0", "web-2"}; !slices.Equal(got, want) {
		t.Errorf("the pods %v give up a surplus, want %v", got, want)
	}
}

func TestNoRoundBeginsWhileAReturnedPodHasServedNobody(t *testing.T) {
	for name, fault := range map[string]func(*slowFleet){
		"it has ignored its clients": func(f *slowFleet) { f.pods[3].Verdict.MayStillIgnoreClients = true },
		"it has been on trial":       func(f *slowFleet) { f.policy.History.Trials = map[string]Trial{"web-3": endedTrial(f.now)} },
	} {
		for _, hasServed := range []bool{false, true} {
			f := newSlowFleet(4)
			f.pods[0].Sessions, f.pods[0].Verdict.Slowness.Load, f.pods[0].Verdict.Slowness.AnswersMost = 14, 1.4, true
			if fault(f); !hasServed {
				f.pods[3].Clients = policy.Experience{}
			}
			if moves := f.decideAfter(time.Minute).Moves; (len(moves) > 0) != hasServed {
				t.Errorf("%s, and has served clients since (%t): got %+v", name, hasServed, moves)
			}
		}
	}
}

func TestASmallSurplusFitsWhereAWholePodWouldNot(t *testing.T) {
	for connections, fits := range map[int]bool{12: true, 40: false} {
		f := newSlowFleet(4)
		forPeers(hasLoad(0.7))(f, nil)
		f.pods[0].Sessions, f.pods[0].Verdict.Slowness.Load = connections, float64(connections)/10
		if d := f.decideAfter(time.Minute); (len(d.Moves) > 0) != fits || d.LacksRoom == fits {
			t.Errorf("with %d connections, got the moves %+v, and LacksRoom is %t", connections, d.Moves, d.LacksRoom)
		}
	}
}
