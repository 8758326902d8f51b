package policy

import (
	"testing"
	"time"
)

func TestASharedDependencyHoldsTheClients(t *testing.T) {
	now := atSecond(0)
	for _, c := range []struct {
		name  string
		d     Dependency
		want  Hold
		until time.Time
	}{
		{"the severer hasn't looked", Dependency{}, HoldUndecided, atSecond(0.4)},
		{"it finds none", Dependency{HasLooked: true}, NoHold, time.Time{}},
		{"it checks one", Dependency{HasLooked: true, IsUnconfirmed: true}, HoldUndecided, atSecond(2)},
		{"too few other pods are known", Dependency{HasLooked: true, Inspectable: 9, Inspected: 3}, HoldUndecided, atSecond(2)},
		{"few of them use it", Dependency{HasLooked: true, Inspectable: 9, Inspected: 4, Users: 1}, NoHold, time.Time{}},
		{"half of them use it", Dependency{HasLooked: true, Inspectable: 9, Inspected: 4, Users: 2}, HoldShared, time.Time{}},
		{"they use it and work", Dependency{HasLooked: true, Inspectable: 9, Inspected: 4, Users: 2, HangsAlone: true}, HoldShared, atSecond(60)},
	} {
		c.d.OverloadedSince = now
		if got, until := c.d.Hold(now); got != c.want || !until.Equal(c.until) {
			t.Errorf("%s: got hold %d until %v, want %d until %v", c.name, got, until, c.want, c.until)
		}
		if got, _ := c.d.Hold(c.until); !c.until.IsZero() && got != NoHold {
			t.Errorf("%s: the hold outlasts %v", c.name, c.until)
		}
	}
}
