package sampler

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestDelayedSamplerReportsItselfUnhealthy(t *testing.T) {
	s, err := New(Config{
		Node: "n1", Cluster: struct{ Cluster }{}, Presence: "rollcall/nodes", Servers: []string{"127.0.0.1:1"},
		Token:  func(context.Context) (string, error) { return "secret", nil },
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	now := time.Unix(1, 0)
	var reported wire.AgentReport
	for _, wakeup := range []struct {
		what  string
		after time.Duration // since the previous step
		late  time.Duration
		want  int // reported health
	}{
		{"as late as allowed", time.Second, report.MaxTimerDelay, 0},
		{"later", time.Second, report.MaxTimerDelay + time.Millisecond, 1},
		{"in time, soon after a late one", time.Second, 0, 1},
		{"in time, after the late one no longer counts", report.UnreliableAfterStall - time.Second, 0, 0},
	} {
		now = now.Add(wakeup.after)
		s.checkForOwnStall(now.Add(-wakeup.late), now)
		s.collector.TakeReport(&reported)
		if reported.UnhealthyScore != wakeup.want {
			t.Errorf("woken %s: got health %d, want %d", wakeup.what, reported.UnhealthyScore, wakeup.want)
		}
	}
}
