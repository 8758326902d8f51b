package plan

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// newFleetAfterStall returns three busy pods. The first has just returned, and the others have its ten clients.
func newFleetAfterStall() *slowFleet {
	f := newSlowFleet(3)
	f.pods[0].Verdict, f.pods[0].Clients = verdict.Verdict{State: verdict.Alive, ShortStallEndedAt: f.now}, policy.Experience{}
	f.pods[0].Sessions, f.pods[1].Sessions, f.pods[2].Sessions = 0, 15, 15
	return f
}

func TestBusyPeersGiveARecoveredPodItsClientsBackOnce(t *testing.T) {
	f := newFleetAfterStall()
	moves := f.decideAfter(time.Second).Moves
	if len(moves) != 2 {
		t.Fatalf("got %+v, want a move for each peer", moves)
	}
	for _, m := range moves {
		if m.Reason != ReasonSurplus || m.ConnectionsToKeep != 10 || len(m.Targets) != 1 || m.Targets[0].Pod != "web-0" {
			t.Errorf("got %+v, want that the pod keeps its share, and that web-0 gets the rest", m)
		}
	}
	if moves := f.decideAfter(time.Second).Moves; len(moves) > 0 {
		t.Errorf("got a second round: %+v", moves)
	}
}

func TestARecoveredPodGetsNoClientsBack(t *testing.T) {
	for name, change := range map[string]func(*slowFleet){
		"the peers have room":         func(f *slowFleet) { f.setPeersWait(30 * time.Millisecond) },
		"it has enough clients":       func(f *slowFleet) { f.pods[0].Sessions = 8 },
		"it has recovered long ago":   func(f *slowFleet) { f.now = f.now.Add(roundMemory) },
		"it has failed requests":      func(f *slowFleet) { f.pods[0].Verdict.Outlier.Delay = time.Minute },
		"it still looks slow":         func(f *slowFleet) { f.pods[0].Verdict.Slowness.StandsOutSince = f.now },
		"it has a queue":              func(f *slowFleet) { f.pods[0].HasQueue = true },
		"it is one of many pods":      func(f *slowFleet) { f.pods = append(f.pods, newSlowFleet(20).pods[3:]...) },
		"it is unready":               func(f *slowFleet) { f.pods[0].IsUnready = true },
		"a peer looks broken":         func(f *slowFleet) { f.pods[1].Verdict.LooksBrokenSinceMillis = 1 },
		"the last round was undone":   func(f *slowFleet) { f.policy.History.Backoffs.Surplus = policy.LongestBackoff(f.now) },
		"connections can't be moved":  func(f *slowFleet) { f.policy.Relief.CanMoveSurplus = false },
		"onSlowAnswers isn't enabled": func(f *slowFleet) { f.policy.Relief.IsEnabled = false },
	} {
		f := newFleetAfterStall()
		change(f)
		if moves := f.decideAfter(time.Second).Moves; len(moves) > 0 {
			t.Errorf("%s: got %+v", name, moves)
		}
	}
}
