package plan_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// TestPaceUnderRandomLoad adjusts the pace of moves while the pods change at random.
func TestPaceUnderRandomLoad(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := epoch
		fleet := drawFleet(t)
		p := plan.Policy{Mode: plan.ModeAutomatic, Rate: float64(rapid.IntRange(1, 1000).Draw(t, "rate"))}
		m := plan.ActiveFailover{Pod: "from", Reason: rapid.SampledFrom([]string{string(verdict.Overloaded), plan.ReasonDrain, plan.ReasonServerReturned, plan.ReasonRebalance}).Draw(t, "reason")}
		for i, s := range fleet {
			if i < 3 {
				m.Targets = append(m.Targets, plan.MoveTarget{Pod: s.Name, Weight: rapid.IntRange(0, 5).Draw(t, "weight")})
			}
		}
		most := map[string]float64{string(verdict.Overloaded): 4 * p.Rate, plan.ReasonDrain: 4 * p.Rate, plan.ReasonServerReturned: p.Rate / 5, plan.ReasonRebalance: min(50, p.Rate)}[m.Reason]
		last := plan.MovePace{Rate: min(p.Rate, most), Targets: m.Targets, AdjustedAt: now}
		changed := now
		for range rapid.IntRange(1, 10).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.IntRange(0, 1500).Draw(t, "later")) * time.Millisecond)
			m.PendingClients = rapid.IntRange(0, 1000).Draw(t, "pending")
			for i := range fleet {
				fleet[i].Verdict = drawVerdict(t, now)
				fleet[i].AnswerTime = time.Duration(rapid.IntRange(0, 300).Draw(t, "answer")) * time.Millisecond
				fleet[i].Sessions = rapid.IntRange(0, 2000).Draw(t, "sessions")
			}
			active := []plan.ActiveFailover{m}
			if drawRareBool(t, "another") {
				active = append(active, plan.ActiveFailover{Pod: "s11", Reason: string(verdict.Dead)})
			}
			brake := verdict.Brake{FailoverStopped: drawRareBool(t, "frozen"), Reason: "why"}
			m.Pace = last
			pace := plan.AdjustPace(now, p, brake, m, fleet, active)

			same := pace.Rate == last.Rate && slices.Equal(pace.Targets, last.Targets)
			switch {
			case !same && now.Sub(changed) < time.Second:
				t.Fatalf("changed again after %v: %+v, then %+v", now.Sub(changed), last, pace)
			case same:
			case pace.Rate > 0 && last.Rate > 0 && math.Abs(pace.Rate-last.Rate) <= last.Rate/10 && slices.Equal(pace.Targets, last.Targets):
				t.Fatalf("changed for little: %+v, then %+v", last, pace)
			case pace.Rate > max(1, most/float64(len(active))):
				t.Fatalf("got %v clients/s, want at most a share of %v/s for one of %d moves", pace.Rate, most, len(active))
			case (pace.Rate == 0) != (pace.HoldReason != ""), pace.Rate != 0 && pace.Rate < 1:
				t.Fatalf("stands still without a reason, or creeps: %+v", pace)
			}
			if !pace.NextAdjustAt.After(now) || pace.NextAdjustAt.Sub(now) > time.Second {
				t.Fatalf("the next step is at %v, want within a second after now, %v", pace.NextAdjustAt, now)
			}
			if now.Sub(last.AdjustedAt) >= time.Second && pace.HoldReason == "" {
				for _, target := range pace.Targets {
					s := plan.PodState{}
					if i := slices.IndexFunc(fleet, func(s plan.PodState) bool { return s.Name == target.Pod }); i >= 0 {
						s = fleet[i]
					}
					if target.Weight > 0 && (s.Verdict.State != verdict.Alive || s.ExemptFromFailover || s.CannotReceive || max(s.AnswerTime, s.QueueDelay) >= 250*time.Millisecond) {
						t.Fatalf("sends clients to %+v", s)
					}
				}
				if brake.FailoverStopped && m.Reason != plan.ReasonDrain {
					t.Fatal("clients are moved while failover is stopped")
				}
			}
			if !same {
				changed = now
			}
			last = pace
		}
	})
}

