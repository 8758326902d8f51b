package client

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// The expected values are calculated by hand with the rules of RFC 6298.
func TestAckTimeoutFollowsRFC6298(t *testing.T) {
	r := rttEstimator{minTimeout: time.Millisecond, maxTimeout: time.Minute}
	if got := r.timeout(); got != time.Minute {
		t.Errorf("before any answer, the timeout is %v, want the ceiling", got)
	}
	for i, step := range []struct{ took, want time.Duration }{
		{800 * time.Millisecond, 2400 * time.Millisecond},  // R + 4 × R/2
		{800 * time.Millisecond, 2000 * time.Millisecond},  // the variation is 300 ms
		{1600 * time.Millisecond, 2600 * time.Millisecond}, // the variation is 425 ms, and the smoothed round trip 900 ms
	} {
		r.observe(step.took)
		if got := r.timeout(); got != step.want {
			t.Errorf("after answer %d, the timeout is %v, want %v", i, got, step.want)
		}
	}
	for range 200 {
		r.observe(100 * time.Millisecond)
	}
	if got := r.timeout(); got < 110*time.Millisecond || got > 111*time.Millisecond {
		t.Errorf("after 200 answers of 100 ms, the timeout is %v, want 110 to 111 ms", got)
	}
}

func TestAckTimeoutStaysWithinBounds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		floor := time.Duration(rapid.Int64Range(1, int64(time.Minute)).Draw(t, "floor"))
		r := rttEstimator{minTimeout: floor, maxTimeout: floor + time.Duration(rapid.Int64Range(0, int64(time.Minute)).Draw(t, "more"))}
		longest := time.Duration(0)
		for _, ns := range rapid.SliceOf(rapid.Int64Range(0, int64(time.Hour))).Draw(t, "answers") {
			r.observe(time.Duration(ns))
			longest = max(longest, time.Duration(ns))
			if got := r.timeout(); got < r.minTimeout || got > r.maxTimeout {
				t.Fatalf("the timeout %v is not in [%v, %v]", got, r.minTimeout, r.maxTimeout)
			}
			if r.smoothedRTT > longest+1 || r.rttVariation > longest+1 {
				t.Fatalf("the smoothed time is %v and the variation %v, but no answer took more than %v", r.smoothedRTT, r.rttVariation, longest)
			}
		}
	})
}
