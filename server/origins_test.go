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

const page = "https://app.example.com"

func allowing(origins ...string) func(*server.Config) {
	return func(c *server.Config) { c.AllowedOrigins = append([]string{}, origins...) }
}

// fetched is what a web page learns about an answer.
type fetched struct {
	Request string
	Status  int
	Headers map[string]string
	Body    struct{ Interval, RetryAfter int64 }
	Failed  string
}

// fetch runs a web page that sends requests with fetch().
func fetch(t *testing.T, origin string, to *running) []fetched {
	t.Helper()
	if _, err := exec.LookPath("node"); err != nil {
		t.Skipf("SKIPPED: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "node", "testdata/browser.js", origin, "http://"+to.AddrOf(transport.HTTP).String(), "alice")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("node: %v: %s", err, stderr.String())
	}
	var all []fetched
	for d := json.NewDecoder(strings.NewReader(string(out))); d.More(); {
		var f fetched
		if err := d.Decode(&f); err != nil {
			t.Fatal(err)
		}
		all = append(all, f)
	}
	return all
}

func TestAllowedOriginCanSendHeartbeats(t *testing.T) {
	t.Parallel()
	for name, allowed := range map[string]string{"by its name": page, "like all": "*"} {
		t.Run(name, func(t *testing.T) {
			a := start(t, storetest.StartEndpoints(t), "a", onHTTP, allowing("https://other.example.com", allowed), func(c *server.Config) { c.SessionsPerPresence = 1 })
			byHTTP(t, a, "alice").ask(http.MethodPut, "/v1/beats/im/late/first", "")
			got := fetch(t, page, a)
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
	a := start(t, storetest.StartEndpoints(t), "a", onHTTP, onWeb, allowing("https://other.example.com"))
	for _, f := range fetch(t, page, a) {
		if f.Failed == "" {
			t.Errorf("%s: the browser let the page read %+v", f.Request, f)
		}
	}
	const want = page + " may not use this server: add this origin to --allowed-origins (Helm value server.allowedOrigins)"
	got := preflight(t, a, page)
	if got.status != http.StatusForbidden || got.Reason != "origin" || !strings.Contains(got.Error, want) {
		t.Errorf("the preflight request is answered with %+v", got)
	}
	if status, text := openFrom(t, a, page); status != http.StatusForbidden || !strings.Contains(text, want) {
		t.Errorf("the WebSocket is answered with %d %s", status, text)
	}
	if a.refused("origin") == 0 {
		t.Error("the refusals aren't counted")
	}
}

// Without the setting, WebSocket accepts pages of all origins, and HTTP only those of the server's
// own host.
func TestAllowedOriginsApplyToHTTPAndWebSocket(t *testing.T) {
	t.Parallel()
	etcd := storetest.StartEndpoints(t)
	for _, c := range []struct {
		name            string
		set             func(*server.Config)
		origin          string
		http, webSocket bool
	}{
		{"without the setting", func(*server.Config) {}, page, false, true},
		{"no origin is allowed", allowing(), page, false, false},
		{"another port", allowing(page + ":8443"), page, false, false},
		{"another scheme", allowing("http://app.example.com"), page, false, false},
		{"a subdomain", allowing("https://example.com"), page, false, false},
		{"with capitals, the default port and a slash", allowing("https://App.example.com:443/"), page, true, true},
		{"an app's own scheme", allowing("capacitor://localhost"), "capacitor://localhost", true, true},
		{"a local file, with all origins allowed", allowing("*"), "null", true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := start(t, etcd, "a", onHTTP, onWeb, c.set)
			got := preflight(t, a, c.origin)
			if allowed := got.header.Get("Access-Control-Allow-Origin"); (got.status == http.StatusNoContent && allowed != "") != c.http {
				t.Errorf("by HTTP: %d, %q is allowed", got.status, allowed)
			}
			if got.header.Get("Access-Control-Allow-Credentials") != "" {
				t.Error("the page may use credentials of the browser")
			}
			if status, _ := openFrom(t, a, c.origin); (status == http.StatusSwitchingProtocols) != c.webSocket {
				t.Errorf("by WebSocket: %d", status)
			}
			// Behind an Ingress, web pages may have the same host as the server.
			own := "http://" + a.AddrOf(transport.WebSocket).String()
			if status, _ := openFrom(t, a, own); status != http.StatusSwitchingProtocols {
				t.Errorf("a page from the server's own host: %d", status)
			}
		})
	}
}

// A browser sends a client certificate with the requests of any page.
func TestWildcardOriginCantUseClientCertificate(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	for allowed, want := range map[string]int{"*": http.StatusForbidden, page: http.StatusOK} {
		a := start(t, storetest.StartEndpoints(t), "a", allowing(allowed), func(c *server.Config) {
			c.Authenticator, c.ListenBeatsTLS, c.TLS = &doorman{}, "127.0.0.1:0", p.server.Server(false)
		})
		r := requests(t, "https://"+a.AddrOf(transport.HTTPS).String(), "", p.client.Client("rollcall"))
		r.origin = page
		if got := r.ask(http.MethodPost, "/v1/beats/im/phone/car-1", ""); got.status != want {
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

// preflight sends the request with which a browser asks whether a page may send heartbeats.
func preflight(t *testing.T, a *running, origin string) beaten {
	t.Helper()
	r := byHTTP(t, a, "")
	r.origin, r.preflight = origin, http.MethodPut
	return r.ask(http.MethodOptions, "/v1/beats/im/phone/c", "")
}

// openFrom opens a WebSocket like a web page.
func openFrom(t *testing.T, a *running, origin string) (status int, body string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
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
