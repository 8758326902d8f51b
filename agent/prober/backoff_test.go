package prober

import (
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// simulatedPod answers one observer in simulated time.
type simulatedPod struct {
	t           *testing.T
	prober      *Simulated
	now         time.Time
	request     *SimulatedEvents // nil between two requests
	connectedAt time.Time
	reports     []wire.Observation
}

func (*simulatedPod) Stats() (uint64, probe.TCPStats) { return 1, probe.TCPStats{BytesAcked: 1} }
func (*simulatedPod) CloseWrite()                     {}
func (*simulatedPod) Close()                          {}

func newSimulatedPod(t *testing.T) *simulatedPod {
	t.Helper()
	s := &simulatedPod{t: t, now: time.Unix(1e9, 0)}
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{
		Pod: "ns/web-0", Address: "127.0.0.1:80", Protocol: &HTTPProbe{}, Interval: wire.ServiceProbeInterval(3),
		Limits:        probe.Limits{MaxAnswerTime: 500 * time.Millisecond, OverloadWindow: 2 * time.Second},
		OnObservation: func(o wire.Observation) { s.reports = append(s.reports, o) },
		StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
	}
	source := &timing.Source{Clock: func() time.Time { return s.now }, Random: rand.New(rand.NewPCG(1, 2))}
	s.prober, err = Simulate(t.Context(), cfg, source, func(events SimulatedEvents) SimulatedConn {
		s.request, s.connectedAt = &events, time.Time{}
		return s
	})
	if err != nil {
		t.Fatal(err)
	}
	s.serve(5*time.Second, 0)
	return s
}

// serve answers each request after answerTime. It returns how long the pod had a request, and the last result.
func (s *simulatedPod) serve(period, answerTime time.Duration) (busy time.Duration, result wire.ProbeResult) {
	const step = 10 * time.Millisecond
	s.reports = nil
	for end := s.now.Add(period); s.now.Before(end); s.now = s.now.Add(step) {
		s.prober.Step(s.t.Context(), s.now)
		request := s.request
		if request == nil {
			continue
		}
		if busy += step; s.connectedAt.IsZero() {
			s.connectedAt = s.now
			request.Connected(probe.TCPStats{})
		} else if s.now.Sub(s.connectedAt) >= answerTime {
			s.request = nil
			request.Ended(nil)
		}
	}
	return busy, s.reports[len(s.reports)-1].Result
}

func TestObserverLeavesASlowPodToItsClients(t *testing.T) {
	for _, answerTime := range []time.Duration{700 * time.Millisecond, 1200 * time.Millisecond, 2500 * time.Millisecond} {
		s := newSimulatedPod(t)
		s.serve(20*time.Second, answerTime)
		if busy, _ := s.serve(5*time.Minute, answerTime); busy > 105*time.Second {
			t.Errorf("answers take %v: the server had a probe for %v of five minutes, want a third", answerTime, busy)
		}
		for _, o := range s.reports {
			if o.Result != wire.ProbeHung && (o.Result != wire.ProbeSlow || o.AnswerTimeMicros != answerTime.Microseconds()) {
				t.Fatalf("answers take %v: the observer reports %s and %d µs", answerTime, o.Result, o.AnswerTimeMicros)
			}
		}
		if _, result := s.serve(7*time.Second, 0); result != wire.ProbeOK {
			t.Errorf("answers took %v: the result after the recovery is %s", answerTime, result)
		}
	}
}

func TestEndOfAHangCausesNoBackoff(t *testing.T) {
	s := newSimulatedPod(t)
	if _, result := s.serve(20*time.Second, time.Hour); result != wire.ProbeHung {
		t.Fatalf("the result during the hang is %s", result)
	}
	if _, result := s.serve(3*time.Second, 0); result != wire.ProbeOK {
		t.Errorf("the result 3 s after the hang is %s", result)
	}
}
