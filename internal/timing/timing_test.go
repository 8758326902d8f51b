package timing

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		if err := Sleep(t.Context(), time.Minute); err != nil || time.Since(start) != time.Minute {
			t.Errorf("it slept for %v, and returned %v", time.Since(start), err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := Sleep(ctx, time.Minute); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Minute+time.Second {
			t.Errorf("it ended after %v with %v", time.Since(start), err)
		}
	})
}

func TestAroundStaysWithinItsShare(t *testing.T) {
	low, high := time.Hour, time.Duration(0)
	for range 1000 {
		d := Jitter(10*time.Second, 0.2)
		low, high = min(low, d), max(high, d)
	}
	if low < 8*time.Second || low > 9*time.Second || high > 12*time.Second || high < 11*time.Second {
		t.Errorf("durations are from %v to %v, want 8 s to 12 s", low, high)
	}
}

func TestLatestAndEarliestIgnoreZeroTimes(t *testing.T) {
	a, b := time.Unix(1, 0), time.Unix(2, 0)
	if got := Latest(a, time.Time{}, b); got != b {
		t.Errorf("the latest is %v, want %v", got, b)
	}
	if got := Earliest(time.Time{}, b, time.Time{}, a); got != a {
		t.Errorf("the earliest is %v, want %v", got, a)
	}
	if !Latest().IsZero() || !Earliest(time.Time{}).IsZero() {
		t.Error("there is a time where none was given")
	}
}

func TestWakeNeverBlocks(t *testing.T) {
	c := make(chan struct{}, 1)
	Wake(c)
	Wake(c)
	<-c
	select {
	case <-c:
		t.Error("two calls woke the loop twice")
	default:
	}
}
