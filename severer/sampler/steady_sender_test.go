package sampler

import (
	"testing"
	"time"
)

func TestOnlyTheSilenceOfASteadySenderIsReported(t *testing.T) {
	const day = 24 * 60 * 60
	for name, c := range map[string]struct {
		sends       func(second int) bool
		hasSessions bool
		want        int
	}{
		"it sends each second, and then hangs": {func(second int) bool { return second < 60 }, true, 1},
		"the same without sessions":            {func(second int) bool { return second < 60 }, false, 0},
		"it sends all day":                     {func(int) bool { return true }, true, 0},
		"it sends a ping every 25 s":           {func(second int) bool { return second%25 == 0 }, true, 0},
		"it sends for 30 s of each minute":     {func(second int) bool { return second%60 < 30 }, true, 3},
	} {
		var s steadySender
		var lastSendAt time.Time
		reports, wasSilent := 0, false
		for second := range day {
			now := time.Unix(1e9+int64(second), 0)
			if c.sends(second) {
				lastSendAt = now
			}
			s.follow(now, lastSendAt, func() bool { return c.hasSessions })
			if s.hasFallenSilent(now) && !wasSilent {
				reports++
			}
			wasSilent = s.hasFallenSilent(now)
		}
		if reports != c.want {
			t.Errorf("%s: got %d reports in a day, want %d", name, reports, c.want)
		}
	}
}
