package server_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

type sessionListPage struct {
	Server   string
	Sessions []struct {
		Namespace, Presence, Client string
		Since, LastBeat, Interval   int64
		Connected                   bool
	}
	Continue string
}

// getSessionPage requests a page of sessions.
func getSessionPage(t *testing.T, s *server.Server, token, query string) (sessionListPage, int) {
	t.Helper()
	r := httptest.NewRequest(http.MethodGet, "/sessions?"+query, nil)
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	w := httptest.NewRecorder()
	s.SessionsHandler().ServeHTTP(w, r)
	var l sessionListPage
	if w.Code == 200 {
		if err := json.Unmarshal(w.Body.Bytes(), &l); err != nil {
			t.Fatal(err)
		}
	}
	return l, w.Code
}

func TestSessionListNeedsWatchPermission(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withHTTPListener, withWatchAuthenticator)
	want := map[string]bool{}
	for i := range 25 {
		name := fmt.Sprintf("c-%d", i)
		mustConnect(t, a.addr(), withClientID(name))
		want[name] = true
	}
	if got := httpClientFor(t, a, "eve").sendHeartbeat("web-1", ""); got.status != 200 {
		t.Fatalf("answered with %+v", got)
	}
	mustConnect(t, a.addr(), withClientID("q"), withUserName("im/quick"), withKeepAlive(5))
	mustConnect(t, a.addr(), withClientID("probe"), withUserName("rollcall-system/nodes"), withToken("agent"), withUserProperty("rollcall-probe", "1"))

	for _, c := range []struct {
		name, token, query string
		status             int
		want               func(key string) bool // the key is "presence/client"
	}{
		{"all clients", "eve", "", 200, func(string) bool { return true }},
		{"clients of one Presence", "eve", "namespace=im&presence=phone", 200, func(k string) bool { return strings.HasPrefix(k, "phone/") }},
		{"a namespace without clients", "eve", "namespace=other", 200, func(string) bool { return false }},
		{"clients whose IDs have this prefix", "eve", "client=c-1", 200, func(k string) bool { return strings.Contains(k, "/c-1") }},
		{"four clients a page", "eve", "limit=4", 200, func(string) bool { return true }},
		{"no right to watch", "alice", "", 200, func(string) bool { return false }},
		{"an unknown credential", "mallory", "", 401, nil},
		{"no credential", "", "", 401, nil},
		{"a limit of 0", "eve", "limit=0", 400, nil},
		{"a limit that is too high", "eve", "limit=1001", 400, nil},
		{"an invalid page token", "eve", "continue=%2F", 400, nil},
	} {
		got := map[string]bool{}
		for query, pages := c.query, 0; ; pages++ {
			page, status := getSessionPage(t, a.Server, c.token, query)
			if status != c.status {
				t.Fatalf("%s: got status %d, want %d", c.name, status, c.status)
			}
			if c.query == "limit=4" && len(page.Sessions) > 4 {
				t.Errorf("%s: got %d sessions on a page, want at most 4", c.name, len(page.Sessions))
			}
			for _, s := range page.Sessions {
				key := s.Presence + "/" + s.Client
				if got[key] {
					t.Errorf("%s: %s is listed twice", c.name, key)
				}
				got[key] = true
				if s.Connected == (s.Client == "web-1") || s.Interval == 0 || s.Since == 0 || s.LastBeat < s.Since-1000 {
					t.Errorf("%s: %+v", c.name, s)
				}
			}
			if page.Continue == "" || pages > 100 {
				break
			}
			query = c.query + "&continue=" + page.Continue
		}
		expected := map[string]bool{}
		for _, k := range append(slices.Collect(maps.Keys(want)), "web-1") {
			if key := "phone/" + k; c.want != nil && c.want(key) {
				expected[key] = true
			}
		}
		if c.want != nil && c.want("quick/q") {
			expected["quick/q"] = true
		}
		if !maps.Equal(got, expected) {
			t.Errorf("%s: got %v, want %v", c.name, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(expected)))
		}
	}
	if got := newHTTPClient(t, "http://"+a.AddrOf(transport.HTTP).String(), "eve", nil).request(http.MethodGet, "/v1/sessions?limit=1", ""); got.status != 200 || got.Server != a.name {
		t.Errorf("on the listener for heartbeats: got %+v, want 200", got)
	}
}
