package main

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/go-logr/logr"
	"k8s.io/client-go/rest"
)

// afterHeaders calls interrupt when the headers of an answer have arrived.
type afterHeaders struct {
	http.RoundTripper
	interrupt func()
}

func (t afterHeaders) RoundTrip(r *http.Request) (*http.Response, error) {
	defer t.interrupt()
	return t.RoundTripper.RoundTrip(r)
}

func TestClientGoLogsNoErrorForACancelledRequest(t *testing.T) {
	for _, tt := range []struct {
		name        string
		isCancelled bool
		level       slog.Level
		want        string
	}{
		{"a cancelled request is silent", true, slog.LevelInfo, ""},
		{"a cancelled request shows at the level debug", true, slog.LevelDebug, "level=DEBUG"},
		{"a broken connection is an error", false, slog.LevelInfo, "level=ERROR"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, "{")
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			}))
			defer api.Close()
			var log strings.Builder
			handler := quietCancellationHandler{slog.NewTextHandler(&log, &slog.HandlerOptions{Level: tt.level})}
			ctx, cancel := context.WithCancel(logr.NewContext(t.Context(), logr.FromSlogHandler(handler).WithValues("server", "web-0")))
			defer cancel()
			transport := afterHeaders{api.Client().Transport, api.CloseClientConnections}
			if tt.isCancelled {
				transport.interrupt = cancel
			}

			address := &url.URL{Scheme: "http", Host: api.Listener.Addr().String()}
			err := rest.NewRequestWithClient(address, "", rest.ClientContentConfig{}, &http.Client{Transport: transport}).Verb(http.MethodPatch).Do(ctx).Error()
			if got := log.String(); err == nil || !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
				t.Errorf("got the error %v and the log %q, want an error and a log with %q", err, got, tt.want)
			}
		})
	}
}
