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

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// startServiceProber runs a prober with a Protocol until the test ends.
func startServiceProber(t *testing.T, address string, protocol Protocol, observers int) *observationRecorder {
	t.Helper()
	w := &observationRecorder{t: t, changed: make(chan struct{}, 1)}
	metrics, err := NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	p, err := New(Config{
		Pod: "ns/web-0", Address: address, Limits: testLimits, Protocol: protocol, Interval: wire.ServiceProbeInterval(observers),
		OnObservation: w.observe, StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics,
	})
	if err != nil {
		t.Fatal(err)
	}
	harness.Start(t, p)
	return w
}

// fakeWebApp is an HTTP server that can hang, and answer with any status code.
type fakeWebApp struct {
	*httptest.Server
	statusCode              atomic.Int32
	mu                      sync.Mutex
	hangUntil               chan struct{} // nil while the application answers
	requests, connsOpened   atomic.Int32
	lastHost, lastUseHeader string
}

func newFakeWebApp(t *testing.T, start func(*httptest.Server)) *fakeWebApp {
	t.Helper()
	w := &fakeWebApp{}
	w.statusCode.Store(http.StatusOK)
	w.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		w.requests.Add(1)
		w.mu.Lock()
		hanging := w.hangUntil
		w.lastHost, w.lastUseHeader = r.Host, r.Header.Get("X-Use")
		w.mu.Unlock()
		if hanging != nil {
			<-hanging
		}
		rw.WriteHeader(int(w.statusCode.Load()))
		fmt.Fprintln(rw, "well?")
	}))
	w.Config.ConnState = func(_ net.Conn, s http.ConnState) {
		if s == http.StateNew {
			w.connsOpened.Add(1)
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

func (w *fakeWebApp) hang() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hangUntil = make(chan struct{})
}

func (w *fakeWebApp) resume() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.hangUntil != nil {
		close(w.hangUntil)
		w.hangUntil = nil
	}
}

func (w *fakeWebApp) address() string { return w.Listener.Addr().String() }

func (w *fakeWebApp) newProbe(t *testing.T) *HTTPProbe {
	t.Helper()
	codes, err := ParseStatusCodes([]string{"200-399"})
	if err != nil {
		t.Fatal(err)
	}
	return &HTTPProbe{
		Address: w.address(), Host: "web.example", Path: "/healthz?deep=1",
		Headers: http.Header{"X-Use": {"probe"}}, SuccessCodes: codes,
	}
}

func TestHTTPServiceThatHangs(t *testing.T) {
	t.Parallel()
	s := newFakeWebApp(t, (*httptest.Server).Start)
	w := startServiceProber(t, s.address(), s.newProbe(t), 3)
	w.waitForResult(wire.ProbeOK)
	fault := time.Now()
	s.hang()
	assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
	s.resume()
	w.waitForResult(wire.ProbeOK)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastHost != "web.example" || s.lastUseHeader != "probe" {
		t.Errorf("asked with Host %q and X-Use %q", s.lastHost, s.lastUseHeader)
	}
}

func TestHTTPSServiceThatHangs(t *testing.T) {
	t.Parallel()
	s := newFakeWebApp(t, (*httptest.Server).StartTLS)
	protocol := s.newProbe(t)
	protocol.TLS = s.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	protocol.TLS.ServerName = "example.com" // a name in the certificate of httptest
	w := startServiceProber(t, s.address(), protocol, 3)
	w.waitForResult(wire.ProbeOK)
	fault := time.Now()
	s.hang()
	assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
	s.resume()
	w.waitForResult(wire.ProbeOK)
}

// The certificate may be from a new authority that the clients know, but the Presence doesn't.
func TestUntrustedCertificateDoesNotCountAsFailure(t *testing.T) {
	t.Parallel()
	s := newFakeWebApp(t, (*httptest.Server).StartTLS)
	protocol := s.newProbe(t)
	trusting := s.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
	trusting.RootCAs, trusting.ServerName = nil, "web.example"
	protocol.TLS = trusting
	o := startServiceProber(t, s.address(), protocol, 3).waitForResult(wire.ProbeMisconfigured)
	if !strings.Contains(o.Detail, "certificate is not trusted") || !strings.Contains(o.Detail, "caBundle") {
		t.Errorf("got detail %q, want it to say what to do about the certificate", o.Detail)
	}
}

