package prober

import (
	"compress/gzip"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const stalledAfter = 3 * time.Second

// fakeMetricsApp is an application with metrics, whose health check answers even while no work gets done.
type fakeMetricsApp struct {
	*httptest.Server
	waitingRequests, doneRequests atomic.Int64
	makesProgress                 atomic.Bool // doneRequests increases with each reading
	healthDelay                   atomic.Int64
	metricsStatusCode             atomic.Int32
	gaugeName                     atomic.Value
	lacksMetricsPort              bool
}

func newFakeMetricsApp(t *testing.T, start func(*httptest.Server)) *fakeMetricsApp {
	e := &fakeMetricsApp{}
	e.doneRequests.Store(5)
	e.metricsStatusCode.Store(http.StatusOK)
	e.gaugeName.Store("queue")
	mux := http.NewServeMux()
	mux.HandleFunc("/health", func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-time.After(time.Duration(e.healthDelay.Load())):
		case <-r.Context().Done():
		}
	})
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, r *http.Request) {
		if e.makesProgress.Load() {
			e.doneRequests.Add(1)
		}
		w.Header().Set("Content-Encoding", "gzip")
		w.WriteHeader(int(e.metricsStatusCode.Load()))
		z := gzip.NewWriter(w)
		defer z.Close()
		if r.Header.Get("Accept-Encoding") == "gzip" {
			fmt.Fprintf(z, "%s{model=\"a\"} %d\nserved_total %d\n", e.gaugeName.Load(), e.waitingRequests.Load(), e.doneRequests.Load())
		}
	})
	e.Server = httptest.NewUnstartedServer(mux)
	e.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, 0)
	start(e.Server)
	t.Cleanup(func() {
		e.CloseClientConnections()
		e.Close()
	})
	return e
}

// startProbers runs a Group for the pod until the test ends.
func (e *fakeMetricsApp) startProbers(t *testing.T, withHealthCheck bool) *observationRecorder {
	w := &observationRecorder{t: t, changed: make(chan struct{}, 1)}
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	address := e.Listener.Addr().String()
	g := NewGroup(GroupConfig{
		BaseConfig:    Config{StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics},
		OnObservation: func(_ Target, o wire.Observation) { w.observe(o) },
		OnPodRemoved:  func(string) {},
		ProtocolFor: func(Target) Protocol {
			if !withHealthCheck {
				return nil
			}
			return &HTTPProbe{Address: address, Path: "/health", SuccessCodes: StatusCodes{{200, 399}}}
		},
		IntervalOffsetFor: func(string, time.Duration) time.Duration { return 0 },
		ScraperFor: func(_ Target, onWork func(progress.WorkStatus)) (Protocol, time.Duration) {
			if e.lacksMetricsPort {
				return MisconfiguredProbe{Reason: "there is no such port"}, stalledAfter
			}
			s := &MetricsScraper{Address: address, Path: "/metrics", OnWorkStatus: onWork, StallDetector: progress.StallDetector{StalledAfter: stalledAfter}}
			for text, to := range map[string]*[]progress.MetricSelector{`queue{model="a"}`: &s.Query.WaitingGauges, "served_total": &s.Query.DoneCounters} {
				selector, err := progress.ParseMetricSelector(text)
				if err != nil {
					t.Error(err)
				}
				*to = append(*to, selector)
			}
			return s, stalledAfter
		},
		ObserverIndex: func(string) (int, int) { return 0, 1 },
	})
	ctx, cancel := context.WithCancel(context.Background())
	target := Target{Pod: "ns/llm-0", Address: address, MetricsAddress: address, Limits: testLimits, ProbeSpec: "{}", ObserverCount: 3}
	if e.lacksMetricsPort {
		target.MetricsAddress = ""
	}
	g.SetTargets(ctx, []Target{target})
	t.Cleanup(func() {
		cancel()
		g.Close()
	})
	return w
}

func TestStalledPodIsHungDespiteHealthCheck(t *testing.T) {
	t.Parallel()
	for name, health := range map[string]bool{"with a health check": true, "with metrics alone": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newFakeMetricsApp(t, (*httptest.Server).Start)
			e.makesProgress.Store(true)
			e.waitingRequests.Store(3)
			w := e.startProbers(t, health)
			w.waitForResult(wire.ProbeOK)
			fault := time.Now()
			e.makesProgress.Store(false)
			o := w.waitForResult(wire.ProbeHung)
			assertNotTooEarly(t, o, fault, stalledAfter)
			if o.Progress.State != wire.ProgressStalled || !o.PodHasAnswered || !strings.Contains(o.Detail, "no work done for 3s") {
				t.Errorf("got %+v", o)
			}
			e.makesProgress.Store(true)
			w.waitForResult(wire.ProbeOK)
		})
	}
}

