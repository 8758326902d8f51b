package verdict_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// hangPodsInTurn lets pods hang one after the other, after the given gaps. None recovers. While failover isn't
// stopped, the clients of hung pods move at once. It returns how many pods had lost their clients
// before each hang, and a quarter of an hour after the last one.
func hangPodsInTurn(pods int, gaps []time.Duration) (moved []int) {
	observers := []verdict.Observer{{Name: "n1", Zone: "z1"}, {Name: "n2", Zone: "z2"}}
	ev := make([]verdict.PodEvidence, pods)
	report := func(i int, result string, now time.Time) {
		ev[i].Observations = nil
		for _, o := range observers {
			ev[i].Observations = append(ev[i].Observations, verdict.Observation{Observer: o, Result: result, FirstSeenAt: now, ObserverHealthy: true, ObserverOnline: true})
		}
	}
	for i := range ev {
		ev[i] = verdict.PodEvidence{Name: fmt.Sprint("s", i), AssignedObservers: observers}
		report(i, "ok", epoch)
	}
	n, now, last := 0, epoch, verdict.Judgement{}
	judge := func() {
		for moves := true; moves; {
			last = judgeByKind(verdict.ControllerState{Now: now, WarmedUp: true}, verdict.PodPolicy{ObserversPerPod: 2}, ev, last.Verdicts, last.Brake)
			moves = false
			for s := range ev {
				if !ev[s].ClientsMoved && !last.Brake.FailoverStopped && last.Verdicts[ev[s].Name].FailureProven {
					ev[s].ClientsMoved, moves = true, true
					n++
				}
			}
		}
	}
	judge()
	for i, gap := range append(slices.Clone(gaps), 15*time.Minute) {
		for end := now.Add(gap); now.Before(end); judge() {
			now = timing.Earliest(end, last.RecheckAt)
		}
		moved = append(moved, n)
		if i < len(gaps) {
			report(i, "hung", now)
			judge()
		}
	}
	return moved
}

func TestFewClientsMoveIfPodsFailTogether(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pods := rapid.IntRange(1, 30).Draw(t, "servers")
		gaps := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) time.Duration {
			return time.Duration(rapid.IntRange(0, 59).Draw(t, "gap")) * time.Second
		}), 1, pods).Draw(t, "gaps")
		moved := hangPodsInTurn(pods, gaps)
		if n, limit := moved[len(gaps)-1], max(1, pods*15/100); n > limit {
			t.Errorf("while servers fail, the clients of %d servers have moved (%v), want at most %d", n, moved, limit)
		}
		if n := moved[len(gaps)]; n > pods/2 {
			t.Errorf("in the end, the clients of %d of %d servers have moved, want at most half", n, pods)
		}
	})
}

func TestUnrelatedFailuresDontWaitForEachOther(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pods := rapid.IntRange(2, 30).Draw(t, "servers")
		gaps := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) time.Duration {
			return time.Duration(rapid.IntRange(60, 7200).Draw(t, "gap")) * time.Second
		}), 1, pods).Draw(t, "gaps")
		for i, n := range hangPodsInTurn(pods, gaps) {
			if want := min(i, pods/2); n != want {
				t.Fatalf("after %d failures, the clients of %d servers have moved, want %d", i, n, want)
			}
		}
	})
}
