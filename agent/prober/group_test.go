package prober

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestResultIsKeptWhenProbeSettingsChange(t *testing.T) {
	t.Parallel()
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	forgotten := 0
	g := NewGroup(GroupConfig{
		BaseConfig:        Config{StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics},
		OnObservation:     func(Target, wire.Observation) {},
		OnPodRemoved:      func(string) { forgotten++ },
		ProtocolFor:       func(Target) Protocol { return MisconfiguredProbe{Reason: "this test asks nothing"} },
		IntervalOffsetFor: func(string, time.Duration) time.Duration { return 0 },
	})
	defer g.Close()
	target := Target{Pod: "ns/web-0", Address: "127.0.0.1:1", Limits: testLimits, ProbeSpec: "{}", ObserverCount: 3}
	other := target
	other.ProbeSpec = `{"http":{}}`
	moved := other
	moved.Address = "127.0.0.2:1"
	invalid := moved
	invalid.Limits.OverloadWindow = 0
	for _, step := range []struct {
		what    string
		targets []Target
		want    int
	}{
		{"a new server", []Target{target}, 0},
		{"another question", []Target{other}, 0},
		{"another address", []Target{moved}, 1},
		{"settings that can't be used", []Target{invalid}, 2},
		{"no server", nil, 2},
	} {
		if g.SetTargets(t.Context(), step.targets); forgotten != step.want {
			t.Errorf("%s: %d servers forgotten so far, want %d", step.what, forgotten, step.want)
		}
	}
}