func TestAServiceThatAnswersWithAnotherCodeIsSlow(t *testing.T) {
	t.Parallel()
	s := newFakeWebApp(t, (*httptest.Server).Start)
	w := startServiceProber(t, s.address(), s.newProbe(t), 3)
	w.waitForResult(wire.ProbeOK)
	s.statusCode.Store(http.StatusServiceUnavailable)
	o := w.waitForResult(wire.ProbeSlow)
	if want := "it answers 503"; !strings.Contains(o.Detail, want) {
		t.Errorf("detail %q, want %q in it", o.Detail, want)
	}
	s.statusCode.Store(http.StatusNoContent)
	w.waitForResult(wire.ProbeOK)
}

// fakeCredentials implements Credentials. The zero value means that the headers are still being read.
type fakeCredentials struct {
	headers     atomic.Pointer[http.Header]
	unavailable atomic.Pointer[probe.InconclusiveError]
	rejections  atomic.Int32
}

func (d *fakeCredentials) Headers() (http.Header, *probe.InconclusiveError) {
	if h := d.headers.Load(); h != nil {
		return *h, nil
	}
	return nil, d.unavailable.Load()
}

func (d *fakeCredentials) RecordAuthFailure(code int) *probe.InconclusiveError {
	d.rejections.Add(1)
	return &probe.InconclusiveError{Reason: fmt.Sprintf("it answers %d to that", code)}
}

func TestMissingCredentialsDoNotCountAsFailure(t *testing.T) {
	t.Parallel()
	s := newFakeWebApp(t, (*httptest.Server).Start)
	protocol, d := s.newProbe(t), &fakeCredentials{}
	protocol.Credentials = d
	d.unavailable.Store(&probe.InconclusiveError{Reason: "there is none"})
	w := startServiceProber(t, s.address(), protocol, 3)
	if o := w.waitForResult(wire.ProbeMisconfigured); o.Detail != "there is none" || o.PodHasAnswered {
		t.Errorf("without them: %+v", o)
	}
	if n := s.requests.Load(); n != 0 {
		t.Errorf("%d requests were sent without the headers", n)
	}

	d.headers.Store(&http.Header{"X-Use": {"secret"}})
	w.waitForResult(wire.ProbeOK)
	s.mu.Lock()
	if s.lastUseHeader != "secret" {
		t.Errorf("X-Use is %q, want that of the credentials", s.lastUseHeader)
	}
	s.mu.Unlock()

	s.statusCode.Store(http.StatusForbidden)
	if o := w.waitForResult(wire.ProbeMisconfigured); o.Detail != "it answers 403 to that" || !o.PodHasAnswered || d.rejections.Load() == 0 {
		t.Errorf("where they are refused: %+v", o)
	}
	s.statusCode.Store(http.StatusOK)
	w.waitForResult(wire.ProbeOK)
	fault := time.Now()
	s.hang()
	assertNotTooEarly(t, w.waitForResult(wire.ProbeHung), fault, wire.MinHangTimeout)
}

// Even if a pod can't be judged, the probe must notice that it is gone.
func TestClosedPortIsDetectedWithoutCredentials(t *testing.T) {
	t.Parallel()
	s := newFakeWebApp(t, (*httptest.Server).Start)
	protocol, d := s.newProbe(t), &fakeCredentials{}
	protocol.Credentials = d
	d.unavailable.Store(&probe.InconclusiveError{Reason: "there is none"})
	w := startServiceProber(t, s.address(), protocol, 3)
	w.waitForResult(wire.ProbeMisconfigured)
	s.Listener.Close()
	w.waitForResult(wire.ProbeRefused)
}

func TestClosedPortIsReportedAsRefused(t *testing.T) {
	t.Parallel()
	s := newFakeWebApp(t, (*httptest.Server).Start)
	w := startServiceProber(t, s.address(), s.newProbe(t), 3)
	w.waitForResult(wire.ProbeOK)
	s.Listener.Close()
	s.CloseClientConnections()
	w.waitForResult(wire.ProbeRefused)
}

