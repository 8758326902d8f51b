package main

import (
	"testing"
	"time"
)

func TestVerdicts(t *testing.T) {
	pass, harm := report{}, report{Violations: map[string]string{"no harm": "x"}}
	stolen, paused := report{Disturbance: disturbance{StolenShare: 0.3}}, report{Violations: harm.Violations, Disturbance: disturbance{LongestPause: time.Second}}
	for _, tt := range []struct {
		attempts []report
		want     verdict
	}{
		{[]report{pass}, passed},
		{[]report{harm}, failed},
		{[]report{paused, stolen, pass}, passed},
		{[]report{stolen, harm}, failed},
		{[]report{{Disturbance: disturbance{BusyShare: 0.99}}, harm}, failed},
		{[]report{stolen, stolen, stolen}, disturbed},
	} {
		next := 0
		got := settle(tt.attempts[0], func() report { next++; return tt.attempts[next] })
		if got.Verdict != tt.want || got.Attempts != len(tt.attempts) {
			t.Errorf("%v: got %s after %d attempts, want %s", tt.attempts, got.Verdict, got.Attempts, tt.want)
		}
	}
}
