package prober

import (
	"fmt"
	"log/slog"
	"maps"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// The interval is so long that only a hurried prober can pass.
func TestSuspicionRaisesPaceWithoutRestartingProber(t *testing.T) {
	t.Parallel()
	s := newFakeWebApp(t, (*httptest.Server).Start)
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	w, probers := &observationRecorder{t: t, changed: make(chan struct{}, 1)}, 0
	g := NewGroup(GroupConfig{
		BaseConfig:        Config{StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics},
		OnObservation:     func(_ Target, o wire.Observation) { w.observe(o) },
		ProtocolFor:       func(Target) Protocol { probers++; return s.newProbe(t) },
		IntervalOffsetFor: func(string, time.Duration) time.Duration { return 0 },
		ObserverIndex:     func(string) (int, int) { return 0, 2 },
	})
	defer g.Close()
	target := Target{Pod: "ns/web-0", Address: s.address(), Limits: testLimits, ProbeSpec: "{}", ObserverCount: 3, RareInterval: 1000 * time.Hour}
	g.SetTargets(t.Context(), []Target{target})
	target.Suspicion = "Suspect"
	g.SetTargets(t.Context(), []Target{target})
	w.waitForResult(wire.ProbeOK)
	s.hang()
	if o := w.waitForResult(wire.ProbeHung); !o.PodHasAnswered {
		t.Error("the prober has forgotten that the server has answered")
	}
	target.Suspicion = ""
	g.SetTargets(t.Context(), []Target{target})
	s.resume()
	w.waitForResult(wire.ProbeOK)
	if probers != 1 {
		t.Errorf("%d probers were started", probers)
	}
}

func TestHealthyPodGetsOneRequestInEachTurn(t *testing.T) {
	for name, protocol := range map[string]Protocol{"HTTP": &HTTPProbe{}, "gRPC": &GRPCProbe{}} {
		rare := RareSchedule{Interval: 5 * time.Second, ObserverIndex: func() (int, int) { return 1, 2 }}
		d := &serviceProbeDriver{Prober: &Prober{cfg: Config{Pod: "ns/web-0", Protocol: protocol, Interval: wire.ServiceProbeInterval(3), Rare: rare}}}
		d.start(t.Context(), time.Unix(1000, 0))
		for range 3 {
			turn := d.nextWakeup()
			d.scheduleNewConn(turn.Add(-time.Millisecond))
			if d.adjustPace(turn); d.nextWakeup().Sub(turn) != 2*rare.Interval {
				t.Errorf("%s: the next request follows after %v", name, d.nextWakeup().Sub(turn))
			}
		}
	}
}

func TestRareRequestsGoOutInBatches(t *testing.T) {
	rare := RareSchedule{Interval: 5 * time.Second, ObserverIndex: func() (int, int) { return 0, 1 }, BatchOffset: 300 * time.Millisecond}
	batches := map[int64]bool{}
	for i := range 100 {
		p := &Prober{cfg: Config{Pod: fmt.Sprint("ns/web-", i), Rare: rare}}
		batches[p.nextTurnAt(time.Unix(1000, 0)).UnixMilli()] = true
	}
	want := []int64{1000_300, 1001_300, 1002_300, 1003_300, 1004_300}
	if got := slices.Sorted(maps.Keys(batches)); !slices.Equal(got, want) {
		t.Errorf("the requests go out at %v ms, want %v", got, want)
	}
}
