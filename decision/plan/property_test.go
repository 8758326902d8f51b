package plan_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

func drawRareBool(t *rapid.T, label string) bool { return rapid.IntRange(0, 9).Draw(t, label) == 0 }

func drawFleet(t *rapid.T) []plan.PodState {
	var l []plan.PodState
	for i := range rapid.IntRange(0, 12).Draw(t, "servers") {
		s := plan.PodState{
			Name: fmt.Sprint("s", i), Address: "10.0.0.1:1883", Sessions: rapid.IntRange(0, 2000).Draw(t, "sessions"),
			Capacity:           rapid.SampledFrom([]int{0, 0, 1500, 3000, 10000}).Draw(t, "capacity"),
			ExemptFromFailover: drawRareBool(t, "exempt"), Drained: drawRareBool(t, "drained"), FailbackPending: drawRareBool(t, "returned"),
			IsNewestRevision: rapid.Bool().Draw(t, "newest"), RefusingNewClients: drawRareBool(t, "shedding"),
			AnswerTime: rapid.SampledFrom([]time.Duration{0, time.Millisecond, 200 * time.Millisecond}).Draw(t, "answer"),
			QueueDelay: rapid.SampledFrom([]time.Duration{0, 0, 0, time.Second}).Draw(t, "queue"),
		}
		s.CannotReceive = drawRareBool(t, "cannotReceive")
		l = append(l, s)
	}
	return l
}

func drawVerdict(t *rapid.T, now time.Time) verdict.Verdict {
	v := verdict.Verdict{Since: now.Add(-time.Minute), State: rapid.SampledFrom([]verdict.State{
		verdict.Alive, verdict.Alive, verdict.Alive, verdict.Alive, verdict.Suspect, verdict.Unknown, verdict.Overloaded, verdict.Dead,
	}).Draw(t, "state")}
	if drawRareBool(t, "suppressed") {
		v.FlapSuppressedUntil = now.Add(time.Hour)
	}
	if v.State.IsFailed() {
		v.DetectedAt, v.FailureProven = now.Add(-time.Duration(rapid.IntRange(0, 5).Draw(t, "detected"))*time.Second), !drawRareBool(t, "unproven")
	}
	return v
}

// TestDecisionsUnderRandomLoad changes verdicts and loads at random, and carries out each decision. All
// decisions must respect the limits.
func TestDecisionsUnderRandomLoad(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		now := epoch
		fleet := drawFleet(t)
		most := rapid.IntRange(0, 4).Draw(t, "maxServers")
		p := plan.Policy{
			Mode:            rapid.SampledFrom([]plan.FailoverMode{plan.ModeAutomatic, plan.ModeAutomatic, plan.ModeAdvise, plan.ModeOff}).Draw(t, "mode"),
			Rate:            float64(rapid.IntRange(1, 1000).Draw(t, "rate")),
			MaxOutOfService: func(int) int { return most },
		}
		missed := map[string]bool{} // pods that were out of service, and haven't received clients since
		for range rapid.IntRange(1, 8).Draw(t, "steps") {
			now = now.Add(rapid.SampledFrom([]time.Duration{time.Second, time.Minute, 9 * time.Minute}).Draw(t, "later"))
			if unchanged := rapid.Bool().Draw(t, "peace"); !unchanged {
				for i := range fleet {
					fleet[i].Verdict = drawVerdict(t, now)
				}
			}
			brake := verdict.Brake{FailoverStopped: drawRareBool(t, "frozen"), Reason: "why"}
			before := slices.Clone(fleet)
			d := plan.DecideForHeartbeatServers(now, p, brake, fleet, nil)

			if dd := cmp.Diff(before, fleet); dd != "" {
				t.Fatalf("the plan changed its input:\n%s", dd)
			}
			slices.Reverse(fleet)
			if dd := cmp.Diff(d, plan.DecideForHeartbeatServers(now, p, brake, fleet, nil)); dd != "" {
				t.Fatalf("the order of the servers matters:\n%s", dd)
			}
			slices.Reverse(fleet)
			if brake.FailoverStopped && (len(d.Moves) > 0 || len(d.PodsToReadmit) > 0 && p.Mode == plan.ModeAutomatic) {
				t.Fatalf("failover is stopped, but the plan is %+v", d)
			}
			checkDecision(t, p, fleet, missed, d)
			checkShedsAndReadmits(t, now, p, fleet, brake, d)
			p.History = d.History
			for _, s := range fleet {
				if s.ExemptFromFailover || s.OutOfService || s.Verdict.State.IsFailed() || s.CannotReceive {
					missed[s.Name] = true
				}
			}
			applyDecision(fleet, d)
			out := 0
			for _, s := range fleet {
				if s.OutOfService {
					out++
				}
			}
			if out > max(1, most) {
				t.Fatalf("%d servers are out of service, want at most %d", out, max(1, most))
			}
		}
	})
}

