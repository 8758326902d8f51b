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

	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/probe/progress"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const stalledAfter = 3 * time.Second

// engine is a server whose health check has a thread of its own.
type engine struct {
	*httptest.Server
	waiting, done atomic.Int64
	working       atomic.Bool // done increases with each reading
	late          atomic.Int64
	code          atomic.Int32
	name          atomic.Value // name of the gauge
	noPort        bool
}

func newEngine(t *testing.T, start func(*httptest.Server)) *engine {
	e := &engine{}
	e.done.Store(5)
	e.code.Store(http.StatusOK)
	e.name.Store("queue")
	mux := http.NewServeMux()
	mux.HandleFunc("/health", func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-time.After(time.Duration(e.late.Load())):
		case <-r.Context().Done():
		}
	})
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, r *http.Request) {
		if e.working.Load() {
			e.done.Add(1)
		}
		w.Header().Set("Content-Encoding", "gzip")
		w.WriteHeader(int(e.code.Load()))
		z := gzip.NewWriter(w)
		defer z.Close()
		if r.Header.Get("Accept-Encoding") == "gzip" {
			fmt.Fprintf(z, "%s{model=\"a\"} %d\nserved_total %d\n", e.name.Load(), e.waiting.Load(), e.done.Load())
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

// observe runs a Group for the engine until the test ends.
func (e *engine) observe(t *testing.T, health bool) *watch {
	w := &watch{t: t, news: make(chan struct{}, 1)}
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	address := e.Listener.Addr().String()
	g := NewGroup(GroupConfig{
		Prober:  Config{Stall: &pausedetector.Watch{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics},
		Observe: func(_ Target, o wire.Observation) { w.observe(o) },
		Forget:  func(string) {},
		Way: func(Target) Way {
			if !health {
				return nil
			}
			return &HTTP{Address: address, Path: "/health", Codes: Codes{{200, 399}}}
		},
		Phase: func(string, time.Duration) time.Duration { return 0 },
		Metrics: func(_ Target, tell func(progress.Work)) (Way, time.Duration) {
			if e.noPort {
				return Never{Why: "there is no such port"}, stalledAfter
			}
			s := &Scrape{Address: address, Path: "/metrics", Tell: tell, Rule: progress.Rule{StalledAfter: stalledAfter}}
			for text, to := range map[string]*[]progress.Selector{`queue{model="a"}`: &s.Query.Waiting, "served_total": &s.Query.Done} {
				selector, err := progress.ParseSelector(text)
				if err != nil {
					t.Error(err)
				}
				*to = append(*to, selector)
			}
			return s, stalledAfter
		},
		Turn: func(string) (int, int) { return 0, 1 },
	})
	ctx, cancel := context.WithCancel(context.Background())
	target := Target{Server: "ns/llm-0", Address: address, Metrics: address, Limits: limits, Question: "{}", Observers: 3}
	if e.noPort {
		target.Metrics = ""
	}
	g.Probe(ctx, []Target{target})
	t.Cleanup(func() {
		cancel()
		g.Close()
	})
	return w
}

func TestStalledServerIsHungDespiteHealthCheck(t *testing.T) {
	t.Parallel()
	for name, health := range map[string]bool{"with a health check": true, "with metrics alone": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEngine(t, (*httptest.Server).Start)
			e.working.Store(true)
			e.waiting.Store(3)
			w := e.observe(t, health)
			w.band(wire.ProbeOK)
			fault := time.Now()
			e.working.Store(false)
			o := w.band(wire.ProbeHung)
			notBefore(t, o, fault, stalledAfter)
			if o.Progress.State != wire.ProgressStalled || !o.HasAnswered || !strings.Contains(o.Detail, "no work done for 3s") {
				t.Errorf("got %+v", o)
			}
			e.working.Store(true)
			w.band(wire.ProbeOK)
		})
	}
}

func TestLateAnswersOfWorkingServerAreIgnored(t *testing.T) {
	t.Parallel()
	e := newEngine(t, (*httptest.Server).Start)
	e.working.Store(true)
	e.waiting.Store(3)
	w := e.observe(t, true)
	w.band(wire.ProbeOK)
	e.late.Store(int64(4 * limits.AnswerTime))
	o := w.until("its progress", func(o wire.Observation) bool {
		return o.Progress.State == wire.ProgressBusy || o.Result != wire.ProbeOK
	})
	if o.Result != wire.ProbeOK || o.AnswerMicros != 0 {
		t.Errorf("got %+v", o)
	}
	// No request waits any more, so only the health check tells whether the server works.
	e.waiting.Store(0)
	w.band(wire.ProbeSlow)
}

func TestUnusableMetricsDoNotCountAsFailure(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*engine)
		start  func(*httptest.Server)
		want   string
	}{
		"a metric that doesn't exist": {func(e *engine) { e.name.Store("other") }, (*httptest.Server).Start, "have no queue: correct servers.probe.progress.waiting"},
		"no endpoint":                 {func(e *engine) { e.code.Store(404) }, (*httptest.Server).Start, "404 Not Found to the request for its metrics: set servers.probe.progress.path"},
		"a token":                     {func(e *engine) { e.code.Store(401) }, (*httptest.Server).Start, "give a credential in servers.probe.progress.headersFrom"},
		"TLS":                         {func(*engine) {}, (*httptest.Server).StartTLS, "behind TLS. Set servers.probe.progress.tls"},
		"an error":                    {func(e *engine) { e.code.Store(500) }, (*httptest.Server).Start, "look at the server's log"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := newEngine(t, c.start)
			c.change(e)
			if o := e.observe(t, false).band(wire.ProbeNotSent); !strings.Contains(o.Detail, c.want) {
				t.Errorf("alone: %q, want %q in it", o.Detail, c.want)
			}
			if c.want[0] == 'b' {
				return // the health check doesn't speak TLS either
			}
			o := e.observe(t, true).until("its progress", func(o wire.Observation) bool { return o.Progress.State != "" })
			if o.Result != wire.ProbeOK || o.Progress.State != wire.ProgressUnknown || !strings.Contains(o.Progress.Detail, c.want) {
				t.Errorf("next to a health check: %+v, want %q in it", o, c.want)
			}
		})
	}
}

