package prober

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	grpckeepalive "google.golang.org/grpc/keepalive"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// startTCPApp runs an application that calls serve for each connection.
func startTCPApp(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	l := listen(t, 128)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()
	return l.Addr().String()
}

// respondWith returns a handler that answers one HTTP request with text.
func respondWith(text string) func(net.Conn) {
	return func(conn net.Conn) {
		if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
			_, _ = io.WriteString(conn, text)
		}
	}
}

// probeOnce sends one probe request on a new connection.
func probeOnce(t *testing.T, protocol Protocol, address string) error {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ask, err := protocol.Open(t.Context(), conn)
	if err != nil {
		return err
	}
	return ask(t.Context())
}

func TestHTTPAnswersAreClassified(t *testing.T) {
	t.Parallel()
	const good, long = "", 200 << 10
	for _, c := range []struct {
		name, answer string
		// refusal is part of the reason why the application can't be judged, and failure part of the
		// error that it reports.
		refusal, failure string
	}{
		{"early hints come before the answer", "HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", good, good},
		{"several 1xx come before the answer", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n", good, good},
		{"HTTP/1.0 without a length", "HTTP/1.0 200 OK\r\n\r\nwell", good, good},
		{"chunks with trailers", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum\r\n\r\n2\r\nok\r\n0\r\nX-Sum: 1\r\n\r\n", good, good},
		{"more than is read", fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", long, strings.Repeat("a", long)), good, good},
		{"a redirect to https", "HTTP/1.1 301 Moved Permanently\r\nLocation: https://web.example/\r\n\r\n", good, good},
		{"no credential", "HTTP/1.1 401 Unauthorized\r\n\r\n", "it answers 401 Unauthorized: set servers.probe.http.path to a path that needs no credential", good},
		{"no such path", "HTTP/1.1 404 Not Found\r\n\r\n", "set servers.probe.http.path to a path that exists", good},
		{"too many requests", "HTTP/1.1 429 Too Many Requests\r\nRetry-After: 1\r\n\r\n", "limits the rate of requests", good},
		{"another host", "HTTP/1.1 400 Bad Request\r\n\r\n", "servers.probe.http.host", good},
		{"plain text on its port for TLS", "HTTP/1.1 400 Bad Request\r\n\r\nThe plain HTTP request was sent to HTTPS port", "Set servers.probe.http.tls", good},
		{"a TLS alert", "\x15\x03\x01\x00\x02\x02\x46", "it speaks TLS: set servers.probe.http.tls", good},
		{"another protocol", "SSH-2.0-OpenSSH_9.2\r\n", `can't be understood`, good},
		{"nothing", "", "If a service mesh requires mutual TLS", good},
		{"busy", "HTTP/1.1 503 Service Unavailable\r\nRetry-After: 5\r\n\r\n", good, "it answers 503"},
		{"an error", "HTTP/1.0 500 Oops\r\n\r\n", good, "it answers 500"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			err := probeOnce(t, &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{200, 399}}}, startTCPApp(t, respondWith(c.answer)))
			inconclusive, _ := errors.AsType[*probe.InconclusiveError](err)
			if (inconclusive != nil) != (c.refusal != good) || isApplicationError(err) != (c.failure != good) || !strings.Contains(fmt.Sprint(err), c.refusal+c.failure) {
				t.Errorf("%v; want %q", err, c.refusal+c.failure)
			}
		})
	}
}

func TestErrorNamesTargetOfRedirect(t *testing.T) {
	t.Parallel()
	address := startTCPApp(t, respondWith("HTTP/1.1 302 Found\r\nLocation: https://login.example/in?state=4711\r\n\r\n"))
	err := probeOnce(t, &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{200, 200}}}, address)
	if want := `it redirects to "https://login.example/in". Set servers.probe.http.path`; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%v; want %q", err, want)
	}
}

// Some applications only accept HEAD, some only GET, and some send too much after a GET.
func TestHTTPProbeChoosesGETOrHEAD(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name          string
		get, head     int
		large         bool
		first, second string // methods of the first and the second request
	}{
		{"a server that supports only HEAD", http.StatusMethodNotAllowed, http.StatusOK, false, "", http.MethodHead},
		{"a server with long answers", http.StatusOK, http.StatusOK, true, http.MethodGet, http.MethodHead},
		{"a server with long answers that doesn't support HEAD", http.StatusOK, http.StatusNotImplemented, true, http.MethodGet, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var last atomic.Value
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				last.Store(r.Method)
				w.Header().Set("Allow", http.MethodHead)
				if r.Method == http.MethodHead {
					w.WriteHeader(c.head)
					return
				}
				w.WriteHeader(c.get)
				if c.large {
					_, _ = io.WriteString(w, strings.Repeat("a", 2*maxAnswerBytes))
				}
			}))
			defer s.Close()
			protocol := &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{200, 200}}}
			for i, method := range []string{c.first, c.second} {
				err := probeOnce(t, protocol, s.Listener.Addr().String())
				if method == "" && !errors.Is(err, errRetryLater) || method != "" && (err != nil || last.Load() != method) {
					t.Errorf("request %d by %v: got error %v, want an answer to %q", i, last.Load(), err, method)
				}
			}
			if err := probeOnce(t, protocol, s.Listener.Addr().String()); err != nil {
				t.Errorf("the next request: %v", err)
			}
		})
	}
}

