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
		change func(*serviceProbeDriver, *serviceConn)
		want   int
	}{
		{"answers on new connections", func(*serviceProbeDriver, *serviceConn) {}, 50},
		{"answers on the connection that stays open", func(r *serviceProbeDriver, l *serviceConn) { r.persistentConn = l }, 0},
		{"pages of metrics", func(r *serviceProbeDriver, _ *serviceConn) {
			r.cfg.NextRequestAt = func(now time.Time) time.Time { return now }
		}, 0},
		{"answers during a stall of the agent", func(r *serviceProbeDriver, _ *serviceConn) {
			r.cfg.PauseDetector.CheckForPause(start, start.Add(time.Second))
		}, 0},
	} {
		r := &serviceProbeDriver{Prober: &Prober{cfg: Config{PauseDetector: &pausedetector.Detector{}}}}
		l := &serviceConn{dialedAt: start, lastRequestAt: start}
		tt.change(r, l)
		for n := range 20 {
			r.updateLoad(l, time.Duration(1+n%2*50)*time.Millisecond, start)
		}
		if r.observation.Load != tt.want {
			t.Errorf("%s: got a load of %d %%, want %d %%", tt.name, r.observation.Load, tt.want)
		}
	}
}

func TestJitterOfQuestionsDoesNotAddUp(t *testing.T) {
	start := time.Unix(1000, 0)
	r := &serviceProbeDriver{Prober: &Prober{cfg: Config{Protocol: &HTTPProbe{}, Interval: ServiceProbeInterval(3)}}, nextNewConnAt: start}
	delays := map[time.Duration]bool{}
	for n := 1; n <= 100; n++ {
		r.scheduleNewConn(r.nextNewConnAt)
		delay := r.nextNewConnAt.Sub(start) - time.Duration(n)*r.dialInterval()
		if delay < 0 || delay >= maxRequestJitter {
			t.Fatalf("question %d is delayed by %v, want less than %v", n, delay, maxRequestJitter)
		}
		delays[delay] = true
	}
	if len(delays) < 50 {
		t.Errorf("100 questions have only %d different delays", len(delays))
	}
}
