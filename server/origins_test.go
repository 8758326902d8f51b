package server_test

import (
	"context"
	"encoding/json"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

const pageOrigin = "https://app.example.com"

func withAllowedOrigins(origins ...string) func(*server.Config) {
	return func(c *server.Config) { c.AllowedOrigins = append([]string{}, origins...) }
}

// fetchResult is what a web page learns about an answer.
type fetchResult struct {
	Request string
	Status  int
	Headers map[string]string
	Body    struct{ Interval, RetryAfter int64 }
	Failed  string
}

// fetchFromPage runs a web page that sends requests with fetch().
func fetchFromPage(t *testing.T, origin string, to *testServer) []fetchResult {
	t.Helper()
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("node is missing: install Node.js")
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "node", "testdata/browser.js", origin, "http://"+to.AddrOf(transport.HTTP).String(), "alice")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("node: %v: %s", err, stderr.String())
	}
	var all []fetchResult
	for d := json.NewDecoder(strings.NewReader(string(out))); d.More(); {
		var f fetchResult
		if err := d.Decode(&f); err != nil {
			t.Fatal(err)
		}
		all = append(all, f)
	}
	return all
}

func TestAllowedOriginCanSendHeartbeats(t *testing.T) {
	t.Parallel()
	for name, allowed := range map[string]string{"by its name": pageOrigin, "like all": "*"} {
		t.Run(name, func(t *testing.T) {
			a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener, withAllowedOrigins("https://other.example.com", allowed), func(c *server.Config) { c.SessionsPerPresence = 1 })
			httpClientFor(t, a, "alice").request(http.MethodPut, "/v1/beats/im/late/first", "")
			got := fetchFromPage(t, pageOrigin, a)
			for i, status := range []int{200, 200, 204, 401, 503} {
				if i >= len(got) || got[i].Status != status {
					t.Fatalf("got %+v, want status %d for request %d", got, status, i)
				}
			}
			if got[0].Body.Interval != 30000 {
				t.Errorf("the page can't read the answer: %+v", got[0])
			}
			if got[4].Headers["retry-after"] == "" || got[4].Body.RetryAfter == 0 {
				t.Errorf("the page doesn't learn when to try again: %+v", got[4])
			}
		})
	}
}

func TestRefusedOriginGetsSettingToChange(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener, withWebSocketListener, withAllowedOrigins("https://other.example.com"))
	for _, f := range fetchFromPage(t, pageOrigin, a) {
		if f.Failed == "" {
			t.Errorf("%s: the browser let the page read %+v", f.Request, f)
		}
	}
	const want = pageOrigin + " may not use this server: add this origin to --allowed-origins (Helm value server.allowedOrigins)"
	got := sendPreflight(t, a, pageOrigin)
	if got.status != http.StatusForbidden || got.Reason != "origin" || !strings.Contains(got.Error, want) {
		t.Errorf("the preflight request is answered with %+v", got)
	}
	if status, text := openWebSocketFrom(t, a, pageOrigin); status != http.StatusForbidden || !strings.Contains(text, want) {
		t.Errorf("the WebSocket is answered with %d %s", status, text)
	}
	if a.refusalCount("origin") == 0 {
		t.Error("the refusals aren't counted")
	}
}

// Without the setting, WebSocket accepts pages of all origins, and HTTP only those of the server's
// own host.
func TestAllowedOriginsApplyToHTTPAndWebSocket(t *testing.T) {
	t.Parallel()
	etcd := storetest.StartEtcd(t)
	for _, c := range []struct {
		name            string
		set             func(*server.Config)
		origin          string
		http, webSocket bool
	}{
		{"without the setting", func(*server.Config) {}, pageOrigin, false, true},
		{"no origin is allowed", withAllowedOrigins(), pageOrigin, false, false},
		{"another port", withAllowedOrigins(pageOrigin + ":8443"), pageOrigin, false, false},
		{"another scheme", withAllowedOrigins("http://app.example.com"), pageOrigin, false, false},
		{"a subdomain", withAllowedOrigins("https://example.com"), pageOrigin, false, false},
		{"with capitals, the default port and a slash", withAllowedOrigins("https://App.example.com:443/"), pageOrigin, true, true},
		{"an app's own scheme", withAllowedOrigins("capacitor://localhost"), "capacitor://localhost", true, true},
		{"a local file, with all origins allowed", withAllowedOrigins("*"), "null", true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := startServer(t, etcd, "a", withHTTPListener, withWebSocketListener, c.set)
			got := sendPreflight(t, a, c.origin)
			if allowed := got.header.Get("Access-Control-Allow-Origin"); (got.status == http.StatusNoContent && allowed != "") != c.http {
				t.Errorf("by HTTP: %d, %q is allowed", got.status, allowed)
			}
			if got.header.Get("Access-Control-Allow-Credentials") != "" {
				t.Error("the page may use credentials of the browser")
			}
			if status, _ := openWebSocketFrom(t, a, c.origin); (status == http.StatusSwitchingProtocols) != c.webSocket {
				t.Errorf("by WebSocket: %d", status)
			}
			// Behind an Ingress, web pages may have the same host as the server.
			own := "http://" + a.AddrOf(transport.WebSocket).String()
			if status, _ := openWebSocketFrom(t, a, own); status != http.StatusSwitchingProtocols {
				t.Errorf("a page from the server's own host: %d", status)
			}
		})
	}
}

// A browser sends a client certificate with the requests of any page.
func TestWildcardOriginCantUseClientCertificate(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	for allowed, want := range map[string]int{"*": http.StatusForbidden, pageOrigin: http.StatusOK} {
		a := startServer(t, storetest.StartEtcd(t), "a", withAllowedOrigins(allowed), func(c *server.Config) {
			c.Authenticator, c.ListenBeatsTLS, c.TLS = &revokingAuthenticator{}, "127.0.0.1:0", p.server.ServerConfig(false)
		})
		r := newHTTPClient(t, "https://"+a.AddrOf(transport.HTTPS).String(), "", p.client.ClientConfig("rollcall"))
		r.origin = pageOrigin
		if got := r.request(http.MethodPost, "/v1/beats/im/phone/car-1", ""); got.status != want {
			t.Errorf("with origin %s allowed: got %+v", allowed, got)
		}
	}
}

func TestParseOriginRefusesInvalidOrigins(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "app.example.com", "https://", "https://*.example.com", "https://app.example.com/path", "https://user@app.example.com", "null"} {
		if origin, err := server.ParseOrigin(text); err == nil {
			t.Errorf("%q is taken as %q", text, origin)
		}
	}
}

// sendPreflight sends the request with which a browser asks whether a page may send heartbeats.
func sendPreflight(t *testing.T, a *testServer, origin string) httpResult {
	t.Helper()
	r := httpClientFor(t, a, "")
	r.origin, r.preflightMethod = origin, http.MethodPut
	return r.request(http.MethodOptions, "/v1/beats/im/phone/c", "")
}

// openWebSocketFrom opens a WebSocket like a web page.
func openWebSocketFrom(t *testing.T, a *testServer, origin string) (status int, body string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	c, resp, err := websocket.Dial(ctx, "ws://"+a.AddrOf(transport.WebSocket).String(), //nolint:bodyclose // Dial replaces it
		&websocket.DialOptions{Subprotocols: []string{"mqtt"}, HTTPHeader: http.Header{"Origin": {origin}}})
	if err == nil {
		_ = c.CloseNow()
	}
	if resp == nil {
		t.Fatal(err)
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		b := make([]byte, 1024)
		n, _ := resp.Body.Read(b)
		body = string(b[:n])
	}
	return resp.StatusCode, body
}
