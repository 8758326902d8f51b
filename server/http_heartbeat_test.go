package server_test

import (
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

func withHTTPListener(c *server.Config) { c.ListenBeats = "127.0.0.1:0" }

// httpResult is the response to a heartbeat by HTTP.
type httpResult struct {
	status     int
	header     http.Header
	Server     string
	Interval   int64
	Lease      int64
	Reason     string
	RetryAfter int64
	Servers    []struct{ Address string }
	Error      string
	Warning    string
}

// httpTestClient sends heartbeats by HTTP.
type httpTestClient struct {
	t          *testing.T
	httpClient *http.Client
	baseURL    string
	token      string
	// origin is the origin of a web page. preflightMethod is the method for which the browser first asks for
	// permission.
	origin, preflightMethod string
}

func newHTTPClient(t *testing.T, url, token string, config *tls.Config) *httpTestClient {
	t.Helper()
	transport := &http.Transport{TLSClientConfig: config}
	t.Cleanup(transport.CloseIdleConnections)
	return &httpTestClient{t: t, httpClient: &http.Client{Transport: transport, Timeout: testTimeout}, baseURL: url, token: token}
}

func httpClientFor(t *testing.T, at *testServer, token string) *httpTestClient {
	t.Helper()
	return newHTTPClient(t, "http://"+at.AddrOf(transport.HTTP).String(), token, nil)
}

// request sends a request, and repeats it if the server asks for that: a busy machine may have stalled
// the server for a moment.
func (r *httpTestClient) request(method, path, body string) (b httpResult) {
	r.t.Helper()
	eventually(r.t, "an answer", func() bool {
		b = r.requestOnce(method, path, body)
		return b.Reason != "starting"
	})
	return b
}

func (r *httpTestClient) requestOnce(method, path, body string) httpResult {
	r.t.Helper()
	req, err := http.NewRequestWithContext(r.t.Context(), method, r.baseURL+path, strings.NewReader(body))
	if err != nil {
		r.t.Fatal(err)
	}
	if r.token != "" {
		req.Header.Set("Authorization", "Bearer "+r.token)
	}
	if r.origin != "" {
		req.Header.Set("Origin", r.origin)
	}
	if r.preflightMethod != "" {
		req.Header.Set("Access-Control-Request-Method", r.preflightMethod)
	}
	resp, err := r.httpClient.Do(req)
	if err != nil {
		r.t.Fatalf("%s %s: %v", method, path, err)
	}
	defer resp.Body.Close()
	b := httpResult{status: resp.StatusCode, header: resp.Header}
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Fatal(err)
	}
	if len(raw) > 0 && resp.Header.Get("Content-Type") == "application/json" {
		if err := json.Unmarshal(raw, &b); err != nil {
			r.t.Fatalf("%s %s: %s: %v", method, path, raw, err)
		}
	}
	return b
}

func (r *httpTestClient) sendHeartbeat(client, body string) httpResult {
	r.t.Helper()
	return r.request(http.MethodPut, "/v1/beats/im/phone/"+client, body)
}

