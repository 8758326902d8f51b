package main

import (
	"testing"
	"time"
)

func TestAProcessIsIdleOnlyWhileItNeedsLittle(t *testing.T) {
	const interval, ms = 200 * time.Millisecond, time.Millisecond
	l := processLoad{at: time.Unix(0, 0)}
	for _, step := range []struct {
		name               string
		length, used, late time.Duration // used and late are for each interval
		wantIdle           bool
	}{
		{"half a percent is idle", interval, ms, 0, true},
		{"a garbage collection changes nothing", interval, 25 * ms, 0, true},
		{"a quiet hour", time.Hour, ms, 0, true},
		{"a wave of clients ends it at once", interval, 50 * ms, 0, false},
		{"a busy hour", time.Hour, 400 * ms, 0, false},
		{"a short lull changes nothing", 5 * time.Second, ms, 0, false},
		{"a longer one does", 8 * time.Second, ms, 0, true},
		{"a starved process isn't idle", interval, ms, 500 * ms, false},
		{"a quiet minute", time.Minute, ms, 0, true},
		{"a steady 5 % isn't idle", 2 * time.Second, 10 * ms, 0, false},
	} {
		for range step.length / interval {
			due := l.at.Add(interval)
			l.record(due, due.Add(step.late), l.used+step.used)
		}
		if l.isIdle != step.wantIdle {
			t.Errorf("%s: idle is %v", step.name, l.isIdle)
		}
	}
}
