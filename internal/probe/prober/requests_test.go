package prober

import (
	"bufio"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// startService runs a prober with a Way until the test ends.
func startService(t *testing.T, address string, way Way, observers int) *watch {
	t.Helper()
	w := &watch{t: t, news: make(chan struct{}, 1)}
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	p, err := New(Config{
		Server: "ns/web-0", Address: address, Limits: limits, Way: way, Every: ServiceEvery(observers),
		Observe: w.observe, Stall: &pausedetector.Watch{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
	})
	if err != nil {
		t.Fatal(err)
	}
	harness.Start(t, p)
	return w
}

// web is an HTTP server that can hang, and answer with any status code.
type web struct {
	*httptest.Server
	code              atomic.Int32
	mu                sync.Mutex
	hanging           chan struct{} // nil if it answers
	requests, opened  atomic.Int32
	lastHost, lastUse string
}

func newWeb(t *testing.T, start func(*httptest.Server)) *web {
	t.Helper()
	w := &web{}
	w.code.Store(http.StatusOK)
	w.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		w.requests.Add(1)
		w.mu.Lock()
		hanging := w.hanging
		w.lastHost, w.lastUse = r.Host, r.Header.Get("X-Use")
		w.mu.Unlock()
		if hanging != nil {
			<-hanging
		}
		rw.WriteHeader(int(w.code.Load()))
		fmt.Fprintln(rw, "well?")
	}))
	w.Config.ConnState = func(_ net.Conn, s http.ConnState) {
		if s == http.StateNew {
			w.opened.Add(1)
		}
	}
	start(w.Server)
	t.Cleanup(func() {
		w.resume()
		w.CloseClientConnections()
		w.Close()
	})
	return w
}

func (w *web) hang() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hanging = make(chan struct{})
}

func (w *web) resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.hanging != nil {
		close(w.hanging)
		w.hanging = nil
	}
}

func (w *web) address() string { return w.Listener.Addr().String() }

func (w *web) way(t *testing.T) *HTTP {
	t.Helper()
	codes, err := ParseCodes([]string{"200-399"})
	if err != nil {
		t.Fatal(err)
	}
	return &HTTP{
		Address: w.address(), Host: "web.example", Path: "/healthz?deep=1",
		Headers: http.Header{"X-Use": {"probe"}}, Codes: codes,
	}
}

func TestHTTPServiceThatHangs(t *testing.T) {
	t.Parallel()
	s := newWeb(t, (*httptest.Server).Start)
	w := startService(t, s.address(), s.way(t), 3)
	w.band(wire.ProbeOK)
	fault := time.Now()
	s.hang()
	notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
	s.resume()
	w.band(wire.ProbeOK)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastHost != "web.example" || s.lastUse != "probe" {
		t.Errorf("asked with Host %q and X-Use %q", s.lastHost, s.lastUse)
	}
}

func TestHTTPSServiceThatHangs(t *testing.T) {
	t.Parallel()
	s := newWeb(t, (*httptest.Server).StartTLS)
	way := s.way(t)
	way.TLS = s.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	way.TLS.ServerName = "example.com" // a name in the certificate of httptest
	w := startService(t, s.address(), way, 3)
	w.band(wire.ProbeOK)
	fault := time.Now()
	s.hang()
	notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
	s.resume()
	w.band(wire.ProbeOK)
}

// The certificate may be from a new authority that the clients know, but the Presence doesn't.
func TestUntrustedCertificateDoesNotCountAsFailure(t *testing.T) {
	t.Parallel()
	s := newWeb(t, (*httptest.Server).StartTLS)
	way := s.way(t)
	trusting := s.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	trusting.RootCAs, trusting.ServerName = nil, "web.example"
	way.TLS = trusting
	o := startService(t, s.address(), way, 3).band(wire.ProbeNotSent)
	if !strings.Contains(o.Detail, "certificate is not trusted") || !strings.Contains(o.Detail, "caBundle") {
		t.Errorf("got detail %q, want it to say what to do about the certificate", o.Detail)
	}
}

func TestAServiceThatAnswersWithAnotherCodeIsSlow(t *testing.T) {
	t.Parallel()
	s := newWeb(t, (*httptest.Server).Start)
	w := startService(t, s.address(), s.way(t), 3)
	w.band(wire.ProbeOK)
	s.code.Store(http.StatusServiceUnavailable)
	o := w.band(wire.ProbeSlow)
	if want := "it answers 503"; !strings.Contains(o.Detail, want) {
		t.Errorf("detail %q, want %q in it", o.Detail, want)
	}
	s.code.Store(http.StatusNoContent)
	w.band(wire.ProbeOK)
}