// The kernel accepts connections until the queue is full. After that it drops SYNs, like a firewall that
// blocks the probe. So only unanswered connections in the queue count against the pod.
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
			w := startServiceProber(t, l.Addr().String(), &TCPProbe{Send: []byte("PING\n"), Expect: []byte("+PONG\n")}, 1)
			if o := w.waitFor("it is noticed", func(o wire.Observation) bool { return o.Result != wire.ProbeOK }); o.Result != c.want || !strings.Contains(o.Detail, c.detail) {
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
	w := startServiceProber(t, l.Addr().String(), &TCPProbe{Send: []byte("are you there?\n"), Expect: []byte("yes")}, 3)
	t.Cleanup(func() { l.Close() })
	w.waitForResult(wire.ProbeOK)
	hanging.Store(true)
	w.waitForResult(wire.ProbeHung)
	hanging.Store(false)
	w.waitForResult(wire.ProbeOK)
}

func TestGRPCServiceReportsHealthStatus(t *testing.T) {
	t.Parallel()
	l := listen(t, 128)
	s, h := grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(s, h)
	h.SetServingStatus("chat", healthpb.HealthCheckResponse_SERVING)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	w := startServiceProber(t, l.Addr().String(), &GRPCProbe{Address: l.Addr().String(), Service: "chat"}, 3)
	w.waitForResult(wire.ProbeOK)
	h.SetServingStatus("chat", healthpb.HealthCheckResponse_NOT_SERVING)
	if o := w.waitForResult(wire.ProbeSlow); !strings.Contains(o.Detail, "NOT_SERVING") {
		t.Errorf("detail %q", o.Detail)
	}
	h.SetServingStatus("chat", healthpb.HealthCheckResponse_SERVING)
	w.waitForResult(wire.ProbeOK)

	other := startServiceProber(t, l.Addr().String(), &GRPCProbe{Address: l.Addr().String(), Service: "voice"}, 3)
	if o := other.waitForResult(wire.ProbeMisconfigured); !strings.Contains(o.Detail, "doesn't know the probe's service") {
		t.Errorf("detail %q", o.Detail)
	}
}

// However many observers there are, and whether the pod answers or hangs, it must receive at
// most six requests per second, on at most six new connections.
func TestServicesAreAskedSixTimesASecondAtMost(t *testing.T) {
	t.Parallel()
	for _, observers := range []int{1, 3, 9} {
		for _, hangs := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d observers, hangs: %v", observers, hangs), func(t *testing.T) {
				t.Parallel()
				s := newFakeWebApp(t, (*httptest.Server).Start)
				if hangs {
					s.hang()
				}
				began := time.Now()
				var all []*observationRecorder
				for range observers {
					all = append(all, startServiceProber(t, s.address(), s.newProbe(t), observers))
				}
				const seconds = 6
				for _, w := range all {
					w.waitFor("some seconds of questions", func(wire.Observation) bool { return time.Since(began) > seconds*time.Second })
				}
				requests, opened := s.requests.Load(), s.connsOpened.Load()
				took := time.Since(began).Seconds()
				limit := int32(took*wire.MaxProbesPerSecond) + int32(2*observers) // all observers send their first requests at once
				t.Logf("%d requests on %d connections in %.1f s", requests, opened, took)
				if requests > limit || opened > limit || requests == 0 {
					t.Errorf("%d requests on %d connections in %.1f s, want at most %d", requests, opened, took, limit)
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
		name          string
		answeredAfter time.Duration // how long after the lost request another one is answered
		wantDropped   bool
	}{
		{"not while it may still be answered", minRequestTimeout - 1, false},
		{"once others have been answered for long", minRequestTimeout, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := &serviceProbeDriver{Prober: &Prober{cfg: Config{Limits: testLimits, StallDetector: &report.StallDetector{}, Metrics: metrics}, evidence: probe.NewEvidence(begun)}}
			ask := func(id int, now time.Time) *serviceConn {
				l := &serviceConn{id: id, dialedAt: now, cancel: func() {}, sendRequestSignal: make(chan struct{}, 1)}
				p.evidence.RecordDial(id, now, now, probe.DialConnected, probe.TCPStats{})
				p.sendOnPersistentConn(l, now)
				return l
			}
			p.persistentConn = ask(1, begun)
			now := begun.Add(c.answeredAfter)
			other := ask(2, now.Add(-ms))
			p.singleRequestConns = []*serviceConn{other}
			p.handleResult(other, nil, now, now)
			if (p.persistentConn == nil) != c.wantDropped {
				t.Fatalf("forgone: %v, want %v", p.persistentConn == nil, c.wantDropped)
			}
			if j := p.evidence.Judge(testLimits, probe.Judgement{}, now); (j.Result == wire.ProbeHung) == c.wantDropped {
				t.Errorf("then the server is %q", j.Result)
			}
		})
	}
}
