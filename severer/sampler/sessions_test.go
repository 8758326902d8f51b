package sampler

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/sockets"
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
		var s sessionWatch
		var lastSendAt time.Time
		reports, wasSilent := 0, false
		for second := range day {
			now := time.Unix(1e9+int64(second), 0)
			if c.sends(second) {
				lastSendAt = now
			}
			s.followSends(now, lastSendAt, func() bool { return c.hasSessions })
			if s.sends.hasJustEnded(now) && !wasSilent {
				reports++
			}
			wasSilent = s.sends.hasJustEnded(now)
		}
		if reports != c.want {
			t.Errorf("%s: got %d reports in a day, want %d", name, reports, c.want)
		}
	}
}

func TestOnlyTheBeginningOfALagIsReported(t *testing.T) {
	const hour = 60 * 60
	for name, c := range map[string]struct {
		lags func(second int) bool
		// want is the number of seconds with a report.
		want int
	}{
		"it lags from the second minute on": {func(second int) bool { return second >= 60 }, 4},
		"it has always lagged":              {func(int) bool { return true }, 0},
		"it never lags":                     {func(int) bool { return false }, 0},
		"it lags for 30 s of each minute":   {func(second int) bool { return second%60 >= 30 }, 3 * 4},
	} {
		var s sessionWatch
		got := 0
		for second := range hour {
			scan := policy.SessionScan{At: time.Unix(1e9+int64(second), 0), Sessions: 10}
			if c.lags(second) {
				scan.Waiting = 10
			}
			if s.followAnswers(scan); s.answersSoon.hasJustEnded(scan.At) {
				got++
			}
		}
		if got != c.want {
			t.Errorf("%s: it is reported for %d s of an hour, want %d s", name, got, c.want)
		}
	}
}

func TestEachNewClientIsReportedEarlyInALag(t *testing.T) {
	for lagLength, want := range map[time.Duration]int{time.Second: 2, time.Hour: 1} {
		p := &fakePodSockets{queue: sockets.AcceptQueue{Limit: 8}, clients: []string{"10.0.0.7:1"}}
		w, reported := newTestWatcher(p)
		now := time.Unix(1e9, 0)
		w.runDueScans(t.Context(), now)
		p.clients, now = append(p.clients, "10.0.0.8:1"), now.Add(minConnCountInterval)
		w.sessions.lag.Add(policy.SessionScan{At: now, IsBlocked: true, LaggedSince: now.Add(-lagLength)})
		w.runDueScans(t.Context(), now)
		if got := *(*reported)[len(*reported)-1].Connections; got != want {
			t.Errorf("after a lag of %v, %d connections are reported, want %d", lagLength, got, want)
		}
	}
}
