package policy

import (
	"testing"
	"time"
)

func TestPatienceIsLearnedWithinABound(t *testing.T) {
	const second, day, hang = time.Second, 24 * time.Hour, time.Minute
	now, p := time.Unix(1000, 0), Patience{}
	for _, step := range []struct {
		name               string
		later, stall, want time.Duration
	}{
		{"a hang teaches nothing", 0, hang, 0},
		{"a pause that the default covers", 0, 2 * second, 4 * second},
		{"a longer pause", 0, 8 * second, 10 * second},
		{"a shorter one changes nothing", day, 6 * second, 10 * second},
		{"the same pause renews the time", 4 * day, 8 * second, 10 * second},
		{"it is remembered for a week", 6 * day, hang, 10 * second},
		{"then it is forgotten", day, hang, 0},
		{"the bound", 0, 29 * second, 30 * second},
	} {
		now = now.Add(step.later)
		if p = p.Merge(now, Patience{}).Learn(now, Recovery{Stall: step.stall}); p.Length != step.want || p.CloseAfter(false) != max(step.want, 4*second) || p.CloseAfter(true) != max(step.want, 8*second) {
			t.Errorf("%s: got %+v, want %v", step.name, p, step.want)
		}
	}
}

func TestRestartsAndStallsOfANodeTeachNothing(t *testing.T) {
	for _, r := range []Recovery{{Stall: 8 * time.Second, MayHaveRestarted: true}, {Stall: 8 * time.Second, IsCausedByNode: true}} {
		if p := (Patience{}).Learn(atSecond(0), r); p != (Patience{}) {
			t.Errorf("%+v taught %+v", r, p)
		}
	}
}