func TestHTTPHeartbeatsKeepSession(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a := startServer(t, etcd.Endpoints(), "a", withHTTPListener)
	alice := httpClientFor(t, a, "alice")
	if got := alice.sendHeartbeat("c", `{"interval":30000,"attributes":{"by":"curl"},"more":1}`); got.status != 200 || got.Server != a.name ||
		got.Interval != 30000 || got.Lease != 50000 || got.header.Get("Content-Type") != "application/json" {
		t.Fatalf("got the answer %+v", got)
	}
	awaitOnline(t, a, "phone", "c")
	s, revision := readSession(t, a.store, "phone", "c")
	if s.Principal != "alice" || s.HeartbeatIntervalMillis != 30000 || s.Attributes["by"] != "curl" {
		t.Errorf("got record %+v, want that of alice's heartbeat", s)
	}
	for range 20 { // a heartbeat changes nothing in the store
		if got := alice.sendHeartbeat("c", `{"interval":30000}`); got.status != 200 {
			t.Fatalf("got the answer %+v", got)
		}
	}
	if got := alice.request(http.MethodPut, "/v1/beats/im/phone/c?interval=1s", ""); got.status != 200 || got.Interval != 5000 {
		t.Errorf("an interval below the minimum: got %+v, want 5000 ms", got)
	}
	eventually(t, "another interval is recorded", func() bool { s, _ := readSession(t, a.store, "phone", "c"); return s.HeartbeatIntervalMillis == 5000 })
	if _, now := readSession(t, a.store, "phone", "c"); now <= revision {
		t.Errorf("the new interval wasn't written: the record was at revision %d, and is at %d", revision, now)
	}
	if all := sessionHistory(t, etcd.Client(), "phone", "c"); len(all) != 2 {
		t.Errorf("%d records were written, want 2: %+v", len(all), all)
	}
	if got := alice.sendHeartbeat("c", ""); got.Interval != 60000 {
		t.Errorf("without an interval: got %+v, want the maximum of 60000 ms", got)
	}
	alice.sendHeartbeat("c", `{"attributes":{"by":"another"}}`)
	eventually(t, "other attributes are recorded", func() bool {
		alice.sendHeartbeat("c", "") // if the server stalled, it waits for a heartbeat
		s, _ := readSession(t, a.store, "phone", "c")
		return s.Attributes["by"] == "another"
	})

	// MQTT and HTTP can take over each other's session.
	c := mustConnect(t, a.addr(), withClientID("c"))
	if got := alice.request(http.MethodDelete, "/v1/beats/im/phone/c", ""); got.status != http.StatusConflict {
		t.Errorf("DELETE of a connected client: got %+v, want 409", got)
	}
	if got := alice.sendHeartbeat("c", ""); got.status != 200 {
		t.Errorf("got the answer %+v", got)
	}
	if d := c.awaitDisconnect(t); d.ReasonCode != 0x8e {
		t.Errorf("got DISCONNECT %#x, want session taken over", d.ReasonCode)
	}
	bob := httpClientFor(t, a, "bob")
	if got := bob.sendHeartbeat("c", ""); got.status != http.StatusForbidden || got.Reason != "principal" {
		t.Errorf("a heartbeat by another principal: got %+v, want 403", got)
	}
	if got := bob.request(http.MethodDelete, "/v1/beats/im/phone/c", ""); got.status != http.StatusForbidden {
		t.Errorf("DELETE by another principal: got %+v, want 403", got)
	}

	if got := alice.request(http.MethodDelete, "/v1/beats/im/phone/c", ""); got.status != http.StatusNoContent {
		t.Errorf("DELETE: %+v", got)
	}
	eventually(t, "the client is recorded as left", func() bool { s, _ := readSession(t, a.store, "phone", "c"); return s.Offline && s.LastSeen == s.Since })
	if got := alice.request(http.MethodDelete, "/v1/beats/im/phone/c", ""); got.status != http.StatusNotFound {
		t.Errorf("DELETE of an offline client: got %+v, want 404", got)
	}
}

func TestHTTPClientGoesOfflineAfterLease(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener)
	r := httpClientFor(t, a, "alice")
	eventually(t, "the client is online", func() bool { // one lease may end before a slow etcd has the record
		if got := r.request(http.MethodPut, "/v1/beats/im/quick/c", `{"interval":1000}`); got.status != 200 || got.Lease != 2000 {
			t.Fatalf("got the answer %+v", got)
		}
		s, _ := readSession(t, a.store, "quick", "c")
		return s.Incarnation == a.config.Incarnation && !s.Offline
	})
	r.httpClient.CloseIdleConnections() // the session doesn't depend on the connection
	eventually(t, "the client is offline", func() bool {
		s, _ := readSession(t, a.store, "quick", "c")
		return s.Offline && s.LastSeen < s.Since
	})
}

