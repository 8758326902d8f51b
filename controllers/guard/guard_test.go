package guard

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
)

// The tests of package controllers have a real API server, but only one.
func TestOneSearchFindsAllAPIServersBehindAService(t *testing.T) {
	const apiServers = 5
	var connections, calls atomic.Int32
	var serverByConnection sync.Map
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		if _, known := serverByConnection.Load(r.RemoteAddr); !known {
			serverByConnection.Store(r.RemoteAddr, connections.Add(1)%apiServers)
		}
		server, _ := serverByConnection.Load(r.RemoteAddr)
		fmt.Fprintf(w, "192.0.2.%d:50000\n", server)
	}))
	service.EnableHTTP2 = true
	service.StartTLS()
	defer service.Close()
	g, err := New(Config{
		Namespace: "rollcall-system", PodName: "one", RestConfig: &rest.Config{Host: service.URL, Insecure: true},
		Pods: func(func(*corev1.Pod) bool) {}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	var requests sync.WaitGroup
	now := time.Now()
	for n := range byte(2 * apiServers) {
		requests.Go(func() {
			caller := identify(netip.AddrFrom4([4]byte{192, 0, 2, n}), g.cfg.Pods)
			action, _ := g.decide(t.Context(), request{Caller: caller, ArrivedAt: now, ClaimsProxy: true}, 8080)
			if isAPIServer := n < apiServers; (action == actionAnswer) != isAPIServer {
				t.Errorf("address %d gets the action %d", n, action)
			}
		})
	}
	requests.Wait()
	if n := int(calls.Load()); n <= fullSearch.calls || n >= 2*fullSearch.calls || calls.Load() != connections.Load() {
		t.Errorf("got %d calls over %d connections, want one full search with a connection for each call", n, connections.Load())
	}
}