// TestLoadOnlyKeepsOverloadedPodsOfServices compares each decision with the one for idle pods.
func TestLoadOnlyKeepsOverloadedPodsOfServices(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		arePods := !drawRareBool(t, "heartbeats")
		decide := plannerFor(arePods)
		p := plan.Policy{
			Mode: plan.ModeAutomatic, MaxLoadPercent: rapid.IntRange(10, 200).Draw(t, "maxLoad"),
			MaxOutOfService: func(n int) int { return n },
		}
		idle := drawFleet(t)
		for i := range idle {
			idle[i].Verdict, idle[i].Capacity = drawVerdict(t, epoch), 0
			idle[i].Verdict.Since = epoch
			idle[i].RefusingNewClients = false // a pod that already refuses new clients would keep refusing while its clients stay
		}
		fleet, working, total := slices.Clone(idle), 0.0, 0.0
		for i := range fleet {
			s := &fleet[i]
			load := rapid.IntRange(0, 100).Draw(t, "load")
			if s.Verdict.Load.AtLeast = float64(load) / 100; !s.Verdict.State.IsFailed() && !s.CannotReceive {
				working, total = working+1, total+float64(load)
			}
		}
		d, without := decide(epoch, p, verdict.Brake{}, fleet, nil), decide(epoch, p, verdict.Brake{}, idle, nil)
		if dd := cmp.Diff(without, d); dd != "" && !arePods {
			t.Fatalf("the load of heartbeat servers matters:\n%s", dd)
		}
		if dd := cmp.Diff(without.ShedOrders, d.ShedOrders); dd != "" {
			t.Fatalf("a server refuses new clients because of the load:\n%s", dd)
		}
		for _, m := range without.Moves {
			moves := slices.ContainsFunc(d.Moves, func(o plan.ClientMove) bool { return o.Pod == m.Pod })
			if !moves && (m.Reason != string(verdict.Overloaded) || !d.BlockedByCapacity) {
				t.Fatalf("%s is %s and stays in service: %+v", m.Pod, m.Reason, d)
			}
			after := total / working * (working + float64(len(d.Moves))) / working
			if moves && arePods && m.Reason == string(verdict.Overloaded) && after > float64(p.MaxLoadPercent+1) {
				t.Fatalf("the load rises to %v %%, want at most %d %%: %+v", after, p.MaxLoadPercent, d)
			}
		}
	})
}

func findPod(fleet []plan.PodState, name string) *plan.PodState {
	i := slices.IndexFunc(fleet, func(s plan.PodState) bool { return s.Name == name })
	return &fleet[i]
}

// clientsPerTarget returns how many clients each target of a move gets, at most.
func clientsPerTarget(m plan.ClientMove) map[string]int {
	n, weights := m.ClientsToMove, 0
	if n == 0 {
		n = m.TotalClients
	}
	for _, t := range m.Targets {
		weights += t.Weight
	}
	parts := map[string]int{}
	for _, t := range m.Targets {
		parts[t.Pod] = int(math.Ceil(float64(n) * float64(t.Weight) / float64(weights)))
	}
	return parts
}

