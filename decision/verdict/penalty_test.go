package verdict_test

import (
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// TestPenaltiesUnderRandomFailures lets one pod fail and recover at random times. It compares the
// penalty with the decayed sum of all its failures.
func TestPenaltiesUnderRandomFailures(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := epoch
		observers := []verdict.Observer{{Name: "n1", Zone: "z1"}, {Name: "n2", Zone: "z2"}, {Name: "n3", Zone: "z3"}}
		e := verdict.PodEvidence{Name: "s", Incarnation: "uid.1", AssignedObservers: observers}
		var last verdict.Judgement
		seen, lastResult := now, ""
		judge := func(result string) verdict.Verdict {
			if result != lastResult {
				seen, lastResult = now, result
			}
			e.Observations = nil
			for _, o := range observers {
				e.Observations = append(e.Observations, verdict.Observation{Observer: o, Result: result, FirstSeenAt: seen, ObserverOnline: true, ObserverHealthy: true})
			}
			last = judgeByKind(verdict.ControllerState{Now: now, WarmedUp: true}, verdict.PodPolicy{}, []verdict.PodEvidence{e}, last.Verdicts, last.Brake)
			return last.Verdicts["s"]
		}
		judge("ok")
		sum, at := 0.0, now
		for range rapid.IntRange(1, 30).Draw(t, "failures") {
			now = now.Add(time.Duration(rapid.IntRange(1, 600).Draw(t, "well")) * time.Second)
			before := last.Verdicts["s"].FlapSuppressedUntil
			v := judge(rapid.SampledFrom([]string{"hung", "refused"}).Draw(t, "band"))
			sum = min(12000, sum*math.Pow(0.5, now.Sub(at).Minutes()/15)+1000)
			at = now
			left := v.FlapSuppressedUntil.Sub(now)
			switch suppressed := !v.FlapSuppressedUntil.IsZero(); {
			case math.Abs(v.FlapPenalty-sum) > 1e-6*sum || !v.PenaltyUpdatedAt.Equal(now):
				t.Fatalf("got a penalty of %v at %v, want %v at %v", v.FlapPenalty, v.PenaltyUpdatedAt, sum, now)
			case suppressed != (sum >= 6000 || before.After(now)):
				t.Fatalf("suppressed until %v with a penalty of %v, after it was suppressed until %v", v.FlapSuppressedUntil, sum, before)
			case suppressed && (left > time.Hour || math.Abs(sum*math.Pow(0.5, left.Minutes()/15)-750) > 1):
				t.Fatalf("suppressed for %v with a penalty of %v, want until the penalty is 750, at most an hour", left, sum)
			}
			judge("refused") // a second failed result continues the same failure
			now = now.Add(time.Second)
			judge("ok")
			now = now.Add(verdict.DefaultRecoveryPeriod)
			if v := judge("ok"); v.State != verdict.Alive || v.FlapPenalty != last.Verdicts["s"].FlapPenalty || v.PenaltyUpdatedAt != at {
				t.Fatalf("after recovery: got %+v, want Alive with the same penalty", v)
			}
			now = now.Add(time.Second)
		}
		now = now.Add(time.Hour)
		if v := judge("ok"); !v.FlapSuppressedUntil.IsZero() {
			t.Fatalf("still suppressed until %v an hour after the last failure", v.FlapSuppressedUntil)
		}
		e.Incarnation = "another.1"
		judge("ok")
		if v := judge("refused"); v.FlapPenalty != 1000 {
			t.Fatalf("a replaced pod has a penalty of %v after its first failure, want 1000", v.FlapPenalty)
		}
	})
}

