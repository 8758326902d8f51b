package report

import (
	"testing"
	"time"
)

func TestDetectorNoticesLateTimers(t *testing.T) {
	at := time.Unix(1000, 0)
	after := func(d time.Duration) time.Time { return at.Add(d) }

	var detector StallDetector
	if detector.CheckForStall(time.Time{}, at) {
		t.Error("a loop without a due time counts as stalled")
	}
	if detector.CheckForStall(at, after(MaxTimerDelay)) || detector.RecentStallPenalty(after(MaxTimerDelay)) != 0 {
		t.Error("a timer as late as the limit counts as a stall")
	}
	if !detector.LastStallEnd().IsZero() {
		t.Error("a stall is remembered that never was")
	}
	if !detector.CheckForStall(at, after(time.Second)) {
		t.Fatal("a timer late by a second goes unnoticed")
	}
	if got := detector.LastStallEnd(); !got.Equal(after(time.Second)) {
		t.Errorf("LastStallEnd() = %v, want the moment it was noticed", got)
	}
	// Another loop may have read the clock slightly earlier. It must not move the time back.
	if !detector.CheckForStall(at, after(900*time.Millisecond)) || !detector.LastStallEnd().Equal(after(time.Second)) {
		t.Errorf("LastStallEnd() went back to %v", detector.LastStallEnd())
	}
	for d, want := range map[time.Duration]int{
		time.Second:                                    1,
		time.Second + UnreliableAfterStall - 1:         1,
		time.Second + UnreliableAfterStall:             0,
		time.Second + UnreliableAfterStall + time.Hour: 0,
	} {
		if got := detector.RecentStallPenalty(after(d)); got != want {
			t.Errorf("RecentStallPenalty(%v) = %d, want %d", d, got, want)
		}
	}
}
