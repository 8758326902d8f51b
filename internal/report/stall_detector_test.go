package report

import (
	"testing"
	"time"
)

func TestDetectorNoticesLateTimers(t *testing.T) {
	at := time.Unix(1000, 0)
	after := func(d time.Duration) time.Time { return at.Add(d) }

	var detector StallDetector
	if detector.CheckForPause(time.Time{}, at) {
		t.Error("a loop without a due time counts as stalled")
	}
	if detector.CheckForPause(at, after(MaxTimerDelay)) || detector.RecentPausePenalty(after(MaxTimerDelay)) != 0 {
		t.Error("a timer as late as the limit counts as a stall")
	}
	if !detector.LastPauseEnd().IsZero() {
		t.Error("a stall is remembered that never was")
	}
	if !detector.CheckForPause(at, after(time.Second)) {
		t.Fatal("a timer late by a second goes unnoticed")
	}
	if got := detector.LastPauseEnd(); !got.Equal(after(time.Second)) {
		t.Errorf("LastPauseEnd() = %v, want the moment it was noticed", got)
	}
	// Another loop may have read the clock slightly earlier. It must not move the time back.
	if !detector.CheckForPause(at, after(900*time.Millisecond)) || !detector.LastPauseEnd().Equal(after(time.Second)) {
		t.Errorf("LastPauseEnd() went back to %v", detector.LastPauseEnd())
	}
	for d, want := range map[time.Duration]int{
		time.Second:                                    1,
		time.Second + UnreliableAfterStall - 1:         1,
		time.Second + UnreliableAfterStall:             0,
		time.Second + UnreliableAfterStall + time.Hour: 0,
	} {
		if got := detector.RecentPausePenalty(after(d)); got != want {
			t.Errorf("RecentPausePenalty(%v) = %d, want %d", d, got, want)
		}
	}
}
