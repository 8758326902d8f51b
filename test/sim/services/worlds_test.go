package services

import (
	"fmt"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/testsize"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // a world keeps little, and makes much garbage
	m.Run()
}

func TestRollcallIsNoWorseThanRecorded(t *testing.T) {
	// With the present policy, 24 of the first 300 worlds are worse, and 32 better. Of the first 50, 2 are worse and 8
	// better. The limits leave some room, because any change of timing turns a few. Tighten them as the policy improves.
	testedWorlds := testsize.Choose[uint64](50, 300)
	maxWorse, minBetter := testsize.Choose(4, 27), testsize.Choose(6, 29)
	const parts = 4
	var mu sync.Mutex
	var worseSeeds []uint64
	verdicts := map[Verdict]int{}
	t.Run("worlds", func(t *testing.T) {
		for part := range uint64(parts) {
			t.Run(fmt.Sprint(part), func(t *testing.T) {
				t.Parallel()
				for seed := 1 + part; seed <= testedWorlds; seed += parts {
					w := RandomWorld(seed)
					r := compare(t, w)
					checkInvariants(t, w, r)
					mu.Lock()
					if verdicts[r.Verdict()]++; r.Verdict() == Worse {
						worseSeeds = append(worseSeeds, seed)
					}
					mu.Unlock()
				}
			})
		}
	})
	t.Logf("of %d worlds: %v", testedWorlds, verdicts)
	if verdicts[Worse] > maxWorse || verdicts[Better] < minBetter {
		t.Errorf("got %v, want at most %d worse and at least %d better. See one with `go run ./hack/sim -v -seed N`: %v", verdicts, maxWorse, minBetter, worseSeeds)
	}
}

func TestEachDeadlineHoldsWhenStallsRecur(t *testing.T) {
	for i, deadline := range []time.Duration{4 * time.Second, 12 * time.Second, defaultDeadline} {
		t.Run(deadline.String(), func(t *testing.T) {
			t.Parallel()
			harmed := 0
			const allWorlds = 30
			minWorlds := testsize.Choose[uint64](3, allWorlds)
			for seed := uint64(0); seed < minWorlds || harmed == 0 && seed < allWorlds; seed++ {
				w := RecurringWorld(100*uint64(i) + seed)
				if seed%2 == 0 {
					w = w.WithPlainPresence()
				}
				w.SeverAfter = deadline
				r := compare(t, w)
				checkInvariants(t, w, r)
				harmed += r.Harmed
			}
			if harmed == 0 {
				t.Error("no stall has outlasted the deadline, so the worlds have tested nothing")
			}
		})
	}
}

func TestAPodThatHangsInPartLeaves(t *testing.T) {
	t.Parallel()
	worlds, helped := 0, 0
	for seed := uint64(1); worlds < 12; seed++ {
		w := ImpatientWorld(seed)
		if w.Fault.Kind != BrokenRoute || w.Fault.Length != Forever || w.Load() > 0.3 || w.Pods == 1 {
			continue
		}
		r := compare(t, w)
		if worlds++; r.EarlyResets+r.LostBegun > 0 || r.With.Failed > r.Twin.Failed {
			t.Errorf("seed %d: %s\n%s", seed, w, r)
		}
		if 2*r.With.Failed < r.Twin.Failed {
			helped++
		}
	}
	if helped < worlds/2 {
		t.Errorf("Rollcall has halved the failed requests in only %d of %d worlds", helped, worlds)
	}
}

// checkInvariants checks what holds in every world.
func checkInvariants(t *testing.T, w World, r Result) {
	t.Helper()
	hasTimeouts, canLoseEndpoints := w.Clients[0].Timeout > 0, w.Readiness.Period > 0
	twinMayFail := hasTimeouts || canLoseEndpoints || w.Fault.Length == Forever || w.Fault.Kind == Refusals || r.Twin.Restarts > 0
	isCalm := w.Fault.Kind == NoFault && w.Load() < 0.3
	for what, isTrue := range map[string]bool{
		"clients send nothing": r.Twin.Requests == 0 || r.With.Requests == 0,
		"a stall that is shorter than the deadline causes a reset":    r.EarlyResets > 0,
		"a request that the server has read is reset within a minute": r.LostBegun > 0,
		"a stream breaks in the twin without a restart":               r.Twin.BrokenStreams > 0 && r.Twin.Restarts == 0,
		"a pod restarts without a liveness probe that can fail":       r.With.Restarts+r.Twin.Restarts > 0 && (w.Liveness.Period == 0 || isCalm),
		"a request fails in the twin without a cause":                 r.Twin.Failed > 0 && !twinMayFail,
		"a client of the twin still waits without a cause":            r.Twin.StillWaiting > 0 && w.Fault.Length != Forever && w.Load() < 0.3,
		"connections are closed without a Failover":                   r.Failovers == 0 && (r.LostBegun+r.ClosedServed > 0 || r.With.BrokenStreams > 0 && r.With.Restarts == 0),
		"a hang is measured although the fault ends":                  r.With.HangEndedAfter+r.Twin.HangEndedAfter > 0 && w.Fault.Length != Forever,
		"a calm world without a Failover isn't like its twin":         r.Failovers == 0 && isCalm && r.Verdict() != Equal,
	} {
		if isTrue {
			t.Errorf("seed %d: %s: %s\n%s", w.Seed, what, w, r)
		}
	}
}

func TestSameSeedGivesSameTimeline(t *testing.T) {
	t.Parallel()
	timelineOf := func(seed uint64) string {
		var b strings.Builder
		r, err := Compare(t.Context(), RandomWorld(seed), &b)
		return fmt.Sprint(&b, r, r.With.Waited, err)
	}
	last, closes := "", false
	for seed := range uint64(12) {
		first := timelineOf(seed)
		if first != timelineOf(seed) || first == last {
			t.Errorf("seed %d gives two timelines, or that of another seed", seed)
		}
		last, closes = first, closes || strings.Contains(first, string(wasReset))
	}
	if !closes {
		t.Error("the severer has closed nothing, so its random choices weren't tested")
	}
}

func TestTwinGetsTheSameRequests(t *testing.T) {
	t.Parallel()
	for seed := range testsize.Choose[uint64](3, 10) {
		w := RandomWorld(seed)
		with, twin := withRollcall(t, w), newSimulation(w, nil)
		with.run()
		twin.run()
		for i, c := range with.clients {
			if c.Kind == Stream {
				continue
			}
			inTwin := map[int]*request{}
			for _, r := range twin.clients[i].sent {
				inTwin[r.number] = r
			}
			for _, r := range c.sent {
				if o := inTwin[r.number]; c.dueCount != twin.clients[i].dueCount || o != nil && (o.compute != r.compute || o.wait != r.wait || o.route != r.route || o.limitStatus != r.limitStatus) {
					t.Fatalf("seed %d: request %d of client %d differs in the twin", seed, r.number, i)
				}
			}
		}
	}
}

func TestAdviceChangesNothingForClients(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"long-request", "burst", "draining", "stopped"} {
		w := scene(t, name, 1)
		w.Presence = "{probe: {http: {path: /}}, failover: {mode: Advise}}"
		if r := compare(t, w); r.Failovers == 0 || r.Verdict() != Equal || r.With.Errors() > 0 || r.With.StillWaiting != r.Twin.StillWaiting {
			t.Errorf("%s:\n%s", name, r)
		}
	}
}

func BenchmarkRandomWorld(b *testing.B) {
	for seed := uint64(1); b.Loop(); seed++ {
		if _, err := Compare(b.Context(), RandomWorld(seed), nil); err != nil {
			b.Fatal(err)
		}
	}
}
