package prober

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
)

func TestOnlyComparableAnswersCountForTheLoad(t *testing.T) {
	start := time.Unix(1000, 0)
	for _, tt := range []struct {
		name   string
		change func(*requests, *line)
		want   int
	}{
		{"answers on new connections", func(*requests, *line) {}, 50},
		{"answers on the connection that stays open", func(r *requests, l *line) { r.kept = l }, 0},
		{"pages of metrics", func(r *requests, _ *line) { r.cfg.Turn = func(now time.Time) time.Time { return now } }, 0},
		{"answers during a stall of the agent", func(r *requests, _ *line) { r.cfg.Stall.Check(start, start.Add(time.Second)) }, 0},
	} {
		r := &requests{Prober: &Prober{cfg: Config{Stall: &pausedetector.Watch{}}}}
		l := &line{began: start, asked: start}
		tt.change(r, l)
		for n := range 20 {
			r.measure(l, time.Duration(1+n%2*50)*time.Millisecond, start)
		}
		if r.seen.Load != tt.want {
			t.Errorf("%s: got a load of %d %%, want %d %%", tt.name, r.seen.Load, tt.want)
		}
	}
}

func TestJitterOfQuestionsDoesNotAddUp(t *testing.T) {
	start := time.Unix(1000, 0)
	r := &requests{Prober: &Prober{cfg: Config{Way: &HTTP{}, Every: ServiceEvery(3)}}, freshAt: start}
	delays := map[time.Duration]bool{}
	for n := 1; n <= 100; n++ {
		r.schedule(r.freshAt)
		delay := r.freshAt.Sub(start) - time.Duration(n)*r.interval()
		if delay < 0 || delay >= maxJitter {
			t.Fatalf("question %d is delayed by %v, want less than %v", n, delay, maxJitter)
		}
		delays[delay] = true
	}
	if len(delays) < 50 {
		t.Errorf("100 questions have only %d different delays", len(delays))
	}
}