func checkDecision(t *rapid.T, p plan.Policy, fleet []plan.PodState, missed map[string]bool, d plan.Decision) {
	coming, rates, moved := map[string]int{}, 0.0, 0
	for _, m := range d.Moves {
		s := findPod(fleet, m.Pod)
		switch {
		case p.Mode == plan.ModeOff, m.AdviseOnly != (p.Mode == plan.ModeAdvise):
			t.Fatalf("a move in mode %s: %+v", p.Mode, m)
		case s.ExemptFromFailover || s.OutOfService:
			t.Fatalf("got a move from a server that is exempt or out of service: %+v", s)
		case m.ClientsToMove == 0 && (!s.Verdict.State.IsFailed() || !s.Verdict.FailureProven || m.TotalClients != s.Sessions):
			t.Fatalf("a move without a proof: %+v of %+v", m, s)
		case len(m.Targets) == 0 || len(m.Targets) > plan.MaxTargetsPerMove:
			t.Fatalf("%d targets", len(m.Targets))
		case m.Rate < 1 || m.FirstWaveSize > max(1, m.TotalClients*plan.FirstWavePercent/100) || m.FirstWaveSize < min(1, m.TotalClients):
			t.Fatalf("pace: %+v", m)
		}
		rates += m.Rate
		moved += m.TotalClients
		for name, n := range clientsPerTarget(m) {
			coming[name] += n
			r := findPod(fleet, name)
			if r.Verdict.State != verdict.Alive || r.ExemptFromFailover || r.OutOfService || r.CannotReceive || r.QueueDelay > 0 || r.Name == m.Pod {
				t.Fatalf("%s is a target, but can't receive clients: %+v", name, r)
			}
		}
		if m.ClientsToMove > 0 {
			checkEveningMove(t, fleet, missed, m)
		}
	}
	if rates > max(p.Rate, float64(len(d.Moves))) {
		t.Fatalf("got %v clients/s in all, want at most the policy's %v", rates, p.Rate)
	}
	if len(d.Moves) == 0 || d.Moves[0].ClientsToMove > 0 {
		return
	}
	receivers, held, flapping := 0, 0, false
	for _, m := range d.Moves {
		for name := range clientsPerTarget(m) {
			flapping = flapping || !findPod(fleet, name).Verdict.FlapSuppressedUntil.IsZero()
		}
	}
	for _, s := range fleet {
		if s.Verdict.State == verdict.Alive && !s.ExemptFromFailover && !s.OutOfService && !s.CannotReceive && s.QueueDelay == 0 && s.Verdict.FlapSuppressedUntil.IsZero() != flapping {
			receivers++
			held += s.Sessions
		}
	}
	mean := float64(held+moved) / float64(receivers)
	for name, n := range coming {
		if n == 0 {
			continue // a target that gets none of the moved clients is only for new clients
		}
		s := findPod(fleet, name)
		// Because of rounding, each move can add one more client.
		if load := s.Sessions + n - len(d.Moves); float64(load) > max(plan.MaxLoadRatio*mean, math.Ceil(mean)) {
			t.Fatalf("%s would have %d sessions, but the mean is %v", name, load, mean)
		}
		if s.Capacity > 0 && s.Sessions+n-len(d.Moves) > s.Capacity {
			t.Fatalf("%s would have %d sessions, above its capacity of %d", name, s.Sessions+n, s.Capacity)
		}
	}
}

// checkEveningMove checks a move that evens the load: no pod gets below the mean by giving clients, or above
// it by receiving them. With the reason Returned, clients only move to pods that were out of service.
func checkEveningMove(t *rapid.T, fleet []plan.PodState, missed map[string]bool, m plan.ClientMove) {
	total, n := 0, 0
	for _, s := range fleet {
		if s.Verdict.State == verdict.Alive && !s.ExemptFromFailover && !s.OutOfService && !s.CannotReceive {
			total += s.Sessions
			n++
		}
	}
	mean := float64(total) / float64(n)
	if s := findPod(fleet, m.Pod); float64(s.Sessions-m.ClientsToMove) < mean || m.ClientsToMove < 1 {
		t.Fatalf("%s gives away %d of %d sessions, but the mean is %v", m.Pod, m.ClientsToMove, s.Sessions, mean)
	}
	for name, part := range clientsPerTarget(m) {
		if s := findPod(fleet, name); m.Reason == plan.ReasonServerReturned && !s.FailbackPending && !missed[name] || float64(s.Sessions+part-1) > mean {
			t.Fatalf("%s gets %d clients more than its %d, but the mean is %v", name, part, s.Sessions, mean)
		}
	}
}

