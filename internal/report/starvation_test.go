package report

import (
	"testing"
	"time"
)

func TestOnlyLastingStallsAreStarvation(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name       string
		stall, run time.Duration
		count      int
		want       bool
	}{
		{"one long stall", time.Hour, 0, 1, false},
		{"two long stalls", time.Hour, ms, 2, false},
		{"three long stalls", time.Hour, ms, 3, true},
		{"a busy second", 250 * ms, ms, 4, false},
		{"stalled for a quarter of the time", 300 * ms, 900 * ms, 1000, false},
		{"stalled for half of the time", 300 * ms, 300 * ms, 14, true},
		{"timers that are always a little late", MaxTimerDelay, ms, 1000, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var d StallDetector
			now := time.Unix(1000, 0)
			for range c.count {
				for range 5 { // each loop of the process notices the stall
					d.CheckForStall(now, now.Add(c.stall))
				}
				now = now.Add(c.stall + c.run)
			}
			if got := d.IsStarved(now); got != c.want {
				t.Errorf("starved: %v, want %v", got, c.want)
			}
		})
	}
}

func TestRestDoublesWhileStarvationReturns(t *testing.T) {
	var d StallDetector
	now := time.Unix(1000, 0)
	expectRest := func(want time.Duration) {
		t.Helper()
		for range 10 {
			d.CheckForStall(now, now.Add(time.Second))
			now = now.Add(time.Second)
		}
		now = now.Add(want)
		if !d.IsStarved(now.Add(-1)) || d.IsStarved(now) {
			t.Fatalf("the rest doesn't end after %v", want)
		}
	}
	for _, seconds := range []int{5, 10, 20, 40, 60, 60} {
		expectRest(time.Duration(seconds) * time.Second)
	}
	now = now.Add(maxRest)
	expectRest(minRest)
}