func TestHTTPClientMovesToAnotherServer(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a", withHTTPListener), startServer(t, etcd.Endpoints(), "b", withHTTPListener)
	toA, toB := httpClientFor(t, a, "alice"), httpClientFor(t, b, "alice")
	for range 2 {
		for _, to := range []struct {
			*httpTestClient
			at, from *testServer
		}{{toA, a, b}, {toB, b, a}} {
			eventually(t, "the client is online at "+to.at.name, func() bool { // a server that didn't know the last record needs another heartbeat
				if got := to.sendHeartbeat("c", ""); got.status != 200 {
					t.Fatalf("got the answer %+v", got)
				}
				s, _ := readSession(t, to.at.store, "phone", "c")
				return s.Incarnation == to.at.config.Incarnation && !s.Offline
			})
			eventually(t, to.from.name+" has no session left", func() bool { return to.from.metricValue("rollcall_server_sessions", "kind", "client") == 0 })
		}
	}
	if s, _ := readSession(t, b.store, "phone", "c"); s.Offline {
		t.Error("the client was recorded offline, though it sends heartbeats")
	}
}

func TestInvalidHTTPHeartbeatsAreRefused(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener, func(c *server.Config) { c.SessionsPerPresence = 1 })
	if got := httpClientFor(t, a, "alice").request(http.MethodPut, "/v1/beats/im/late/first", ""); got.status != 200 {
		t.Fatalf("got the answer %+v", got)
	}
	for _, c := range []struct {
		name, token, path, body string
		status                  int
		reason                  string
	}{
		{"no credential", "", "im/phone/c", "", 401, "credentials"},
		{"an unknown credential", "mallory", "im/phone/c", "", 401, "credentials"},
		{"no right to connect", "nobody", "im/phone/c", "", 403, "unauthorized"},
		{"an unknown Presence", "alice", "im/fax/c", "", 404, "presence"},
		{"too long a client ID", "alice", "im/phone/" + strings.Repeat("a", 513), "", 400, "client-id"},
		{"a client ID in Latin-1", "alice", "im/phone/werkstatt-%F6", "", 400, "client-id"},
		{"a client ID that the server uses itself", "alice", "im/phone/%00current", "", 400, "client-id"},
		{"a Presence of servers", "alice", "rollcall-system/servers/c", "", 403, "unauthorized"},
		{"a body that isn't an object", "alice", "im/phone/c", "[]", 400, "payload"},
		{"a body that is too long", "alice", "im/phone/c", `{"attributes":{"a":"` + strings.Repeat("x", 5000) + `"}}`, 400, "payload"},
		{"a negative interval", "alice", "im/phone/c", `{"interval":-1}`, 400, "payload"},
		{"the longest interval that fits 64 bits", "alice", "im/phone/c", `{"interval":9223372036854775807}`, 400, "payload"},
		{"an interval without a unit", "alice", "im/phone/c?interval=30", "", 400, "payload"},
		{"one session more than a Presence may have", "alice", "im/late/second", "", 503, "presence-full"},
	} {
		before := a.refusalCount(c.reason)
		got := httpClientFor(t, a, c.token).request(http.MethodPut, "/v1/beats/"+c.path, c.body)
		if got.status != c.status || got.Reason != c.reason || a.refusalCount(c.reason) != before+1 {
			t.Errorf("%s: got %d for %q, want %d for %q, counted once", c.name, got.status, got.Reason, c.status, c.reason)
		}
		if wait := got.header.Get("Retry-After"); (wait != "") != (c.status == 503) {
			t.Errorf("%s: Retry-After is %q", c.name, wait)
		}
	}
	if got := a.metricValue("rollcall_server_sessions", "kind", "client"); got != 1 {
		t.Errorf("got %v sessions, want 1", got)
	}
	if c := connectMQTT5(t, a.addr(), withUserName("im/late"), withClientID("second")); c.connectErr == nil || c.connack.ReasonCode != 0x97 {
		t.Errorf("one session more by MQTT: got %+v, want quota exceeded", c.connack)
	}
	mustConnect(t, a.addr(), withUserName("im/late"), withClientID("first")) // this client has a session already
}

