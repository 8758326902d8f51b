package controllers

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func podAt(server *httptest.Server, app, component string) *corev1.Pod {
	port := int32(server.Listener.Addr().(*net.TCPAddr).Port)
	return &corev1.Pod{
		Labels: map[string]string{pods.NameLabel: app, pods.ComponentLabel: component},
		Spec:   corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: port}}}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "127.0.0.1"},
	}
}

func TestRelayAddsItsTokenOnlyForRollcallsRoutes(t *testing.T) {
	serve := func(handler http.HandlerFunc) *httptest.Server {
		server := httptest.NewServer(handler)
		t.Cleanup(server.Close)
		return server
	}
	echo := serve(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL, " ", r.Header.Get("Authorization")) })
	stopped := serve(http.NotFound)
	stopped.Close()
	severerAt := func(server *httptest.Server) *corev1.Pod {
		return podAt(server, pods.RollcallName, pods.SevererComponent)
	}
	all := map[string]*corev1.Pod{
		"severer": severerAt(echo), "foreign": podAt(echo, "shop", pods.ServerComponent), "dead": severerAt(stopped), "idle": severerAt(serve(http.NotFound)),
		"strict":      severerAt(serve(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })),
		"redirecting": severerAt(serve(func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, echo.URL, http.StatusFound) })),
	}
	tokenFile := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(tokenFile, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle(relayPattern, newRelay(relayConfig{FindPod: func(name string) *corev1.Pod { return all[name] }, TokenFile: tokenFile}))
	for _, tt := range []struct {
		path   string
		status int
		text   string
	}{
		{wire.TrafficRelayPath("severer"), http.StatusOK, "/requests Bearer secret"},
		{"/pods/severer/metrics?repeats=1", http.StatusOK, "/metrics Bearer secret"},
		{"/pods/severer/sessions", http.StatusNotFound, "passes on only"},
		{"/pods/foreign/metrics", http.StatusNotFound, "no running part"},
		{"/pods/missing/metrics", http.StatusNotFound, "no running part"},
		{wire.TrafficRelayPath("dead"), http.StatusBadGateway, "the severer doesn't answer"},
		{wire.TrafficRelayPath("idle"), http.StatusBadGateway, "agent.sever.askKernel"},
		{wire.TrafficRelayPath("strict"), http.StatusBadGateway, "nonResourceURL /requests"},
		{wire.TrafficRelayPath("redirecting"), http.StatusBadGateway, "status 302"},
	} {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, tt.path, nil))
		if w.Code != tt.status || !strings.Contains(w.Body.String(), tt.text) {
			t.Errorf("%s: got %d %s, want %d with %q", tt.path, w.Code, w.Body, tt.status, tt.text)
		}
	}
}
