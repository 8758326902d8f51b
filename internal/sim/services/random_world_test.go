package services

import (
	"slices"
	"testing"
)

func TestSlowAndFaultlessWorldsDifferOnlyInTheirFault(t *testing.T) {
	for seed := range uint64(500) {
		slow, faultless := SlowWorld(seed), FaultlessWorld(seed)
		if f := slow.Fault; f.Kind != Slow || f.Length != Forever || f.Size < 2 || faultless.Fault.Kind != NoFault ||
			slow.Server != faultless.Server || !slices.Equal(slow.Clients, faultless.Clients) {
			t.Errorf("seed %d:\n%s\n%s", seed, slow, faultless)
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
