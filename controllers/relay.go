package controllers

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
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
	// relayPattern is the route of a relay. It has the form of wire.TrafficRelayPath.
	relayPattern = "/pods/{pod}/{route}"
	// relayTimeout is shorter than that of kubectl presence top, so that its user learns which part doesn't answer.
	relayTimeout = 2 * time.Second
	// maxRelayedBytes bounds what a faulty pod can send.
	maxRelayedBytes = 64 << 20
)

// relayConfig configures a relay.
type relayConfig struct {
	// FindPod returns a pod of the installation's namespace, or nil.
	FindPod func(name string) *corev1.Pod
	// TokenFile has a token that is valid only for these routes. It is read for each request, because the kubelet
	// renews it. If the file is missing, the pods answer only a controller on localhost.
	TokenFile string
}

// relay serves /metrics and /requests of the port http of Rollcall's pods. It checks no caller, so it needs a guard.
type relay struct {
	cfg       relayConfig
	transport http.RoundTripper // it follows no redirect, and uses no proxy
}

// newRelay returns a relay. It keeps no connections open.
func newRelay(cfg relayConfig) *relay {
	return &relay{cfg: cfg, transport: &http.Transport{DisableKeepAlives: true}}
}

// ServeHTTP refuses with an explain.Refusal. Its text names no pod, so that the plugin can print it once for all nodes.
func (rl *relay) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path, pod := "/"+r.PathValue("route"), rl.cfg.FindPod(r.PathValue("pod"))
	if path != "/metrics" && path != wire.TrafficPath {
		explain.Refuse(w, http.StatusNotFound, "the controller passes on only /metrics and "+wire.TrafficPath)
		return
	}
	address, part, ok := httpAddressOf(pod)
	if !ok {
		explain.Refuse(w, http.StatusNotFound, "the controller knows no running part of Rollcall with this name")
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), relayTimeout)
	defer cancel()
	answer, err := rl.get(ctx, "http://"+address+path)
	if err != nil {
		explain.Refuse(w, http.StatusBadGateway, fmt.Sprintf("the %s doesn't answer the controller. Check its node, and that NetworkPolicies allow the connection", part))
		return
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		explain.Refuse(w, http.StatusBadGateway, describeStatus(answer.StatusCode, part, path))
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8") // no browser runs what a pod sends
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = io.Copy(w, io.LimitReader(answer.Body, maxRelayedBytes)) // the status is sent, so the caller only gets a short answer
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
