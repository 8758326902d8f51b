package services

import (
	"math"
	"slices"
	"testing"
)

func TestSlowAndFaultlessWorldsDifferOnlyInTheirFault(t *testing.T) {
	for seed := range uint64(500) {
		slow, faultless := SlowWorld(seed), FaultlessWorld(seed)
		if f := slow.Fault; f.Kind != Slow || f.Length != Forever || f.Size < 2 || faultless.Fault.Kind != NoFault ||
			slow.Application != faultless.Application || !slices.Equal(slow.Clients, faultless.Clients) {
			t.Errorf("seed %d:\n%s\n%s", seed, slow, faultless)
		}
	}
}

func TestRandomWorldsHaveTheSharesThatTheREADMENames(t *testing.T) {
	const worlds = 5000
	counts := map[string]int{}
	want := map[string]float64{"one pod": 35, "two pods": 24, "readiness": 81, "liveness": 75, "tenant": 17, "few connections": 13, "node": 5, "label": 100}
	for seed := range uint64(worlds) {
		w := RandomWorld(seed)
		for name, has := range map[string]bool{
			"one pod": w.Pods == 1, "two pods": w.Pods == 2, "readiness": w.Readiness.Period > 0, "liveness": w.Liveness.Period > 0,
			"tenant": w.HasLimitedTenant(), "few connections": w.HasFewConnections(), "node": w.Fault.HitsNode, "label": w.IsLabelled(),
		} {
			if has {
				counts[name]++
			}
		}
	}
	for name, percent := range want {
		if got := 100 * float64(counts[name]) / worlds; math.Abs(got-percent) > 2 {
			t.Errorf("%s: got %.1f %%, want about %.0f %%", name, got, percent)
		}
	}
}

func TestAHotWorldOverloadsOnePodOfAServiceWithRoom(t *testing.T) {
	for seed := range uint64(500) {
		w := HotWorld(seed)
		hot, others := float64(w.Clients[0].Count), float64(w.Clients[1].Count)
		if victimLoad := w.Load() * (hot*float64(w.Pods) + others) / (hot + others); victimLoad <= 1 || w.Load() > 0.7 {
			t.Errorf("seed %d: the first pod has a load of %.2f: %s", seed, victimLoad, w)
		}
	}
}
