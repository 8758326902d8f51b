package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestStrangersGetOnlyHealthChecks(t *testing.T) {
	server := newStatusServer(newMetricsRegistry())
	server.setReadyCheck(func() error { return nil })
	server.handleProtected("GET /requests", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	const stranger, portForward = "10.0.0.2:40000", "127.0.0.1:40000"
	for _, tt := range []struct {
		from, path, token string
		want              int
	}{
		{stranger, "/healthz", "", http.StatusOK},
		{stranger, "/readyz", "", http.StatusOK},
		{stranger, "/metrics", "", http.StatusUnauthorized},
		{stranger, "/metrics", "unreviewed", http.StatusUnauthorized},
		{stranger, "/requests", "", http.StatusUnauthorized},
		{stranger, "/debug/pprof/", "", http.StatusNotFound},
		{portForward, "/metrics", "", http.StatusOK},
	} {
		r, w := httptest.NewRequest(http.MethodGet, tt.path, nil), httptest.NewRecorder()
		r.RemoteAddr = tt.from
		r.Header.Set("Authorization", "Bearer "+tt.token)
		server.ServeHTTP(w, r)
		if w.Code != tt.want {
			t.Errorf("%s from %s with the token %q: got %d, want %d", tt.path, tt.from, tt.token, w.Code, tt.want)
		}
	}
}
