package judge

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestLoadIsTheHigherOfKernelAndObservers(t *testing.T) {
	observers := func(loads ...int) (all []verdict.Observation) {
		for _, l := range loads {
			all = append(all, verdict.Observation{Result: string(wire.ProbeOK), ObserverOnline: true, ObserverHealthy: true, LoadPercent: l})
		}
		return all
	}
	kernel := func(load int) verdict.KernelObservation {
		return verdict.KernelObservation{ObserverOnline: true, ObserverHealthy: true, CPULoadPercent: load}
	}
	for _, tt := range []struct {
		name      string
		observers []verdict.Observation
		kernel    verdict.KernelObservation
		want      int
	}{
		{name: "nothing is known"},
		{name: "the median of three observers counts", observers: observers(90, 50, 60), want: 60},
		{name: "the mean of two observers counts", observers: observers(50, 70), want: 60},
		{name: "the only observer counts", observers: observers(60), want: 60},
		{name: "one of three observers isn't enough", observers: observers(0, 90, 0)},
		{name: "one of two observers isn't enough", observers: observers(0, 90)},
		{name: "the kernel reports more", observers: observers(40), kernel: kernel(70), want: 70},
		{name: "the observers report more", observers: observers(70), kernel: kernel(40), want: 70},
		{name: "the severer is offline", kernel: verdict.KernelObservation{ObserverHealthy: true, CPULoadPercent: 70}},
		{name: "the severer was held up", kernel: verdict.KernelObservation{ObserverOnline: true, CPULoadPercent: 70}},
		{name: "observers that are offline, held up or lose packets don't count", observers: []verdict.Observation{
			{Result: string(wire.ProbeOK), ObserverHealthy: true, LoadPercent: 70},
			{Result: string(wire.ProbeOK), ObserverOnline: true, LoadPercent: 70},
			{Result: string(wire.ProbePacketLoss), ObserverOnline: true, ObserverHealthy: true, LoadPercent: 70},
		}},
	} {
		if got := loadPercent(&verdict.ServerEvidence{Observations: tt.observers, Kernel: tt.kernel}); got != tt.want {
			t.Errorf("%s: got %d %%, want %d %%", tt.name, got, tt.want)
		}
	}
}