func TestErrorExplainsFailedTLSHandshake(t *testing.T) {
	t.Parallel()
	serve := func(change func(*tls.Config)) string {
		s := httptest.NewUnstartedServer(http.NotFoundHandler())
		s.TLS = &tls.Config{}
		change(s.TLS)
		s.Config.ErrorLog = nil
		s.StartTLS()
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	plain := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(plain.Close)
	for _, c := range []struct{ name, address, want string }{
		{"a client certificate", serve(func(c *tls.Config) { c.ClientAuth = tls.RequireAnyClientCert }), "it requires a client certificate"},
		{"a client certificate, with TLS 1.2", serve(func(c *tls.Config) { c.ClientAuth, c.MaxVersion = tls.RequireAnyClientCert, tls.VersionTLS12 }), "it requires a client certificate"},
		{"another protocol", serve(func(c *tls.Config) { c.NextProtos = []string{"mqtt"} }), "it refuses the TLS connection (tls: no application protocol)"},
		{"no TLS at all", plain.Listener.Addr().String(), "it doesn't speak TLS on servers.port"},
	} {
		t.Run(c.name, func(t *testing.T) {
			err := probeOnce(t, &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{404, 404}}, TLS: &tls.Config{InsecureSkipVerify: true}}, c.address)
			if inconclusive, ok := errors.AsType[*probe.InconclusiveError](err); !ok || !strings.Contains(inconclusive.Reason, c.want) {
				t.Errorf("%v; want %q", err, c.want)
			}
		})
	}
}

// MariaDB sends an error to clients that it has blocked, and closes the connection. Redis sends an error and
// keeps the connection open.
func TestErrorQuotesUnexpectedTCPAnswer(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, answer string
		ends         bool
	}{
		{"and closes the connection", "E\x00\x00\x00\xffj\x04Host '10.0.0.1' is blocked because of many connection errors; unblock with 'mariadb-admin flush-hosts'", true},
		{"and waits", "-NOAUTH Authentication required.\r\n", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			address := startTCPApp(t, func(conn net.Conn) {
				_, _ = io.WriteString(conn, c.answer)
				if !c.ends {
					_, _ = io.Copy(io.Discard, conn)
				}
			})
			err := probeOnce(t, &TCPProbe{Send: []byte("PING\r\n"), Expect: []byte("+PONG")}, address)
			text := strings.TrimSpace(c.answer[strings.IndexAny(c.answer, "H-"):])
			if inconclusive, ok := errors.AsType[*probe.InconclusiveError](err); !ok || !inconclusive.PodAnswered || !strings.Contains(inconclusive.Reason, text) {
				t.Errorf("%v; want a quotation of %q", err, text)
			}
		})
	}
}

func TestATCPApplicationThatHangsAfterItsGreetingIsHung(t *testing.T) {
	t.Parallel()
	var hangs atomic.Bool
	address := startTCPApp(t, func(conn net.Conn) {
		_, _ = io.WriteString(conn, "220 ready\r\n")
		lines := bufio.NewScanner(conn)
		if lines.Scan() && !hangs.Load() {
			_, _ = io.WriteString(conn, "250 fine\r\n")
			return
		}
		_, _ = io.Copy(io.Discard, conn)
		<-t.Context().Done()
	})
	w := startServiceProber(t, address, &TCPProbe{Send: []byte("NOOP\r\n"), Expect: []byte("250")}, 3)
	w.waitForResult(wire.ProbeOK)
	hangs.Store(true)
	w.waitForResult(wire.ProbeHung)
}

func TestRateLimitedProbeDoesNotMeanOverload(t *testing.T) {
	t.Parallel()
	var n atomic.Int32
	address := startTCPApp(t, func(conn net.Conn) {
		if n.Add(1)%3 == 1 {
			respondWith("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")(conn)
			return
		}
		respondWith("HTTP/1.1 429 Too Many Requests\r\nContent-Length: 0\r\n\r\n")(conn)
	})
	w := startServiceProber(t, address, &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{200, 399}}}, 1)
	w.waitFor("the login is refused", func(o wire.Observation) bool { return o.Result == wire.ProbeMisconfigured && o.PodHasAnswered })
	began, changes, last := time.Now(), 0, wire.ProbeMisconfigured
	w.waitFor("some more questions", func(o wire.Observation) bool {
		if o.Result != last {
			changes, last = changes+1, o.Result
		}
		if o.Result != wire.ProbeOK && o.Result != wire.ProbeMisconfigured {
			t.Errorf("%s: %s", o.Result, o.Detail)
		}
		return time.Since(began) > 3*time.Second
	})
	if changes > 4 { // each change is written to etcd
		t.Errorf("the band changed %d times", changes)
	}
}