// drawer implements Credentials. The zero value means that the headers are still being read.
type drawer struct {
	headers atomic.Pointer[http.Header]
	none    atomic.Pointer[probe.Unaskable]
	refused atomic.Int32
}

func (d *drawer) Headers() (http.Header, *probe.Unaskable) {
	if h := d.headers.Load(); h != nil {
		return *h, nil
	}
	return nil, d.none.Load()
}

func (d *drawer) Refused(code int) *probe.Unaskable {
	d.refused.Add(1)
	return &probe.Unaskable{Why: fmt.Sprintf("it answers %d to that", code)}
}

func TestMissingCredentialsDoNotCountAsFailure(t *testing.T) {
	t.Parallel()
	s := newWeb(t, (*httptest.Server).Start)
	way, d := s.way(t), &drawer{}
	way.Credentials = d
	d.none.Store(&probe.Unaskable{Why: "there is none"})
	w := startService(t, s.address(), way, 3)
	if o := w.band(wire.ProbeNotSent); o.Detail != "there is none" || o.HasAnswered {
		t.Errorf("without them: %+v", o)
	}
	if n := s.requests.Load(); n != 0 {
		t.Errorf("%d requests were sent without the headers", n)
	}

	d.headers.Store(&http.Header{"X-Use": {"secret"}})
	w.band(wire.ProbeOK)
	s.mu.Lock()
	if s.lastUse != "secret" {
		t.Errorf("X-Use is %q, want that of the credentials", s.lastUse)
	}
	s.mu.Unlock()

	s.code.Store(http.StatusForbidden)
	if o := w.band(wire.ProbeNotSent); o.Detail != "it answers 403 to that" || !o.HasAnswered || d.refused.Load() == 0 {
		t.Errorf("where they are refused: %+v", o)
	}
	s.code.Store(http.StatusOK)
	w.band(wire.ProbeOK)
	fault := time.Now()
	s.hang()
	notBefore(t, w.band(wire.ProbeHung), fault, probe.HungAfter)
}

// Even if a server can't be judged, the probe must notice that it is gone.
func TestClosedPortIsDetectedWithoutCredentials(t *testing.T) {
	t.Parallel()
	s := newWeb(t, (*httptest.Server).Start)
	way, d := s.way(t), &drawer{}
	way.Credentials = d
	d.none.Store(&probe.Unaskable{Why: "there is none"})
	w := startService(t, s.address(), way, 3)
	w.band(wire.ProbeNotSent)
	s.Listener.Close()
	w.band(wire.ProbeRefused)
}

func TestClosedPortIsReportedAsRefused(t *testing.T) {
	t.Parallel()
	s := newWeb(t, (*httptest.Server).Start)
	w := startService(t, s.address(), s.way(t), 3)
	w.band(wire.ProbeOK)
	s.Listener.Close()
	s.CloseClientConnections()
	w.band(wire.ProbeRefused)
}

// The kernel accepts connections until the queue is full. After that it doesn't answer, and neither
// does a firewall that blocks the probe. So only unanswered connections in the queue count against
// the server.
func TestServiceThatStopsAcceptingConnections(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		backlog int
		want    wire.ProbeResult
		detail  string
	}{
		{"with room in its queue", 128, wire.ProbeHung, "the kernel acknowledged it"},
		{"with a queue that is full", 0, wire.ProbeUnreachable, "nothing has come from it"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			l := listen(t, c.backlog)
			t.Cleanup(func() { l.Close() })
			go func() { // answer the first connection, and accept no others
				conn, err := l.Accept()
				if err != nil {
					return
				}
				defer conn.Close()
				for range 2 { // a queue with a limit of 0 has room for one
					if filler, err := net.DialTimeout("tcp", l.Addr().String(), 100*time.Millisecond); err == nil {
						defer filler.Close()
					}
				}
				fmt.Fprintln(conn, "+PONG")
				<-t.Context().Done()
			}()
			w := startService(t, l.Addr().String(), &TCP{Send: []byte("PING\n"), Expect: []byte("+PONG\n")}, 1)
			if o := w.until("it is noticed", func(o wire.Observation) bool { return o.Result != wire.ProbeOK }); o.Result != c.want || !strings.Contains(o.Detail, c.detail) {
				t.Errorf("%s: %q, want %s: %q", o.Result, o.Detail, c.want, c.detail)
			}
		})
	}
}