// TestPaceConverges moves clients to receivers that can handle a certain rate and answer later if it is
// exceeded. The move must take little longer than at this rate, and the receivers must be slow for less
// than half of the time.
func TestPaceConverges(t *testing.T) {
	for _, capacity := range []float64{60, 300, 900, 1500, 5000} {
		t.Run(fmt.Sprint("receivers that bear ", capacity, " clients a second"), func(t *testing.T) {
			now, pending, queue, slow, n := epoch, 40000.0, 0.0, 0, 0
			p := plan.Policy{Rate: 500}
			m := plan.ActiveFailover{Pod: "a", Reason: string(verdict.Overloaded), Targets: []plan.MoveTarget{{Pod: "b", Weight: 1}}}
			pace := plan.MovePace{Rate: 500, Targets: m.Targets, AdjustedAt: now}
			for ; pending > 0; n++ {
				if n > 10*3600 {
					t.Fatalf("%v clients are left after an hour, at the pace %+v", pending, pace)
				}
				now = now.Add(100 * time.Millisecond)
				moved := min(pending, pace.Rate/10)
				pending -= moved
				queue = max(0, queue+moved-capacity/10) // clients that wait at the receiver
				answer := 2*time.Millisecond + time.Duration(queue/capacity*float64(time.Second))
				if answer >= 250*time.Millisecond {
					slow++
				}
				m.PendingClients, m.Pace = int(pending), pace
				fleet := []plan.PodState{{Name: "b", Address: "b:1883", AnswerTime: answer, Verdict: verdict.Verdict{State: verdict.Alive}}}
				pace = plan.AdjustPace(now, p, verdict.Brake{}, m, fleet, []plan.ActiveFailover{m})
			}
			took, best := float64(n)/10, 40000/min(capacity, plan.MaxPaceFactor*500)
			t.Logf("the move took %.0f s, and the shortest possible time is %.0f s; receivers were slow for %.0f %% of it", took, best, 100*float64(slow)/float64(n))
			if took > 3*best || slow*2 > n {
				t.Errorf("the move took %.0f s, and the shortest possible time is %.0f s; receivers were slow for %.0f %% of it", took, best, 100*float64(slow)/float64(n))
			}
		})
	}
}

// The steps of a slow pace are smaller than one client per second. They must add up.
func TestASlowPaceGrows(t *testing.T) {
	now := time.Unix(1e9, 0)
	pods := []plan.PodState{{Name: "back", Address: "back", Capacity: 10000, AnswerTime: time.Millisecond, Verdict: verdict.Verdict{State: verdict.Alive}}}
	var active []plan.ActiveFailover
	for i := range 10 {
		name := fmt.Sprint("s", i)
		pods = append(pods, plan.PodState{Name: name, Address: name, Sessions: 2000, Capacity: 10000, AnswerTime: time.Millisecond, Verdict: verdict.Verdict{State: verdict.Alive}})
		active = append(active, plan.ActiveFailover{Name: name, Pod: name, Reason: plan.ReasonServerReturned, PendingClients: 900, Targets: []plan.MoveTarget{{Pod: "back", Address: "back", Weight: 900}}})
	}
	m := active[0]
	m.Pace = plan.MovePace{Rate: 2, DesiredRate: 2, Targets: m.Targets}
	for range 60 {
		now = now.Add(plan.PaceAdjustInterval)
		m.Pace = plan.AdjustPace(now, plan.Policy{Mode: plan.ModeAutomatic, Rate: 500}, verdict.Brake{}, m, pods, active)
	}
	if m.Pace.Rate != 10 {
		t.Errorf("after a minute, the pace is %v per second, want 10: a tenth of what all moves share", m.Pace.Rate)
	}
}

func TestNewLeaderStartsWithRateForReason(t *testing.T) {
	p := plan.Policy{Rate: 500}
	for reason, want := range map[string]float64{"Overloaded": 500, plan.ReasonDrain: 500, plan.ReasonServerReturned: 20, plan.ReasonRebalance: 50} {
		if got := p.InitialRate(reason); got != want {
			t.Errorf("%s: %v clients per second, want %v", reason, got, want)
		}
	}
}
