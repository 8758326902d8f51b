package core_test

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

var seeds = flag.Int("seeds", 0, "how many random histories the tests of skipped judgements try. 0: as in make test")

func TestSkippedJudgementsEqualFullOnes(t *testing.T) {
	for seed := range cmp.Or(*seeds, testsize.Choose(1, 3)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { compareWithFullJudgement(t, uint64(seed)) })
	}
}

func TestAPresenceIsSkippedAgainAfterAStall(t *testing.T) {
	w := newRestartCluster(t, restartSetup{pods: 3})
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(5 * time.Second)
	w.report(w.running[0], wire.ProbeOK)
	w.runFor(time.Minute)
	w.apply(core.DirectiveUpdate{Deleted: []string{"shop/app-0"}}) // the pod is back in service
	w.runFor(time.Minute)

	before := w.core.Decide(w.now, 0).JudgeResult
	v := before.PodVerdict("shop/app-0")
	if v.ShortStallEndedAt.IsZero() {
		t.Fatalf("the verdict doesn't remember a stall: %+v", v)
	}
	if after := w.core.Decide(w.now.Add(time.Second), 0).JudgeResult; reusedGroups(before, after) != 1 {
		t.Errorf("the Presence was judged again without new input. The verdict is %+v", v)
	}
}

// compareWithFullJudgement gives one random history to two cores, of which one skips nothing.
func compareWithFullJudgement(t *testing.T, seed uint64) {
	const steps, maxFaults = 1000, 3
	full := core.New(fleetConfig, fleetStart)
	f := &faultyFleet{size: fleetSize{nodes: 12, unwatchedPods: 12, apps: []int{1, 2, 3, 4, 6, 3}}, rand: rand.New(rand.NewPCG(seed, 0)), term: 1}
	f.fleet = newFleet(f.size, func(in core.Input) { full.Apply(fleetStart, in) })
	f.onInput = func(in core.Input) { full.Apply(f.now, in) }
	for i := range f.size.apps {
		f.putSomePresence(fleetApp(i))
	}
	var undos []func()
	var last *assess.Result
	reused := 0
	for step := range steps {
		f.now = f.now.Add(pick(f, 0, 20*time.Millisecond, 300*time.Millisecond, time.Second, time.Second, 4*time.Second))
		switch n := f.rand.IntN(200); {
		case n < 20 && len(undos) < maxFaults:
			undos = append(undos, f.startFault())
		case n < 50 && len(undos) > 0:
			undos[0]()
			undos = undos[1:]
		case n == 50:
			f.now = f.now.Add(pick(f, time.Minute, time.Hour, 8*24*time.Hour))
		}
		var storeUnavailableFor time.Duration
		if !f.storeLostAt.IsZero() {
			storeUnavailableFor = f.now.Sub(f.storeLostAt)
		}
		got := f.decideLike(t, full, step, storeUnavailableFor)
		reused, last = reused+reusedGroups(last, got.JudgeResult), got.JudgeResult
		f.execute(got)
	}
	if reused < steps {
		t.Errorf("only %d groups were reused, so the test proves little", reused)
	}
}

// decideLike returns a decision, and checks that a core that skips nothing makes the same.
func (f *fleet) decideLike(t *testing.T, full *core.Core, step int, storeUnavailableFor time.Duration) core.Decision {
	got, want := f.core.Decide(f.now, storeUnavailableFor), full.DecideFromScratch(f.now, storeUnavailableFor)
	wantSame := func(what string, got, want any) {
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("step %d, %s:\ngot  %+v\nwant %+v", step, what, got, want)
		}
	}
	wantSame("effects", encodeDecision(t, got), encodeDecision(t, want))
	wantSame("next decision", f.core.NextDecisionAt().UTC(), full.NextDecisionAt().UTC())
	compareResults(got.JudgeResult, want.JudgeResult, wantSame)
	return got
}