// A service mesh that requires mutual TLS resets plain connections. But if the application is silent, it
// hangs.
func TestAServiceThatResetsConnectionsIsNotGone(t *testing.T) {
	t.Parallel()
	var mode atomic.Int32 // 0: answers, 1: resets, 2: is silent
	address := startTCPApp(t, func(conn net.Conn) {
		switch mode.Load() {
		case 0:
			respondWith("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")(conn)
		case 1:
			_ = conn.(*net.TCPConn).SetLinger(0)
		default:
			_, _ = io.Copy(io.Discard, conn)
			<-t.Context().Done()
		}
	})
	w := startServiceProber(t, address, &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{200, 399}}}, 3)
	w.waitForResult(wire.ProbeOK)
	mode.Store(1)
	if o := w.waitFor("it is noticed", func(o wire.Observation) bool { return o.Result != wire.ProbeOK }); o.Result != wire.ProbeMisconfigured || !strings.Contains(o.Detail, "mutual TLS") {
		t.Errorf("%s: %s", o.Result, o.Detail)
	}
	mode.Store(2)
	w.waitForResult(wire.ProbeHung)
}

// startSingleWorkerApp runs a web server such as Python's http.server: it serves one connection at a time,
// until the client closes it.
func startSingleWorkerApp(t *testing.T) string {
	t.Helper()
	l := listen(t, 5)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			for r := bufio.NewReader(conn); ; {
				req, err := http.ReadRequest(r)
				if err != nil {
					break
				}
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
				if req.Close {
					break
				}
			}
			conn.Close()
		}
	}()
	return l.Addr().String()
}

func TestProbesDoNotBlockApplicationWithOneWorker(t *testing.T) {
	t.Parallel()
	address := startSingleWorkerApp(t)
	var all []*observationRecorder
	for range 3 {
		all = append(all, startServiceProber(t, address, &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{200, 399}}}, 3))
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: waitTimeout}
	asks := time.NewTicker(10 * time.Millisecond)
	defer asks.Stop()
	for began := time.Now(); time.Since(began) < 3*time.Second; <-asks.C {
		resp, err := client.Get("http://" + address)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	for _, w := range all {
		w.waitForResult(wire.ProbeOK)
	}
}

// A connection that a probe abandons still takes the place of a client in the accept queue.
func TestObserverKeepsOneConnectionToSilentApplication(t *testing.T) {
	t.Parallel()
	l := listen(t, 128).(*net.TCPListener)
	defer l.Close()
	const observers = 3
	began := time.Now()
	var all []*observationRecorder
	for range observers {
		all = append(all, startServiceProber(t, l.Addr().String(), &HTTPProbe{Address: "web", Path: "/", SuccessCodes: StatusCodes{{200, 399}}}, observers))
	}
	for _, w := range all {
		w.waitFor("it has been silent for long", func(wire.Observation) bool { return time.Since(began) > halfCloseAfter+2*time.Second })
	}
	if err := l.SetDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	waiting := 0
	for {
		conn, err := l.Accept()
		if err != nil {
			break
		}
		defer conn.Close()
		waiting++
	}
	if waiting != observers {
		t.Errorf("%d connections of %d observers wait", waiting, observers)
	}
}

// Applications may close connections of a certain age (MaxConnectionAge in gRPC). This doesn't mean that
// they refuse the probe.
func TestGRPCApplicationMayCloseOldConnections(t *testing.T) {
	t.Parallel()
	l := listen(t, 128)
	s, h := grpc.NewServer(grpc.KeepaliveParams(grpckeepalive.ServerParameters{MaxConnectionAge: 500 * time.Millisecond, MaxConnectionAgeGrace: 100 * time.Millisecond})), health.NewServer()
	healthpb.RegisterHealthServer(s, h)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	w := startServiceProber(t, l.Addr().String(), &GRPCProbe{Address: l.Addr().String()}, 1)
	w.waitForResult(wire.ProbeOK)
	began := time.Now()
	w.waitFor("some connections have ended", func(o wire.Observation) bool {
		if o.Result == wire.ProbeMisconfigured || o.Result == wire.ProbeRefused { // the application may be slow on a busy machine
			t.Errorf("%s: %s", o.Result, o.Detail)
		}
		return time.Since(began) > 4*time.Second
	})
}

func isApplicationError(err error) bool {
	_, wrong := errors.AsType[*ApplicationError](err)
	return wrong
}