func TestNewLeaderUsesStoredPenalties(t *testing.T) {
	checkpoint := verdict.PenaltyCheckpoint{Incarnation: "uid.1", Penalty: 6500, PenaltyUpdatedAt: epoch.Add(-10 * time.Minute), SuppressedUntil: epoch.Add(35 * time.Minute)}
	for _, c := range []struct {
		name, incarnation, band string
		stored                  verdict.PenaltyCheckpoint
		want                    float64
		suppressed              bool
	}{
		{"a healthy server keeps its penalty", "uid.2", "ok", checkpoint, 6500, true},
		{"a failed server keeps its penalty, and this failure isn't counted twice", "uid.1", "refused", checkpoint, 6500, true},
		{"a failed server without a record keeps its penalty", "", "refused", checkpoint, 6500, true},
		{"a replaced pod has no penalty", "another.1", "ok", checkpoint, 0, false},
		{"a server without a stored penalty has none", "uid.1", "ok", verdict.PenaltyCheckpoint{}, 0, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := verdict.PodEvidence{Name: "s", Incarnation: c.incarnation, StoredPenalty: c.stored, Lease: verdict.LeaseLive}
			for i, zone := range []string{"z1", "z2", "z3"} {
				o := verdict.Observer{Name: string(rune('a' + i)), Zone: zone}
				e.AssignedObservers = append(e.AssignedObservers, o)
				e.Observations = append(e.Observations, verdict.Observation{Observer: o, Result: c.band, ObserverOnline: true, ObserverHealthy: true})
			}
			var last verdict.Judgement
			judge := func(w verdict.ControllerState) verdict.Verdict {
				last = judgeByKind(w, verdict.PodPolicy{}, []verdict.PodEvidence{e}, last.Verdicts, last.Brake)
				return last.Verdicts["s"]
			}
			for _, w := range []verdict.ControllerState{{Now: epoch}, {Now: epoch.Add(time.Second)}, {Now: epoch.Add(3 * time.Second), WarmedUp: true}} {
				if v := judge(w); v.FlapPenalty != c.want || v.FlapSuppressedUntil.IsZero() == c.suppressed {
					t.Fatalf("at %v: got a penalty of %v, suppressed until %v", w.Now, v.FlapPenalty, v.FlapSuppressedUntil)
				}
			}
			// A controller that has warmed up ignores the checkpoint of another one.
			e.StoredPenalty = verdict.PenaltyCheckpoint{Incarnation: "uid.1", Penalty: 11000, PenaltyUpdatedAt: epoch.Add(4 * time.Second)}
			if v := judge(verdict.ControllerState{Now: epoch.Add(5 * time.Second), WarmedUp: true}); v.FlapPenalty != c.want {
				t.Errorf("the stored penalty changed that of a warm controller to %v, want %v", v.FlapPenalty, c.want)
			}
		})
	}
}

func TestALeaderThatDecidesLateUsesStoredPenalties(t *testing.T) {
	stored := verdict.PenaltyCheckpoint{Incarnation: "uid.1", Penalty: 5500, PenaltyUpdatedAt: epoch.Add(-time.Minute)}
	e := verdict.PodEvidence{Name: "s", Incarnation: "uid.1", Lease: verdict.LeaseLive}
	beforeSync := judgeByKind(verdict.ControllerState{Now: epoch, StartedAt: epoch}, verdict.PodPolicy{}, []verdict.PodEvidence{e}, nil, verdict.Brake{})
	e.StoredPenalty = stored
	late := verdict.ControllerState{Now: epoch.Add(5 * time.Second), StartedAt: epoch, WarmedUp: true}
	v := judgeByKind(late, verdict.PodPolicy{}, []verdict.PodEvidence{e}, beforeSync.Verdicts, beforeSync.Brake).Verdicts["s"]
	if v.FlapPenalty != stored.Penalty || !v.PenaltyUpdatedAt.Equal(stored.PenaltyUpdatedAt) {
		t.Errorf("got a penalty of %v from %v, want %+v", v.FlapPenalty, v.PenaltyUpdatedAt, stored)
	}
}

func TestPenaltyOfOneFailureIsSpentWithinAnHour(t *testing.T) {
	v := verdict.Verdict{FlapPenalty: 1000, PenaltyUpdatedAt: epoch}
	if v.PenaltyExpired(epoch.Add(45*time.Minute)) || !v.PenaltyExpired(epoch.Add(55*time.Minute)) || !(verdict.Verdict{}).PenaltyExpired(epoch) {
		t.Error("want the penalty of one failure to be spent after 55 minutes, and not after 45")
	}
}
