package controllers

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/controllers/explain"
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
	report := serve(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"servers": {"shop/web-0": {}, "bank/db-0": {}}, "connections": {"shop/web-0": 1, "bank/db-0": 2}, "callers": {"shop/web-0": ["10.0.0.1"]}}`)
	})
	pending := severerAt(report)
	pending.Status = corev1.PodStatus{}
	all := map[string]*corev1.Pod{
		"shared": severerAt(report), "of-bank": severerAt(report), "pending": pending,
		"severer": severerAt(echo), "foreign": podAt(echo, "shop", pods.ServerComponent), "dead": severerAt(stopped), "idle": severerAt(serve(http.NotFound)),
		"strict":      severerAt(serve(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })),
		"redirecting": severerAt(serve(func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, echo.URL, http.StatusFound) })),
	}
	tokenFile := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(tokenFile, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for node, pod := range all {
		pod.Spec.NodeName = node
	}
	rl := newRelay(relayConfig{FindPod: func(name string) *corev1.Pod { return all[name] }, Severers: maps.Values(all), TokenFile: tokenFile})
	mux := http.NewServeMux()
	mux.HandleFunc(metricsRelayPattern, rl.serveMetrics)
	mux.HandleFunc(wire.TrafficPath, rl.serveTraffic)
	mux.Handle("/", newOwnerRoutes(func() (explain.Overview, bool) {
		return explain.Overview{
			Pods:  []explain.Pod{{Name: "shop/web-0", Node: "shared"}, {Name: "bank/db-0", Node: "shared"}, {Name: "shop-bank/db-1", Node: "of-bank"}},
			Zones: []explain.Zone{{Name: "bank"}}, Moves: []explain.Move{{Failover: "bank/db-0"}},
		}, true
	}, rl))
	for _, tt := range []struct {
		path   string
		status int
		text   string
	}{
		{"/pods/severer/metrics?repeats=1", http.StatusOK, "/metrics Bearer secret"},
		{"/pods/severer/sessions", http.StatusNotFound, "not found"},
		{"/pods/foreign/metrics", http.StatusNotFound, "no running part"},
		{"/pods/missing/metrics", http.StatusNotFound, "no running part"},
		{"/pods/dead/metrics", http.StatusBadGateway, "the severer doesn't answer"},
		{"/requests?nodes=dead,shared", http.StatusOK, `"bank/db-0":2`},
		{"/requests?nodes=dead,shared", http.StatusOK, "the severer doesn't answer"},
		{"/requests?nodes=bare", http.StatusOK, "the node has no severer"},
		{"/requests?nodes=pending", http.StatusOK, "isn't running"},
		{"/requests?nodes=severer", http.StatusOK, "unreadable"},
		{"/requests?nodes=idle", http.StatusOK, "agent.sever.askKernel"},
		{"/requests?nodes=strict", http.StatusOK, "nonResourceURL /requests"},
		{"/requests?nodes=redirecting", http.StatusOK, "status 302"},
		{"/namespaces/shop/overview", http.StatusOK, "shop/web-0"},
		{"/namespaces/shop/requests?nodes=shared,of-bank", http.StatusOK, `"connections":{"shop/web-0":1}`},
		{"/namespaces/shop/recording", http.StatusNotFound, "not found"},
	} {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, tt.path, nil))
		if w.Code != tt.status || !strings.Contains(w.Body.String(), tt.text) {
			t.Errorf("%s: got %d %s, want %d with %q", tt.path, w.Code, w.Body, tt.status, tt.text)
		}
		if strings.HasPrefix(tt.path, wire.OwnerPath("shop")) && (strings.Contains(w.Body.String(), "bank") || strings.Contains(w.Body.String(), "10.0.0.1")) {
			t.Errorf("%s tells of another namespace: %s", tt.path, w.Body)
		}
	}
}