func TestSkippedJudgementsEqualFullOnesWhileAZoneFails(t *testing.T) {
	for seed := range uint64(cmp.Or(*seeds, testsize.Choose(2, 6))) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			full := core.New(fleetConfig, fleetStart)
			f := &faultyFleet{size: fleetSize{nodes: 24, unwatchedPods: 24, apps: []int{1, 2, 3, 4, 6, 3}}, rand: rand.New(rand.NewPCG(seed, 0)), term: 1}
			f.fleet = newFleet(f.size, func(in core.Input) { full.Apply(fleetStart, in) })
			f.onInput = func(in core.Input) { full.Apply(f.now, in) }
			z := newZoneScript(f.fleet, f.size, seed)
			for step := -3; step < 0; step++ {
				f.now = f.now.Add(time.Minute)
				f.execute(f.decideLike(t, full, step, 0))
			}
			undo := func() {}
			for step := range 120 {
				z.playUntil(z.played + pick(f, 20*time.Millisecond, 200*time.Millisecond, 700*time.Millisecond))
				switch n := f.rand.IntN(50); {
				case n < 4 && step > 10:
					undo = f.startFault()
				case n < 8:
					undo()
				case n == 8 && step > 30:
					f.now = f.now.Add(pick(f, time.Minute, time.Hour))
				}
				f.execute(f.decideLike(t, full, step, 0))
			}
		})
	}
}

func TestSkippedJudgementsEqualFullOnesUntilAZoneIsBack(t *testing.T) {
	for seed := range uint64(cmp.Or(*seeds, testsize.Choose(3, 9))) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			full := core.New(fleetConfig, fleetStart)
			// With 27 nodes, some severers stay silent.
			size := fleetSize{nodes: 24 + 3*int(seed%2), unwatchedPods: 24, apps: []int{1, 2, 3, 4, 6, 3, 12}, isLabelled: seed%4 < 2}
			f := &faultyFleet{size: size, rand: rand.New(rand.NewPCG(seed, 0)), term: 1}
			f.fleet = newFleet(f.size, func(in core.Input) { full.Apply(fleetStart, in) })
			f.onInput = func(in core.Input) { full.Apply(f.now, in) }
			z := newZoneScript(f.fleet, f.size, seed)
			f.changePresence(derivation.PresenceName(fleetApp(4)), func(p *v1alpha1.Presence) {
				p.Generation++
				p.Spec.Servers.Failover = v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAdvise}
			})
			for step := -3; step < 0; step++ {
				f.now = f.now.Add(time.Minute)
				f.execute(f.decideLike(t, full, step, 0))
			}
			var undo func()
			for step := 0; z.played < zoneEventLength; step++ {
				z.playUntil(z.played + pick(f, 20*time.Millisecond, 200*time.Millisecond, time.Second))
				switch n := f.rand.IntN(50); {
				case n < 2 && undo == nil && seed%3 > 0 && z.played > 20*time.Second:
					undo = f.startFault()
				case n < 5 && undo != nil:
					undo()
					undo = nil
				}
				f.execute(f.decideLike(t, full, step, 0))
			}
			if seed%3 == 0 && len(f.API.Failovers) == 0 {
				t.Error("no Failover was created, so the test proves little")
			}
		})
	}
}

func TestPresencesAreSkippedWhileAZoneIsDown(t *testing.T) {
	size := fleetSize{nodes: 24, unwatchedPods: 24, apps: []int{10, 10}}
	z := newZoneScript(newFleet(size, nil), size, 0)
	before := z.settle()
	for _, tt := range []struct {
		name  string
		after time.Duration
		isOut bool
	}{
		{"failover is stopped", 10 * time.Second, false},
		{"the Failovers run", 28 * time.Second, true},
		{"the Failovers have ended", 45 * time.Second, true},
	} {
		for z.played < tt.after {
			z.playUntil(z.played + time.Second/4)
			before = z.decide()
		}
		const lostPod = "shop/app0-2"
		if reused := reusedGroups(before, z.decide()); reused != len(size.apps) || !before.PodState(lostPod).IsFailed() || before.Directives[lostPod].Drain != tt.isOut {
			t.Errorf("%s: %d Presences were reused. A pod of the zone has the directive %+v, and the verdict %+v",
				tt.name, reused, before.Directives[lostPod], before.PodVerdict(lostPod))
		}
	}
}

func TestADeadPodIsJudgedWhileItsCallersMayWaitForIt(t *testing.T) {
	f := newFleet(fleetSize{nodes: 30, apps: []int{10}}, nil)
	dead := f.pods["app0-1"]
	f.reportKernel(dead, wire.Observation{Result: wire.ProbeOK, Connections: new(10), Callers: wire.Callers(f.pods["app0-2"].Status.PodIP)})
	f.settle()
	nodes := []string{dead.Spec.NodeName}
	f.endHeartbeats(nodes)
	f.reportNodes(nodes, wire.NodeDead)
	f.reportUnreachable(nodes)
	for _, wantQuiet := range []bool{false, true} {
		for range 10 {
			f.now = f.now.Add(time.Second)
			f.decide()
		}
		if got := f.decide().Group("shop", "app0").IsQuiet(); got != wantQuiet {
			t.Errorf("at %v, the Presence is quiet: %v, want %v", f.now, got, wantQuiet)
		}
	}
}

