package policy

import (
	"testing"
	"time"
)

func TestAHungProcessKeepsReadRequestsBeyondTheDeadline(t *testing.T) {
	const hang = 40 * time.Second
	began, limits := time.Unix(100, 0), Limits{Deadline: DefaultDeadline, Running: DefaultRunningLimit}
	p, check := Process{FirstSeenAt: began}, ProcessCheck{IsStopped: true}
	check.AddUnread(began)
	p.Follow(began, &check, nil)
	for isBegun, want := range map[bool]Fate{true: Begun, false: Close} {
		if got := p.FateOf(began.Add(hang), isBegun, limits); got != want {
			t.Errorf("the request is begun: %t. Got the fate %d, want %d", isBegun, got, want)
		}
		if got := p.FateOf(began.Add(limits.Running), isBegun, limits); got != Close {
			t.Errorf("the request is begun: %t. Got the fate %d after runningRequestsAfter, want Close", isBegun, got)
		}
	}
}
