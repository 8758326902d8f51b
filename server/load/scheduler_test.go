package load

import (
	"math"
	"runtime"
	runtimemetrics "runtime/metrics"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/server/session"
)

func TestSchedulerLatencyUsesOnlyNewSamples(t *testing.T) {
	buckets := []float64{math.Inf(-1), 0.001, 0.002, 0.5, math.Inf(1)}
	for _, c := range []struct {
		name        string
		before, now []uint64
		want        time.Duration
	}{
		{"no delays at all", nil, []uint64{0, 0, 0, 0}, 0},
		{"no new delays", []uint64{5, 5, 5, 5}, []uint64{5, 5, 5, 5}, 0},
		{"the first delays", nil, []uint64{100, 0, 0, 0}, time.Millisecond},
		{"one of a hundred is late", []uint64{7, 0, 9, 0}, []uint64{106, 0, 10, 0}, time.Millisecond},
		{"two of a hundred are late", []uint64{7, 0, 9, 0}, []uint64{105, 0, 11, 0}, 500 * time.Millisecond},
		{"later than any bound", []uint64{1, 1, 1, 1}, []uint64{1, 1, 1, 2}, 500 * time.Millisecond},
	} {
		if got := quantileSince(&runtimemetrics.Float64Histogram{Buckets: buckets, Counts: c.now}, c.before, 0.99); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestSchedulerLatencyIsMeasured(t *testing.T) {
	x := NewSchedulerDelay()
	x.Sample()
	done := make(chan struct{})
	for range 1000 {
		go func() { runtime.Gosched(); done <- struct{}{} }()
	}
	for range 1000 {
		<-done
	}
	x.Sample()
	if len(x.lastHistogramCounts) == 0 || x.Latency() <= 0 {
		t.Errorf("after starting a thousand goroutines: got latency %v, want more than 0", x.Latency())
	}
}

func TestLatencyBucketRisesAtOnceAndFallsLater(t *testing.T) {
	var b LatencyBucket
	tick := session.Ticks(time.Second)
	for i, c := range []struct {
		at   session.Tick
		took time.Duration
		want int
	}{
		{0, 63 * time.Millisecond, 0}, {0, 64 * time.Millisecond, 64}, {1, 600 * time.Millisecond, 512},
		{tick, 0, 512}, {2 * tick, 0, 512}, {3 * tick, 100 * time.Millisecond, 64}, {4 * tick, 200 * time.Millisecond, 128}, {7 * tick, 0, 0},
	} {
		if got := b.Update(c.took, c.at); got != c.want {
			t.Errorf("step %d: got band %d, want %d", i, got, c.want)
		}
	}
}

func TestLatencyBucketDoesNotFlap(t *testing.T) {
	var v ResponseTimes
	var b LatencyBucket
	now := session.Tick(100)
	v.Advance(now)
	step := func(delay time.Duration) int {
		now++
		v.Advance(now)
		v.Observe(delay)
		return b.Update(v.Worst(), now)
	}
	for _, delay := range []time.Duration{0, 3 * time.Millisecond, 50 * time.Millisecond} {
		if got := step(delay); got != 0 {
			t.Errorf("delay %v: got band %d, want 0", delay, got)
		}
	}
	if got := step(300 * time.Millisecond); got != 256 {
		t.Errorf("band %d, want 256", got)
	}
	for ticks := 1; ; ticks++ { // the delay stays in the window for a second, and the bucket falls two seconds after that
		got := step(0)
		if got == 0 && ticks >= 20 && ticks <= 32 {
			break
		}
		if got != 256 || ticks > 32 {
			t.Fatalf("%d ticks later: got band %d, want 256 for 20 to 32 ticks, then 0", ticks, got)
		}
	}
}