func compareResults(got, want *assess.Result, wantSame func(what string, got, want any)) {
	wantSame("nodes", got.NodeJudgement, want.NodeJudgement)
	wantSame("outages", []any{got.OutagesByNode, got.NodeFailoverBrake}, []any{want.OutagesByNode, want.NodeFailoverBrake})
	wantSame("Failovers", []any{len(got.Failovers), len(got.NodeFailovers)}, []any{len(want.Failovers), len(want.NodeFailovers)})
	wantSame("fallback observers", got.FallbackAssignments, want.FallbackAssignments)
	inventory := func(r *assess.Result) []any {
		inv := r.Inventory
		return []any{inv.Nodes, inv.ObserverCandidates, inv.SelectedPods, inv.PresenceByPod, inv.Workloads, inv.AgentProblemByNode, len(r.Groups)}
	}
	wantSame("inventory", inventory(got), inventory(want))
	for key := range want.Groups {
		group := func(r *assess.Result) []any {
			g := r.Groups[key]
			return []any{g.RejectCause, g.Pods, g.Members, g.Diversion, g.Judgement, g.Evidence, g.PlanDecision, g.PlanPodStates, g.ActiveFailovers,
				g.AnswerTimeBaseline, g.StuckPods, g.Hangs, g.Handovers, g.TroubledPods, g.ImpairedSeverers, g.Outlook(r.Controller.Now)}
		}
		wanted := group(want)
		for i, part := range group(got) {
			wantSame(key.Name, part, wanted[i])
		}
	}
	for name := range want.Inventory.PresenceByPod {
		resultsOfPod := func(r *assess.Result) []any {
			pod, _ := r.Pod(name)
			return []any{pod, r.Instance(name), r.PodVerdict(name)}
		}
		wantSame(name, resultsOfPod(got), resultsOfPod(want))
	}
}

func reusedGroups(before, after *assess.Result) (count int) {
	for key, group := range after.Groups {
		if before != nil && before.Groups[key] == group {
			count++
		}
	}
	return count
}

