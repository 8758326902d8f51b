package judge

import (
	"slices"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// loadPercent returns how busy a server is, in percent. Zero means that its load is low, or not known. It is
// the higher of two estimates, because each misses some servers. The kernel's estimate misses servers without
// a CPU limit, and the observers' estimate misses servers with many workers.
func loadPercent(e *verdict.ServerEvidence) int {
	percent := observedLoad(e.Observations)
	if k := &e.Kernel; k.ObserverOnline && k.ObserverHealthy {
		percent = max(percent, k.CPULoadPercent)
	}
	return percent
}

// observedLoad returns the median of the server loads that healthy observers estimate from their probes. It
// returns zero unless most observers report a load, because a slow network can distort the estimate of a
// single observer.
func observedLoad(all []verdict.Observation) int {
	var buffer [8]int
	loads := buffer[:0]
	for i := range all {
		if o := &all[i]; o.ObserverOnline && o.ObserverHealthy && o.Result == string(wire.ProbeOK) {
			loads = append(loads, o.LoadPercent)
		}
	}
	if len(loads) == 0 {
		return 0
	}
	slices.Sort(loads)
	low, high := loads[(len(loads)-1)/2], loads[len(loads)/2]
	if low == 0 {
		return 0
	}
	return (low + high) / 2
}