// checkShedsAndReadmits checks the other parts of a decision.
func checkShedsAndReadmits(t *rapid.T, now time.Time, p plan.Policy, fleet []plan.PodState, brake verdict.Brake, d plan.Decision) {
	rate, stuck, serving := 0.0, false, false
	for _, m := range d.Moves {
		if m.Reason == plan.ReasonRebalance {
			rate += m.Rate
			since := now.Sub(p.History.LastRebalanceAt)
			if p.Mode != plan.ModeAutomatic || brake.FailoverStopped || p.History.LoadUnevenSince.IsZero() || now.Sub(p.History.LoadUnevenSince) < time.Minute || since < 10*time.Minute {
				t.Fatalf("the load is evened %v after the last time, uneven since %v: %+v", since, p.History.LoadUnevenSince, m)
			}
		}
	}
	if rate > 50 {
		t.Fatalf("the load is evened at %v/s", rate)
	}
	for _, s := range fleet {
		moves := slices.ContainsFunc(d.Moves, func(m plan.ClientMove) bool { return m.Pod == s.Name })
		sheds := slices.ContainsFunc(d.ShedOrders, func(shed plan.ShedOrder) bool { return shed.Server == s.Name })
		stuck = stuck || s.Verdict.State.IsFailed() && s.Verdict.FailureProven && !s.ExemptFromFailover && !s.OutOfService && !moves
		serving = serving || s.Verdict.State == verdict.Alive && !s.ExemptFromFailover && !s.OutOfService || slices.Contains(d.PodsToReadmit, s.Name) && s.Verdict.FlapSuppressedUntil.IsZero()
		if sheds && (p.Mode != plan.ModeAutomatic || s.Verdict.State != verdict.Overloaded || s.ExemptFromFailover || s.OutOfService || moves || brake.FailoverStopped && !s.RefusingNewClients) {
			t.Fatalf("%+v refuses new clients", s)
		}
	}
	for _, name := range d.PodsToReadmit {
		if s := findPod(fleet, name); p.Mode == plan.ModeAutomatic && !s.Verdict.FlapSuppressedUntil.IsZero() && !stuck && serving {
			t.Fatalf("%s is suppressed, but put back in service without need", name)
		}
	}
	if p.Mode == plan.ModeAutomatic && !brake.FailoverStopped && !serving && len(d.PodsToReadmit) == 0 {
		for _, s := range fleet {
			if s.OutOfService && s.Verdict.State == verdict.Alive && !s.ExemptFromFailover && !s.Drained {
				t.Fatalf("no server is in service, but %s isn't put back", s.Name)
			}
		}
	}
}

// applyDecision carries out a decision at once.
func applyDecision(fleet []plan.PodState, d plan.Decision) {
	for _, name := range d.PodsToReadmit {
		s := findPod(fleet, name)
		s.OutOfService, s.FailbackPending = false, true
	}
	for _, m := range d.Moves {
		if m.AdviseOnly {
			findPod(fleet, m.Pod).HasAdvisoryFailover = true
			continue
		}
		left := 0
		for name, n := range clientsPerTarget(m) {
			findPod(fleet, name).Sessions += n
			left += n
		}
		s := findPod(fleet, m.Pod)
		s.Sessions = max(0, s.Sessions-left)
		s.OutOfService = m.ClientsToMove == 0
	}
}

// BenchmarkFailovers plans for 1,000 pods, ten of which have failed.
func BenchmarkFailovers(b *testing.B) {
	var fleet []plan.PodState
	for i := range 1000 {
		s := plan.PodState{Name: fmt.Sprint("im/server-", i), Address: "10.0.0.1:1883", Sessions: 1900 + i%200, Capacity: 10000, Verdict: verdict.Verdict{State: verdict.Alive}}
		if i%100 == 0 {
			s.Verdict = verdict.Verdict{State: verdict.Overloaded, FailureProven: true}
		}
		fleet = append(fleet, s)
	}
	p := plan.Policy{Mode: plan.ModeAutomatic, MaxOutOfService: func(n int) int { return n / 10 }}
	b.ReportAllocs()
	for b.Loop() {
		if d := plan.DecideForHeartbeatServers(epoch, p, verdict.Brake{}, fleet, nil); len(d.Moves) != 10 {
			b.Fatalf("%d moves: %s", len(d.Moves), d.BlockedMessage)
		}
	}
}