func TestTCPServiceThatClosesAfterEachAnswer(t *testing.T) {
	t.Parallel()
	l := listen(t, 128)
	var hanging atomic.Bool
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			if hanging.Load() {
				go func() { _, _ = bufio.NewReader(c).ReadString(0); c.Close() }() // until the client closes it
				continue
			}
			if line, _ := bufio.NewReader(c).ReadString('\n'); line == "are you there?\n" {
				fmt.Fprint(c, "yes")
			}
			c.Close()
		}
	}()
	w := startService(t, l.Addr().String(), &TCP{Send: []byte("are you there?\n"), Expect: []byte("yes")}, 3)
	t.Cleanup(func() { l.Close() })
	w.band(wire.ProbeOK)
	hanging.Store(true)
	w.band(wire.ProbeHung)
	hanging.Store(false)
	w.band(wire.ProbeOK)
}

func TestGRPCServiceReportsHealthStatus(t *testing.T) {
	t.Parallel()
	l := listen(t, 128)
	s, h := grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(s, h)
	h.SetServingStatus("chat", healthpb.HealthCheckResponse_SERVING)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	w := startService(t, l.Addr().String(), &GRPC{Address: l.Addr().String(), Service: "chat"}, 3)
	w.band(wire.ProbeOK)
	h.SetServingStatus("chat", healthpb.HealthCheckResponse_NOT_SERVING)
	if o := w.band(wire.ProbeSlow); !strings.Contains(o.Detail, "NOT_SERVING") {
		t.Errorf("detail %q", o.Detail)
	}
	h.SetServingStatus("chat", healthpb.HealthCheckResponse_SERVING)
	w.band(wire.ProbeOK)

	other := startService(t, l.Addr().String(), &GRPC{Address: l.Addr().String(), Service: "voice"}, 3)
	if o := other.band(wire.ProbeNotSent); !strings.Contains(o.Detail, `doesn't know service "voice"`) {
		t.Errorf("detail %q", o.Detail)
	}
}

// However many observers there are, and whether the server answers or hangs, it must receive at
// most six questions per second, on at most six new connections.
func TestServicesAreAskedSixTimesASecondAtMost(t *testing.T) {
	t.Parallel()
	for _, observers := range []int{1, 3, 9} {
		for _, hangs := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d observers, hangs: %v", observers, hangs), func(t *testing.T) {
				t.Parallel()
				s := newWeb(t, (*httptest.Server).Start)
				if hangs {
					s.hang()
				}
				began := time.Now()
				var all []*watch
				for range observers {
					all = append(all, startService(t, s.address(), s.way(t), observers))
				}
				const seconds = 6
				for _, w := range all {
					w.until("some seconds of questions", func(wire.Observation) bool { return time.Since(began) > seconds*time.Second })
				}
				requests, opened := s.requests.Load(), s.opened.Load()
				took := time.Since(began).Seconds()
				most := int32(took*ServiceRate) + int32(2*observers) // all observers ask their first questions at once
				t.Logf("%d requests on %d connections in %.1f s", requests, opened, took)
				if requests > most || opened > most || requests == 0 {
					t.Errorf("%d requests on %d connections in %.1f s, want at most %d", requests, opened, took, most)
				}
			})
		}
	}
}

func TestLostRequestIsDroppedAfterLaterAnswers(t *testing.T) {
	t.Parallel()
	begun := time.Unix(1_000_000, 0)
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name    string
		answers time.Duration // how long after the lost question another one is answered
		forgone bool
	}{
		{"not while it may still be answered", forgo - 1, false},
		{"once others have been answered for long", forgo, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &requests{Prober: &Prober{cfg: Config{Limits: limits, Stall: &pausedetector.Watch{}, Metrics: metrics}, evidence: probe.NewEvidence(begun)}}
			ask := func(id int, now time.Time) *line {
				l := &line{id: id, began: now, stop: func() {}, ask: make(chan struct{}, 1)}
				p.evidence.Dialed(id, now, now, probe.DialConnected, probe.Kernel{})
				p.again(l, now)
				return l
			}
			p.kept = ask(1, begun)
			now := begun.Add(c.answers)
			other := ask(2, now.Add(-ms))
			p.fresh = []*line{other}
			p.answered(other, nil, now, now)
			if (p.kept == nil) != c.forgone {
				t.Fatalf("forgone: %v, want %v", p.kept == nil, c.forgone)
			}
			if j := p.evidence.Judge(limits, probe.Judgement{}, now); (j.Band == wire.ProbeHung) == c.forgone {
				t.Errorf("then the server is %q", j.Band)
			}
		})
	}
}
