package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

func serveJSON(v any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(v)
	}
}

func serveControllerPods(w http.ResponseWriter, r *http.Request) {
	list := corev1.PodList{APIVersion: "v1", Kind: "PodList"}
	if r.PathValue("namespace") == defaultSystemNamespace {
		list.Items = []corev1.Pod{{Namespace: defaultSystemNamespace, Name: "controller", Labels: map[string]string{cluster.ComponentLabel: "controller"}}}
	}
	serveJSON(list)(w, r)
}

// startFakeSeverers returns the kubeconfig of a fake API server. The pods of shop/web have figures, and those of
// shop/gaps lack them for various reasons.
func startFakeSeverers(t *testing.T) string {
	t.Helper()
	var overview explain.Overview
	for presence, nodes := range map[string][]string{
		"shop/web":   {"good", "good", "good", "good", "good"},
		"shop/gaps":  {"dead", "dead", "good", ""},
		"im/servers": {"good"},
	} {
		for i, node := range nodes {
			s := explain.Pod{Name: fmt.Sprint(presence, "-", i), State: "Alive", Presence: presence, Node: node}
			s.Slow = s.Name == "shop/web-1"
			if s.Name == "shop/web-2" {
				s.State, s.Out = "Overloaded", true
			}
			overview.Pods = append(overview.Pods, s)
		}
	}
	presences := []v1alpha1.Presence{plugintest.NewPresence("servers", nil)}
	for _, name := range []string{"web", "gaps", "empty", "foreign"} {
		presences = append(presences, *plugintest.ServicePresence(name, v1alpha1.ModeAdvise))
	}
	presences[4].Labels = map[string]string{v1alpha1.InstallationLabel: "elsewhere"}

	const pods = "GET /api/v1/namespaces/" + defaultSystemNamespace + "/pods/"
	api := http.NewServeMux()
	api.Handle("GET /apis/rollcall.dev/v1alpha1/presences", serveJSON(v1alpha1.PresenceList{Items: presences}))
	api.Handle("GET /apis/rollcall.dev/v1alpha1/namespaces/shop/presences", serveJSON(v1alpha1.PresenceList{Items: presences[1:]}))
	api.HandleFunc("GET /api/v1/namespaces/{namespace}/pods", serveControllerPods)
	api.Handle(pods+"controller:8080/proxy"+explain.OverviewPath, serveJSON(overview))
	api.Handle(pods+"controller:8080/proxy"+wire.TrafficPath, serveJSON(map[string]wire.NodeTraffic{"dead": {Problem: "the severer doesn't answer the controller"}, "good": {Pods: map[string]wire.TrafficSummary{
		"shop/web-0": {PerSecond: 1200.4, Ended: 12004, Failed: 1, Errors: 1, Waiting: 2, P50Millis: 0.6, P90Millis: 24.3},
		"shop/web-1": {PerSecond: 4.4, Ended: 44, Failed: 11, Abandoned: 8, Dropped: 2, Shed: 1, Waiting: 9, P50Millis: 1536},
		"shop/web-2": {PerSecond: 3, Ended: 30, Failed: 30, Abandoned: 30},
		"shop/web-3": {Waiting: 20},
		"shop/web-4": {},
	}, Connections: map[string]int{"shop/web-0": 48, "shop/web-1": 12, "shop/web-2": 0, "shop/web-3": 20, "shop/web-4": 10000, "shop/gaps-2": 7}}}))
	return startFakeAPI(t, api)
}

func TestTopShowsFiguresOrSaysWhyNot(t *testing.T) {
	kubeconfig := startFakeSeverers(t)
	var b strings.Builder
	for _, args := range []string{"-A", "web -o wide", "web -o yaml", "gaps --max-nodes 1", "empty", "empty -o json", "foreign", "nginx", "web -A", "--max-nodes 0"} {
		fmt.Fprintln(&b, "$ kubectl presence top", args)
		status := run(t.Context(), append([]string{"top", "-n", "shop", "--kubeconfig", kubeconfig}, strings.Fields(args)...), newPlugin(&b, &b))
		fmt.Fprintf(&b, "(exit status %d)\n\n", status)
	}
	plugintest.CheckGolden(t, "top", b.String())
}

func TestPageGetsFiguresOnlyForThePodsThatItShows(t *testing.T) {
	p := newPlugin(io.Discard, io.Discard)
	*p.kubeFlags.KubeConfig = startFakeSeverers(t)
	backend := p.newUIHandler(nil)
	var err error
	if backend.KubeClient, err = p.newClusterClient(); err != nil {
		t.Fatal(err)
	}
	response := httptest.NewRecorder()
	backend.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/requests?server=shop/web-1&server=shop/gone", nil))
	var got report.Top
	if err := json.Unmarshal(response.Body.Bytes(), &got); err != nil || len(got.Pods) != 1 || len(got.Notes) > 0 || got.Pods[0].Requests.Ended != 44 {
		t.Errorf("got %s (%v)", response.Body, err)
	}
}