func encodeDecision(t *testing.T, d core.Decision) string {
	var b bytes.Buffer
	if err := core.NewRecorder(&b).WriteDecision(time.Time{}, 0, d); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

func TestChangeAffectsOnlyItsPart(t *testing.T) {
	makeUnready := func(p *corev1.Pod) { p.Status.Conditions[0].Status = corev1.ConditionFalse }
	failNodes := func(nodes ...string) func(*fleet) {
		return func(f *fleet) {
			f.endHeartbeats(nodes)
			f.reportNodes(nodes, wire.NodeDead)
		}
	}
	failNode, failZone := failNodes("node-7"), failNodes("node-2", "node-5", "node-8", "node-11")
	hang := func(f *fleet) { f.reportPod(f.pods["app1-0"], 3, wire.Observation{Result: wire.ProbeHung}) }
	for _, tt := range []struct {
		name                           string
		prepare, change                func(*fleet)
		decides, rebuilds, mayReassign bool
		judged                         []string // the applications that are judged again
	}{
		{name: "an unwatched pod changes", change: func(f *fleet) { f.changePod("other-0", makeUnready) }},
		{name: "an unwatched pod is created", change: func(f *fleet) { f.createPod("shop", "other", 99, "node-3") }},
		{name: "an unwatched pod is deleted", change: func(f *fleet) { f.apply(core.ObjectUpdate{Pod: f.pods["other-0"], Deleted: true}) }},
		{name: "an unwatched Service is created", change: func(f *fleet) { f.putService("shop", "other", false) }},
		{name: "a kubelet renews the status of its node", change: func(f *fleet) { f.changeNode("node-3", func(n *corev1.Node) { n.ResourceVersion = "99" }) }},
		{name: "an unwatched slice changes while a pod is out of service", prepare: hang, change: func(f *fleet) { f.syncSlice("shop", "other", nil) }, judged: []string{"app1"}},
		{name: "a watched slice changes while a pod is out of service", prepare: hang, change: func(f *fleet) { f.syncSlice("shop", "app1", nil) }, decides: true, judged: []string{"app1"}},
		{name: "an unwatched pod changes while another node is dead", prepare: failNode, change: func(f *fleet) { f.changePod("other-0", makeUnready) }},
		{name: "an unwatched pod of a dead node changes", prepare: failNode, change: func(f *fleet) { f.changePod("other-7", makeUnready) }, decides: true},
		{name: "an unwatched pod of a dead zone changes", prepare: failZone, change: func(f *fleet) { f.changePod("other-8", makeUnready) }, judged: []string{"app0", "app1"}},
		{name: "an unwatched pod takes an address of a dead node", prepare: failNode, decides: true, change: func(f *fleet) {
			f.changePod("other-0", func(p *corev1.Pod) { p.Status.PodIPs = f.pods["other-7"].Status.PodIPs })
		}},
		{name: "an observer reports on a pod", change: func(f *fleet) { f.reportPod(f.pods["app0-0"], 1, goodAnswer) }, decides: true, judged: []string{"app0"}},
		{name: "a watched pod changes", change: func(f *fleet) { f.changePod("app0-0", makeUnready) }, decides: true, rebuilds: true, mayReassign: true, judged: []string{"app0"}},
		{name: "a pod gets a watched label", decides: true, rebuilds: true, mayReassign: true, judged: []string{"app1"}, change: func(f *fleet) {
			f.changePod("other-0", func(p *corev1.Pod) { p.Labels["app"] = "app1" })
		}},
		{name: "a node gets a label", decides: true, rebuilds: true, mayReassign: true, change: func(f *fleet) { f.changeNode("node-3", func(n *corev1.Node) { n.Labels["a"] = "b" }) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFleet(fleetSize{nodes: 12, unwatchedPods: 12, apps: []int{3, 3}}, nil)
			before := f.settle()
			if tt.prepare != nil {
				tt.prepare(f)
				before = f.settle()
			}
			f.core.Decide(f.now, 0)
			due := f.core.NextDecisionAt()
			tt.change(f)
			if decides := f.core.NextDecisionAt().Before(due); decides != tt.decides {
				t.Errorf("the change causes a decision: %v, want %v", decides, tt.decides)
			}
			after := f.decide()
			if rebuilds := after.Inventory != before.Inventory; rebuilds != tt.rebuilds {
				t.Errorf("the inventory is new: %v, want %v", rebuilds, tt.rebuilds)
			}
			if differs := after.AssignmentGeneration != before.AssignmentGeneration; differs != tt.mayReassign {
				t.Errorf("the generation of assignments differs: %v, want %v", differs, tt.mayReassign)
			}
			judged := slices.DeleteFunc([]string{"app0", "app1"}, func(app string) bool { return before.Group("shop", app) == after.Group("shop", app) })
			if !slices.Equal(judged, tt.judged) {
				t.Errorf("judged %v again, want %v", judged, tt.judged)
			}
		})
	}
}

// BenchmarkLargeCluster measures the decision after one change, with 5,000 nodes, a Presence with 1,000 pods,
// 900 with 10 pods each, and 50,000 unwatched pods.
func BenchmarkLargeCluster(b *testing.B) {
	f := newFleet(fleetSize{nodes: 5000, unwatchedPods: 50_000, apps: append([]int{1000}, slices.Repeat([]int{10}, 900)...)}, nil)
	relabel := func(labels map[string]string) { labels["version"] = f.nextVersion() }
	for _, bb := range []struct {
		name   string
		change func()
	}{
		{"nothing", func() {}},
		{"unwatched pod", func() { f.changePod("other-0", func(p *corev1.Pod) { relabel(p.Labels) }) }},
		{"report", func() { f.reportPod(f.pods["app1-0"], 1, goodAnswer) }},
		{"pod of a small Presence", func() { f.changePod("app1-0", func(p *corev1.Pod) { relabel(p.Labels) }) }},
		{"pod of the large Presence", func() { f.changePod("app0-0", func(p *corev1.Pod) { relabel(p.Labels) }) }},
		{"session of an agent", func() { f.connect("node-4000", true) }},
		{"label of a node", func() { f.changeNode("node-9", func(n *corev1.Node) { relabel(n.Labels) }) }},
		{"new node", func() { f.putNode("node-new-"+f.nextVersion(), "zone-0") }},
		{"zone is down", sync.OnceFunc(func() { // it stays down, so this comes last
			var zone []string
			for i := 2; i < 5000; i += 3 {
				zone = append(zone, fmt.Sprint("node-", i))
			}
			f.endHeartbeats(zone)
			f.reportNodes(zone, wire.NodeDead)
		})},
	} {
		b.Run(bb.name, func(b *testing.B) {
			bb.change()
			f.settle()
			b.ReportAllocs()
			for b.Loop() {
				bb.change()
				f.decide()
			}
		})
	}
}
