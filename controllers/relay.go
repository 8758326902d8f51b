package controllers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file passes requests on to Rollcall's other pods. Their routes need a token, and the API server's proxy
// forwards none. So kubectl asks a controller, which recognizes the API server, and adds its own token.

const (
	// metricsRelayPattern is the route of the metrics of another pod.
	metricsRelayPattern = "/pods/{pod}/metrics"
	// relayTimeout is shorter than that of kubectl presence top, so that its user learns which part doesn't answer.
	relayTimeout = 2 * time.Second
	// maxRelayedBytes bounds what a faulty pod can send.
	maxRelayedBytes = 64 << 20
	// maxSevererQueries limits how many severers a controller asks at a time, for all its callers.
	maxSevererQueries = 256
)

// relayConfig configures a relay.
type relayConfig struct {
	// FindPod returns a pod of the installation's namespace, or nil.
	FindPod func(name string) *corev1.Pod
	// Severers returns the pods of the installation's severers.
	Severers iter.Seq[*corev1.Pod]
	// TokenFile has a token that is valid only for these routes. It is read for each request, because the kubelet
	// renews it. If the file is missing, the pods answer only a controller on localhost.
	TokenFile string
}

// relay reads /metrics and /requests from the port http of Rollcall's pods. It checks no caller, so it needs a guard.
type relay struct {
	cfg       relayConfig
	transport http.RoundTripper // it follows no redirect, and uses no proxy
	queries   chan struct{}     // it enforces maxSevererQueries
}

// newRelay returns a relay. It keeps no connections open.
func newRelay(cfg relayConfig) *relay {
	return &relay{cfg: cfg, transport: &http.Transport{DisableKeepAlives: true}, queries: make(chan struct{}, maxSevererQueries)}
}

func (rl *relay) serveMetrics(w http.ResponseWriter, r *http.Request) {
	pod := rl.cfg.FindPod(r.PathValue("pod"))
	if _, _, ok := httpAddressOf(pod); !ok {
		explain.Refuse(w, http.StatusNotFound, "the controller knows no running part of Rollcall with this name")
		return
	}
	metrics, err := rl.read(r.Context(), pod, "/metrics")
	if err != nil {
		explain.Refuse(w, http.StatusBadGateway, err.Error())
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8") // no browser runs what a pod sends
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(metrics) // it fails only if the caller has gone
}

func (rl *relay) serveTraffic(w http.ResponseWriter, r *http.Request) {
	explain.Answer(w, http.StatusOK, rl.askSeverers(r.Context(), requestedNodes(r)))
}

func requestedNodes(r *http.Request) []string {
	return slices.Compact(slices.Sorted(strings.SplitSeq(r.URL.Query().Get("nodes"), ",")))
}

// askSeverers returns an entry for each node.
func (rl *relay) askSeverers(ctx context.Context, nodes []string) map[string]*wire.NodeTraffic {
	severers := map[string]*corev1.Pod{}
	for pod := range rl.cfg.Severers {
		if severers[pod.Spec.NodeName] == nil || pod.Status.Phase == corev1.PodRunning {
			severers[pod.Spec.NodeName] = pod
		}
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	all := map[string]*wire.NodeTraffic{}
	for _, node := range nodes {
		traffic := &wire.NodeTraffic{}
		all[node] = traffic
		rl.queries <- struct{}{}
		asking.Go(func() {
			defer func() { <-rl.queries }()
			if err := rl.askSeverer(ctx, severers[node], &traffic.TrafficReport); err != nil {
				*traffic = wire.NodeTraffic{Problem: err.Error()}
			}
		})
	}
	return all
}

func (rl *relay) askSeverer(ctx context.Context, pod *corev1.Pod, report *wire.TrafficReport) error {
	if pod == nil {
		return errors.New("the node has no severer to count requests. Run it on all nodes (Helm value agent.sever.enabled=true)")
	}
	if _, _, ok := httpAddressOf(pod); !ok || pod.Status.Phase != corev1.PodRunning {
		return fmt.Errorf("the node's severer isn't running. Check: kubectl get pods -n %s -o wide -l %s=%s", pod.Namespace, pods.ComponentLabel, pods.SevererComponent)
	}
	answer, err := rl.read(ctx, pod, wire.TrafficPath)
	if err == nil && json.Unmarshal(answer, report) != nil {
		return errors.New("the severer's answer is unreadable. Wait until all parts of Rollcall have the same version")
	}
	return err
}

// read needs a pod that httpAddressOf accepts. Its errors name no pod, so that the plugin can print one for all nodes.
func (rl *relay) read(ctx context.Context, pod *corev1.Pod, path string) (body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	address, part, _ := httpAddressOf(pod)
	answer, err := rl.get(ctx, "http://"+address+path)
	if err == nil {
		defer answer.Body.Close()
		body, err = io.ReadAll(io.LimitReader(answer.Body, maxRelayedBytes))
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("the %s doesn't answer the controller. Check its node, and that NetworkPolicies allow the connection", part)
	case answer.StatusCode != http.StatusOK:
		return nil, errors.New(describeStatus(answer.StatusCode, part, path))
	}
	return body, nil
}

var partNames = map[string]string{
	pods.SevererComponent: "severer", pods.AgentComponent: "agent", pods.ServerComponent: "heartbeat server", pods.ControllerComponent: "other controller",
}

// httpAddressOf returns the address of a pod's routes, and what the pod runs. Other pods of the namespace must not get
// the token.
func httpAddressOf(pod *corev1.Pod) (address, part string, ok bool) {
	if pod == nil || pod.Labels[pods.NameLabel] != pods.RollcallName {
		return "", "", false
	}
	part = partNames[pod.Labels[pods.ComponentLabel]]
	address, ok = pods.AddressOf(pod, intstr.FromString("http"))
	return address, part, ok && part != ""
}

func (rl *relay) get(ctx context.Context, url string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	if token, err := os.ReadFile(rl.cfg.TokenFile); err == nil { // otherwise the pod refuses, and describeStatus names the file
		request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	}
	return rl.transport.RoundTrip(request)
}

func describeStatus(status int, part, path string) string {
	switch status {
	case http.StatusNotFound:
		return fmt.Sprintf("the %s counts no requests. Only a severer does, with the Helm value agent.sever.askKernel=true", part)
	case http.StatusUnauthorized:
		return fmt.Sprintf("the %s finds no valid token in the controller's request. Check the controller's flag --relay-token-file", part)
	case http.StatusForbidden:
		return fmt.Sprintf(`the %s refuses the controller, which needs the permission "get" on the nonResourceURL %s`, part, path)
	}
	return fmt.Sprintf("the %s answers the controller with the status %d. Read its log", part, status)
}
