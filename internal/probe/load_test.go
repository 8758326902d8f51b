package probe

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// latencyModel returns how long the handshake and the answer of the probe in second n take, in ms.
type latencyModel func(r *rand.Rand, n int) (handshake, took float64)

// eventLoopModel is a server whose requests come at random moments, and take cost ms each. The wait in such
// a queue is a sum of uniform times, whose number is geometric (Pollaczek and Khinchine).
func eventLoopModel(cost, utilisation float64) latencyModel {
	return func(r *rand.Rand, _ int) (float64, float64) {
		took := 0.7 + 0.4*r.Float64()
		for r.Float64() < utilisation {
			took += cost * r.Float64()
		}
		return 0.2, took
	}
}

// switchAt changes from one behaviour to another in second at.
func (a latencyModel) switchAt(at int, b latencyModel) latencyModel {
	return func(r *rand.Rand, n int) (float64, float64) {
		if n < at {
			return a(r, n)
		}
		return b(r, n)
	}
}

func uniformLatencyModel(from, to float64) latencyModel {
	return func(r *rand.Rand, _ int) (float64, float64) { return 0.2, from + (to-from)*r.Float64() }
}

// simulateLoadEstimates returns the estimate after each probe, with one probe per second.
func simulateLoadEstimates(seed, seconds int, times latencyModel) []int {
	var m LoadMeter
	r, all := rand.New(rand.NewPCG(uint64(seed), 0)), make([]int, seconds)
	for n := range all {
		handshake, took := times(r, n)
		m.AddSample(time.Unix(int64(n), 0), time.Duration(handshake*1e6), time.Duration(took*1e6))
		all[n] = m.LoadPercent()
	}
	return all
}

// Each case runs 200 times, with one observer. An estimate above 45 % would keep a hung pod in service if
// there are only two pods.
func TestLoadIsEstimatedFromWaits(t *testing.T) {
	idle := eventLoopModel(0, 0)
	delays := func(r *rand.Rand, _ int) (float64, float64) {
		delay := func() float64 { return float64(r.IntN(2)) * 20 * r.ExpFloat64() }
		return 0.2 + delay(), 1 + delay()
	}
	for _, tt := range []struct {
		name     string
		times    latencyModel
		seconds  int
		from, to int // the range of the estimate
		percent  int // share of the runs whose estimate must be in the range
	}{
		{"an idle server", idle, 30, 0, 0, 100},
		{"too few answers", eventLoopModel(50, 0.6), minLoadSamples - 1, 0, 0, 100},
		{"a single pause", idle.switchAt(5, uniformLatencyModel(2000, 2000)).switchAt(6, idle), 10, 0, 0, 100},
		{"a health check of 3 to 15 ms, at first", uniformLatencyModel(3, 15), 10, 0, 0, 100},
		{"a health check of 3 to 15 ms", uniformLatencyModel(3, 15), 60, 0, 0, 100},
		{"a health check of 1 to 15 ms", uniformLatencyModel(1, 15), 30, 0, 45, 97},
		{"a health check of 1 to 100 ms", uniformLatencyModel(1, 100), 60, 0, 45, 90},
		{"a health check of 1 to 100 ms, later", uniformLatencyModel(1, 100), 300, 0, 45, 97},
		{"a health check with a long tail", func(r *rand.Rand, _ int) (float64, float64) { return 0.2, 5 * math.Exp(r.NormFloat64()) }, 60, 0, 45, 98},
		{"a health check that gets slower", idle.switchAt(60, uniformLatencyModel(20, 25)), 72, 0, 0, 100},
		{"a health check that was slow at the start", uniformLatencyModel(20, 25).switchAt(10, idle), 21, 0, 0, 100},
		{"delays of the network or the agent, at first", delays, 10, 0, 45, 98},
		{"delays of the network or the agent", delays, 30, 0, 0, 99},
		{"30 % in requests of 20 ms", eventLoopModel(20, 0.3), 30, 0, 45, 93},
		{"60 % in requests of 50 ms, at first", eventLoopModel(50, 0.6), 15, 46, 100, 70},
		{"60 % in requests of 50 ms", eventLoopModel(50, 0.6), 60, 46, 75, 90},
		{"60 % in requests of 20 ms", eventLoopModel(20, 0.6), 60, 46, 75, 85},
		{"60 % in requests of 10 ms", eventLoopModel(10, 0.6), 60, 46, 75, 85},
		{"85 % in requests of 20 ms", eventLoopModel(20, 0.85), 60, 70, 100, 85},
		{"the load begins", idle.switchAt(100, eventLoopModel(50, 0.6)), 130, 46, 100, 90},
		{"the load ends", eventLoopModel(50, 0.6).switchAt(100, idle), 115, 0, 0, 95},
	} {
		const runs = 200
		var got []int
		within := 0
		for seed := range runs {
			load := simulateLoadEstimates(seed, tt.seconds, tt.times)[tt.seconds-1]
			if got = append(got, load); tt.from <= load && load <= tt.to {
				within++
			}
		}
		slices.Sort(got)
		t.Logf("%s: median %d %%, in range in %d %% of the runs", tt.name, got[runs/2], 100*within/runs)
		if 100*within < tt.percent*runs {
			t.Errorf("%s: %d of %d estimates are from %d to %d %%, want %d %% of them", tt.name, within, runs, tt.from, tt.to, tt.percent)
		}
	}
}

// Each change of the estimate is written to etcd, so changes must be rare.
func TestSteadyLoadRarelyChangesTheEstimate(t *testing.T) {
	const hours, warmupSeconds = 5, 600
	for utilisation, maxPerHour := range map[float64]int{0: 0, 0.1: 1, 0.3: 3, 0.6: 3} {
		all := simulateLoadEstimates(1, warmupSeconds+hours*3600, eventLoopModel(20, utilisation))[warmupSeconds:]
		changes := len(slices.Compact(all)) - 1
		t.Logf("at %v: %d changes in %d hours", utilisation, changes, hours)
		if changes > maxPerHour*hours {
			t.Errorf("at a utilisation of %v: got %d changes in %d hours, want at most %d per hour", utilisation, changes, hours, maxPerHour)
		}
	}
}

func TestOldAnswersDontCountForTheLoad(t *testing.T) {
	var m LoadMeter
	now := time.Unix(1, 0)
	for n := range 20 {
		m.AddSample(now, 0, time.Duration(n%2)*time.Second)
	}
	before := m.LoadPercent()
	m.AddSample(now.Add(2*maxSampleAge), 0, time.Second)
	if before != 50 || m.LoadPercent() != 0 {
		t.Errorf("got %d %% and then %d %%, want 50 %% and none", before, m.LoadPercent())
	}
}

func TestFullLoadMeterDoesNotAllocate(t *testing.T) {
	var m LoadMeter
	add := func() { m.AddSample(time.Unix(1, 0), time.Millisecond, time.Millisecond) }
	for range maxLoadSamples {
		add()
	}
	if n := testing.AllocsPerRun(100, add); n != 0 {
		t.Errorf("an answer allocates %v times", n)
	}
}