func TestLateAnswersOfWorkingPodAreIgnored(t *testing.T) {
	t.Parallel()
	e := newFakeMetricsApp(t, (*httptest.Server).Start)
	e.makesProgress.Store(true)
	e.waitingRequests.Store(3)
	w := e.startProbers(t, true)
	w.waitForResult(wire.ProbeOK)
	e.healthDelay.Store(int64(4 * testLimits.MaxAnswerTime))
	o := w.waitFor("its progress", func(o wire.Observation) bool {
		return o.Progress.State == wire.ProgressBusy || o.Result != wire.ProbeOK
	})
	if o.Result != wire.ProbeOK || o.AnswerTimeMicros != 0 {
		t.Errorf("got %+v", o)
	}
	// No request waits any more, so only the health check shows whether the pod works.
	e.waitingRequests.Store(0)
	w.waitForResult(wire.ProbeSlow)
}

func TestUnusableMetricsDoNotCountAsFailure(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*fakeMetricsApp)
		start  func(*httptest.Server)
		want   string
	}{
		"a metric that doesn't exist": {func(e *fakeMetricsApp) { e.gaugeName.Store("other") }, (*httptest.Server).Start, "have no queue: correct servers.probe.progress.waiting"},
		"no endpoint":                 {func(e *fakeMetricsApp) { e.metricsStatusCode.Store(404) }, (*httptest.Server).Start, "404 Not Found to the request for its metrics: set servers.probe.progress.path"},
		"a token":                     {func(e *fakeMetricsApp) { e.metricsStatusCode.Store(401) }, (*httptest.Server).Start, "give a credential in servers.probe.progress.headersFrom"},
		"TLS":                         {func(*fakeMetricsApp) {}, (*httptest.Server).StartTLS, "behind TLS. Set servers.probe.progress.tls"},
		"an error":                    {func(e *fakeMetricsApp) { e.metricsStatusCode.Store(500) }, (*httptest.Server).Start, "look at the server's log"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newFakeMetricsApp(t, c.start)
			c.change(e)
			if o := e.startProbers(t, false).waitForResult(wire.ProbeMisconfigured); !strings.Contains(o.Detail, c.want) {
				t.Errorf("alone: %q, want %q in it", o.Detail, c.want)
			}
			if c.want[0] == 'b' {
				return // the health check doesn't speak TLS either
			}
			o := e.startProbers(t, true).waitFor("its progress", func(o wire.Observation) bool { return o.Progress.State != "" })
			if o.Result != wire.ProbeOK || o.Progress.State != wire.ProgressUnknown || !strings.Contains(o.Progress.Detail, c.want) {
				t.Errorf("next to a health check: %+v, want %q in it", o, c.want)
			}
		})
	}
}

func TestAPodWithoutAPortForMetricsIsStillProbed(t *testing.T) {
	t.Parallel()
	e := newFakeMetricsApp(t, (*httptest.Server).Start)
	e.lacksMetricsPort = true
	o := e.startProbers(t, true).waitFor("the reason", func(o wire.Observation) bool { return o.Progress.Detail != "" })
	if o.Result != wire.ProbeOK || o.Progress.Detail != "there is no such port" {
		t.Errorf("got %+v", o)
	}
}

func TestObserversScrapeMetricsInTurn(t *testing.T) {
	for _, c := range []struct {
		observers    int
		stalledAfter time.Duration
	}{{1, 30 * time.Second}, {2, 5 * time.Second}, {3, 10 * time.Second}, {3, 30 * time.Second}, {5, 7 * time.Second}, {13, 5 * time.Second}} {
		now := time.Unix(1_700_000_000, 123)
		var last time.Time
		for range 5 * c.observers { // the next scrape of any observer
			var next time.Time
			for n := range c.observers {
				if at := NextScrapeAt(now, n, c.observers, c.stalledAfter); next.IsZero() || at.Before(next) {
					next = at
				}
			}
			if !last.IsZero() && next.Sub(last) < time.Second {
				t.Errorf("%d observers: %v between two scrapes", c.observers, next.Sub(last))
			}
			last, now = next, next
		}
		// One of the later scrapes of an observer comes when stalledAfter is over.
		first := NextScrapeAt(now, 0, c.observers, c.stalledAfter)
		at := first
		for at.Sub(first) < c.stalledAfter-time.Millisecond {
			at = NextScrapeAt(at, 0, c.observers, c.stalledAfter)
		}
		if late := at.Sub(first) - c.stalledAfter; late > time.Millisecond && c.stalledAfter > time.Duration(c.observers)*time.Second {
			t.Errorf("%d observers notice a stall %v late", c.observers, late)
		}
	}
}