func TestAPodWithoutAPortForMetricsIsStillProbed(t *testing.T) {
	t.Parallel()
	e := newEngine(t, (*httptest.Server).Start)
	e.noPort = true
	o := e.observe(t, true).until("the reason", func(o wire.Observation) bool { return o.Progress.Detail != "" })
	if o.Result != wire.ProbeOK || o.Progress.Detail != "there is no such port" {
		t.Errorf("got %+v", o)
	}
}

func TestObserversScrapeMetricsInTurn(t *testing.T) {
	for _, c := range []struct {
		of    int
		after time.Duration
	}{{1, 30 * time.Second}, {2, 5 * time.Second}, {3, 10 * time.Second}, {3, 30 * time.Second}, {5, 7 * time.Second}, {13, 5 * time.Second}} {
		now := time.Unix(1_700_000_000, 123)
		var last time.Time
		for range 5 * c.of { // the next scrape of any observer
			var next time.Time
			for n := range c.of {
				if at := ScrapeTurn(now, n, c.of, c.after); next.IsZero() || at.Before(next) {
					next = at
				}
			}
			if !last.IsZero() && next.Sub(last) < time.Second {
				t.Errorf("%d observers: %v between two scrapes", c.of, next.Sub(last))
			}
			last, now = next, next
		}
		// One of the later scrapes of an observer comes when stalledAfter is over.
		first := ScrapeTurn(now, 0, c.of, c.after)
		at := first
		for at.Sub(first) < c.after-time.Millisecond {
			at = ScrapeTurn(at, 0, c.of, c.after)
		}
		if late := at.Sub(first) - c.after; late > time.Millisecond && c.after > time.Duration(c.of)*time.Second {
			t.Errorf("%d observers notice a stall %v late", c.of, late)
		}
	}
}