func TestDrainingServerRedirectsHTTPHeartbeats(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a", withHTTPListener), startServer(t, etcd.Endpoints(), "b", withHTTPListener)
	alice := httpClientFor(t, a, "alice")
	want := b.AddrOf(transport.HTTP).String()
	eventually(t, "the servers know of each other", func() bool {
		got := alice.sendHeartbeat("c", "")
		return len(got.Servers) == 1 && got.Servers[0].Address == want
	})
	putDirective(t, becomeLeader(t, b.store), a, record.Directive{
		Failover: "im/f1", Drain: true, Targets: []record.MoveTarget{{Server: b.name, Address: b.addr(), Weight: 1}}, ClientsPerSecond: 100,
	})
	var got httpResult
	eventually(t, "heartbeats are refused", func() bool {
		got = alice.sendHeartbeat("c", "")
		return got.status == http.StatusServiceUnavailable
	})
	seconds, err := strconv.Atoi(got.header.Get("Retry-After"))
	if err != nil || seconds < 1 || got.Reason != "draining" || len(got.Servers) != 1 || got.Servers[0].Address != want {
		t.Errorf("got the answer %+v", got)
	}
	eventually(t, "the other server accepts the client", func() bool {
		if got := httpClientFor(t, b, "alice").sendHeartbeat("c", ""); got.status != 200 {
			t.Fatalf("got the answer %+v", got)
		}
		s, _ := readSession(t, b.store, "phone", "c")
		return s.Incarnation == b.config.Incarnation && !s.Offline
	})
}

func TestClientCertificateAllowsHTTPSHeartbeats(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	a := startServer(t, storetest.StartEtcd(t), "a", func(c *server.Config) {
		c.Authenticator, c.ListenBeatsTLS, c.TLS = &revokingAuthenticator{}, "127.0.0.1:0", p.server.ServerConfig(false)
	})
	r := newHTTPClient(t, "https://"+a.AddrOf(transport.HTTPS).String(), "", p.client.ClientConfig("rollcall"))
	reused := 0
	for range 5 {
		ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) {
			if i.Reused {
				reused++
			}
		}})
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, r.baseURL+"/v1/beats/im/phone/car-1", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := r.httpClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			t.Fatalf("got status %s", resp.Status)
		}
	}
	if reused != 4 {
		t.Errorf("%d of 5 requests reused a connection, want 4", reused)
	}
	awaitOnline(t, a, "phone", "car-1")
	if got := a.metricValue("rollcall_server_connections", "", ""); got != 1 {
		t.Errorf("got %v connections, want 1", got)
	}
	r.httpClient.CloseIdleConnections()
	eventually(t, "no connection is counted", func() bool { return a.metricValue("rollcall_server_connections", "", "") == 0 })
}

func TestHTTPListenerReadsProxyHeader(t *testing.T) {
	t.Parallel()
	addresses := &addressRecorder{}
	a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener, func(c *server.Config) {
		c.Authenticator, c.Listeners = addresses, map[transport.Listener]transport.Options{transport.HTTP: {Proxied: loopbackNetworks}}
	})
	ask := func(beginning []byte) string {
		conn, err := net.DialTimeout("tcp", a.AddrOf(transport.HTTP).String(), testTimeout)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(testTimeout))
		conn.Write(append(beginning, "PUT /v1/beats/im/phone/c HTTP/1.1\r\nHost: rollcall\r\nContent-Length: 0\r\n\r\n"...))
		b := make([]byte, 12)
		n, _ := io.ReadFull(conn, b)
		return string(b[:n])
	}
	if got := ask(proxyHeaderFor("203.0.113.7:54321")); got != "HTTP/1.1 200" || addresses.addressOf("c") != "203.0.113.7:54321" {
		t.Errorf("got %q for a client at %q, want 200 for 203.0.113.7:54321", got, addresses.addressOf("c"))
	}
	if got := ask(nil); got != "" {
		t.Errorf("without a PROXY header: got %q, want no answer", got)
	}
	eventually(t, "the refusal is counted", func() bool { return a.refusalCount("proxy") == 1 })
}

