package plan_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// busyStep is one decision about pods that have only busy connections.
type busyStep struct {
	after      time.Duration
	busy       []int
	wantClosed int
	wantReason string
}

func TestFewConnectionsAreClosedInRounds(t *testing.T) {
	const second = time.Second
	firstRound := []busyStep{{0, []int{12, 0, 0, 0}, 0, plan.ReasonUneven}, {time.Minute, []int{12, 0, 0, 0}, 9, plan.ReasonRebalancing}}
	for name, steps := range map[string][]busyStep{
		"the next round follows at once, until the connections are nearly even": {
			{15 * second, []int{6, 1, 3, 2}, 3, plan.ReasonRebalancing},
			{15 * second, []int{4, 2, 4, 2}, 0, plan.ReasonBalanced},
			{second, []int{8, 2, 0, 2}, 0, plan.ReasonMovedRecently},
		},
		"a round waits until the clients are back": {
			{15 * second, []int{6, 0, 0, 2}, 0, plan.ReasonRebalancing},
			{5 * second, []int{6, 2, 2, 2}, 3, plan.ReasonRebalancing},
		},
		"but not for clients that are gone": {
			{45 * second, []int{6, 0, 0, 2}, 4, plan.ReasonRebalancing},
		},
		"clients that come back end the attempt": {
			{15 * second, []int{12, 0, 0, 0}, 0, plan.ReasonRebalanceIneffective},
			{19 * time.Minute, []int{12, 0, 0, 0}, 0, plan.ReasonRebalanceIneffective},
			{time.Minute, []int{12, 0, 0, 0}, 9, plan.ReasonRebalancing},
		},
		"a moment of balance doesn't end the backoff": {
			{15 * second, []int{3, 3, 3, 3}, 0, plan.ReasonBalanced},
			{time.Minute, []int{12, 0, 0, 0}, 0, plan.ReasonRebalanceIneffective},
			{10 * time.Minute, []int{12, 0, 0, 0}, 0, plan.ReasonRebalanceIneffective},
		},
		"ten minutes of balance end it": {
			{15 * second, []int{3, 3, 3, 3}, 0, plan.ReasonBalanced},
			{10 * time.Minute, []int{12, 0, 0, 0}, 0, plan.ReasonUneven},
			{time.Minute, []int{12, 0, 0, 0}, 9, plan.ReasonRebalancing},
		},
		"the delay begins again if the surplus goes to another server": {
			{15 * second, []int{3, 3, 3, 3}, 0, plan.ReasonBalanced},
			{time.Hour, []int{6, 2, 2, 2}, 0, plan.ReasonUneven},
			{40 * second, []int{2, 6, 2, 2}, 0, plan.ReasonUneven},
			{40 * second, []int{0, 5, 6, 1}, 0, plan.ReasonUneven},
			{20 * second, []int{0, 5, 6, 1}, 5, plan.ReasonRebalancing},
		},
		"an attempt has at most six rounds": {
			{15 * second, []int{6, 2, 2, 2}, 3, plan.ReasonRebalancing},
			{15 * second, []int{3, 5, 2, 2}, 2, plan.ReasonRebalancing},
			{15 * second, []int{5, 3, 2, 2}, 2, plan.ReasonRebalancing},
			{15 * second, []int{3, 5, 2, 2}, 2, plan.ReasonRebalancing},
			{15 * second, []int{5, 3, 2, 2}, 2, plan.ReasonRebalancing},
			{15 * second, []int{3, 5, 2, 2}, 0, plan.ReasonMovedRecently},
		},
	} {
		t.Run(name, func(t *testing.T) {
			now, p := epoch, automaticRebalance()
			for i, step := range append(firstRound[:2:2], steps...) {
				now = now.Add(step.after)
				pods := podsWithConnections(step.busy)
				for i, n := range step.busy {
					pods[i].BusyConnections = n
				}
				d := plan.DecideForPods(now, p, verdict.Brake{}, pods, nil)
				p.History = d.History
				closed := 0
				for _, m := range d.Moves {
					closed += m.ClientsToMove
				}
				if closed != step.wantClosed || d.Balance.Reason != step.wantReason {
					t.Fatalf("step %d: got %d to close and %+v, want %+v", i, closed, d.Balance, step)
				}
			}
		})
	}
}

func TestEvenConnectionsStayOpenWhileTheActiveUsersChange(t *testing.T) {
	for _, activePercent := range []int{5, 20, 50} {
		random, p, rounds := rand.New(rand.NewPCG(1, 0)), automaticRebalance(), 0
		for at := time.Duration(0); at < 24*time.Hour; at += 30 * time.Second {
			pods := podsWithConnections([]int{44, 40, 40, 36})
			for i := range pods {
				for range pods[i].Sessions {
					if random.IntN(100) < activePercent {
						pods[i].BusyConnections++
					}
				}
			}
			d := plan.DecideForPods(epoch.Add(at), p, verdict.Brake{}, pods, nil)
			if p.History = d.History; len(d.Moves) > 0 {
				rounds++
			}
		}
		if rounds > 0 {
			t.Errorf("with %d %% active users, got %d rounds of closing in a day, want none", activePercent, rounds)
		}
	}
}

func TestModeAdviseEndsTheRounds(t *testing.T) {
	p, pods := automaticRebalance(), podsWithConnections([]int{6, 0})
	pods[0].BusyConnections = 6
	p.ConnectionRebalance.Mode, p.History = plan.ModeAdvise, plan.DecisionHistory{LastRebalanceAt: epoch, Rounds: plan.RebalanceRounds{Count: 1}}
	if d := plan.DecideForPods(epoch.Add(time.Second), p, verdict.Brake{}, pods, nil); len(d.Moves) > 0 {
		t.Errorf("got moves %+v, want none", d.Moves)
	}
}

func TestBalancedMessageIsTrue(t *testing.T) {
	for _, c := range []struct {
		name      string
		all, busy []int
		want      string
	}{
		{"as even as can be", []int{2, 1, 1, 1}, []int{2, 1, 1, 1}, "No server has more than its share of connections."},
		{"nearly even", []int{4, 4, 2, 2}, []int{4, 4, 2, 2}, "much more than its share"},
		{"uneven but idle", []int{12, 0, 0, 0}, nil, "busy and long-lived"},
		{"uneven and busy", []int{12, 0, 0, 0}, []int{12}, "s0 has 12 busy connections, and the mean is 3.0."},
		{"a new server is empty", []int{4, 4, 4, 0}, []int{4, 4, 4}, "s0 has 4 busy connections"},
		{"idle connections hide the busy ones", []int{12, 12, 12, 12}, []int{12}, "s0 has 12 busy connections"},
		{"many connections differ by chance", []int{125, 90, 85}, []int{125, 90, 85}, "too small to close connections"},
	} {
		pods := podsWithConnections(c.all)
		for i, n := range c.busy {
			pods[i].BusyConnections = n
		}
		if got := plan.DecideForPods(epoch, automaticRebalance(), verdict.Brake{}, pods, nil).Balance.Message; !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func automaticRebalance() plan.Policy {
	return plan.Policy{ConnectionRebalance: plan.ConnectionRebalancePolicy{Mode: plan.ModeAutomatic, Rate: 50}}
}