// Ordinary HTTP clients send bodies and headers of their own. These must not prevent
// heartbeats.
func TestOrdinaryHTTPClientsCanSendHeartbeats(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener)
	for _, c := range []struct {
		name, method, authorization, body string
		status                            int
		message                           string // the error or the warning
	}{
		{"PUT", "PUT", "Bearer alice", "", 200, ""},
		{"POST", "POST", "Bearer alice", "{}", 200, ""},
		{"a scheme in small letters", "POST", "bearer  alice ", "{}", 200, ""},
		{"the token as a password", "POST", "Basic " + base64.StdEncoding.EncodeToString([]byte("im/phone:alice")), "", 200, ""},
		{"the token as a user name", "POST", "Basic " + base64.StdEncoding.EncodeToString([]byte("alice:")), "", 200, ""},
		{"a byte-order mark", "POST", "Bearer alice", "\ufeff{}", 200, ""},
		{"numbers", "POST", "Bearer alice", `{"attributes":{"battery":80}}`, 200, ""},
		{"an attribute that is an object", "POST", "Bearer alice", `{"attributes":{"at":{"lat":1}}}`, 200, `attribute "at"`},
		{"too many attributes", "POST", "Bearer alice", `{"attributes":{"a":"` + strings.Repeat("x", 1100) + `"}}`, 200, "1024 bytes"},
		{"a form", "POST", "Bearer alice", "battery=80", 400, "must be a JSON object"},
		{"GET", "GET", "Bearer alice", "", 405, "with PUT or POST"},
		{"no credential", "POST", "", "", 401, "token"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := httpClientFor(t, a, "")
			req, err := http.NewRequestWithContext(t.Context(), c.method, r.baseURL+"/v1/beats/im/phone/c", io.NopCloser(strings.NewReader(c.body))) // chunked
			if err != nil {
				t.Fatal(err)
			}
			if c.authorization != "" {
				req.Header.Set("Authorization", c.authorization)
			}
			req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			req.Header.Set("Expect", "100-continue")
			resp, err := r.httpClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			var got httpResult
			if err := json.NewDecoder(resp.Body).Decode(&got); err != nil {
				t.Fatal(err)
			}
			if message := got.Error + got.Warning; resp.StatusCode != c.status || !strings.Contains(message, c.message) || (message != "") != (c.message != "") {
				t.Errorf("got %s with %+v, want %d with %q", resp.Status, got, c.status, c.message)
			}
			if c.status == 401 && len(resp.Header.Values("WWW-Authenticate")) != 2 {
				t.Errorf("WWW-Authenticate offers %q, want two schemes", resp.Header.Values("WWW-Authenticate"))
			}
		})
	}
	awaitOnline(t, a, "phone", "c")
	if got := httpClientFor(t, a, "alice").sendHeartbeat("c", `{"attributes":{"at":{}},"interval":7000}`); got.Interval != 7000 || got.Warning == "" {
		t.Errorf("an interval after invalid attributes: got %+v, want 7000 ms and a warning", got)
	}
	if got := httpClientFor(t, a, "alice").request(http.MethodPost, "/v1/beats/im/phone", ""); got.status != 404 || !strings.Contains(got.Error, "NAMESPACE/PRESENCE/CLIENT") {
		t.Errorf("a path without a client: got %+v, want 404 with the path's format", got)
	}
}
