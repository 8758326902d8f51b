package controllers

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// In these tests, pods and nodes have addresses of the loopback network, so that the tests can connect from them.

var allRoutes = []string{
	recording.Path, recording.StatePath, explain.OverviewPath, explain.SessionsPath + "?client=phone-1", explain.JudgementPath + "?server=shop/web-0",
	wire.TrafficPath, "/pods/severer/metrics", "/metrics",
}

// proxyHeaders are those that the API server adds.
var proxyHeaders = http.Header{"X-Forwarded-Uri": {"/api/v1/namespaces/rollcall/pods/one:8080/proxy/recording"}, "X-Forwarded-For": {"127.0.0.1"}}

func serveRoutes(t *testing.T, c *Controllers) *httptest.Server {
	mux := http.NewServeMux()
	c.Handle(mux)
	c.HandleRelay(mux, "")
	mux.Handle("/metrics", c.SplitCallers(
		http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "up 1") }),
		http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }),
	))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server
}

func dialerFrom(source string) *net.Dialer {
	return &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
}

// getFrom sends a request from the given address, and follows redirects.
func getFrom(t *testing.T, source, url string, header http.Header) (status int, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	request.Header = header
	client := http.Client{Transport: &http.Transport{DialContext: dialerFrom(source).DialContext, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	raw, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(raw)
}

// addRunningPod creates a pod that has the given addresses.
func (env *testEnv) addRunningPod(namespace, name string, addresses ...string) *corev1.Pod {
	env.t.Helper()
	pod := &corev1.Pod{
		Namespace: namespace, Name: name,
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "none"}}},
	}
	env.create(pod)
	pod.Status.Phase = corev1.PodRunning
	for _, address := range addresses {
		pod.Status.PodIPs = append(pod.Status.PodIPs, corev1.PodIP{IP: address})
	}
	if err := env.api.Status().Update(env.t.Context(), pod); err != nil {
		env.t.Fatal(err)
	}
	return pod
}

// addSevererAt creates the pod of a severer whose routes a handler serves.
func (env *testEnv) addSevererAt(name string, routes http.HandlerFunc) {
	env.t.Helper()
	server := httptest.NewServer(routes)
	env.t.Cleanup(server.Close)
	port := corev1.ContainerPort{Name: "http", ContainerPort: int32(server.Listener.Addr().(*net.TCPAddr).Port)}
	pod := &corev1.Pod{
		Namespace: env.namespace, Name: name, Labels: map[string]string{pods.NameLabel: pods.RollcallName, pods.ComponentLabel: pods.SevererComponent},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "none", Ports: []corev1.ContainerPort{port}}}},
	}
	env.create(pod)
	pod.Status.Phase, pod.Status.PodIP = corev1.PodRunning, "127.0.0.1"
	if err := env.api.Status().Update(env.t.Context(), pod); err != nil {
		env.t.Fatal(err)
	}
}

// tunnel stands for the network between the API server and the pods. The API server uses it as it uses
// Konnectivity. Whatever the pod's address is, it connects to the port on localhost.
type tunnel struct {
	// source returns the address from which the next connection comes.
	source atomic.Pointer[func() string]
}

func (tn *tunnel) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	pod, err := dialerFrom((*tn.source.Load())()).DialContext(r.Context(), "tcp", "127.0.0.1:"+r.URL.Port())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer pod.Close()
	apiServer, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer apiServer.Close()
	fmt.Fprint(apiServer, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(pod, apiServer)
		pod.Close()
	}()
	_, _ = io.Copy(apiServer, pod)
}

// newTestEnvWithTunnel returns an installation whose API server reaches pods through a tunnel.
func newTestEnvWithTunnel(t *testing.T) (*testEnv, *tunnel) {
	t.Helper()
	if testing.Short() {
		t.Skip("needs an API server")
	}
	if l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.2:0"); err != nil || l.Close() != nil {
		t.Skip("needs all addresses of 127.0.0.0/8, which Linux has: ", err)
	}
	t.Parallel()
	tn, socket := &tunnel{}, filepath.Join(t.TempDir(), "s")
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: tn}}
	server.Start()
	t.Cleanup(server.Close)
	config := socket + ".yaml"
	if err := os.WriteFile(config, fmt.Appendf(nil, `
apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections: [{name: cluster, connection: {proxyProtocol: HTTPConnect, transport: {uds: {udsName: %q}}}}]`, socket), 0o600); err != nil {
		t.Fatal(err)
	}
	cp, err := controlplane.Start(t.Context(), controlplane.Config{APIServerFlags: []string{"--egress-selector-config-file=" + config}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cp.Stop() })
	if err := cp.InstallCRDs("../config/crd/bases"); err != nil {
		t.Fatal(err)
	}
	return newTestEnvOn(t, cp, 1, agentZones...), tn
}

// routedController is a controller with a pod, whose routes are served.
type routedController struct {
	*Controllers
	env             *testEnv
	name, port, url string
}

func (env *testEnv) startRoutedController(name string, config *rest.Config) routedController {
	env.t.Helper()
	env.addRunningPod(env.namespace, name, "192.0.2.1") // the API server refuses to proxy to a loopback address
	c, _ := env.startControllerAs(name, config)
	server := serveRoutes(env.t, c)
	return routedController{c, env, name, strconv.Itoa(server.Listener.Addr().(*net.TCPAddr).Port), server.URL}
}

// askAPIServer sends a request as all released plugins do.
func (c routedController) askAPIServer(t *testing.T, path string, params map[string]string) (string, error) {
	body, err := typedcorev1.NewForConfigOrDie(c.env.controlPlane.AdminConfig()).Pods(c.env.namespace).ProxyGet("", c.name, c.port, path, params).DoRaw(t.Context())
	return string(body), err
}

func (c routedController) expectAnswersThroughAPIServer(t *testing.T) {
	t.Helper()
	server := c.env.namespace + "/server-0"
	for _, path := range []string{explain.JudgementPath, explain.OverviewPath, recording.Path} {
		if body, err := c.askAPIServer(t, path, map[string]string{"server": server}); err != nil || !strings.Contains(body, server) {
			t.Errorf("%s: %v: %.300s", path, err, body)
		}
	}
}

// expectRefusal checks that no route answers an address, even if the request has the API server's headers.
func (c routedController) expectRefusal(t *testing.T, source, fix string) {
	t.Helper()
	for _, route := range allRoutes {
		for _, header := range []http.Header{nil, proxyHeaders} {
			status, body := getFrom(t, source, c.url+route, header)
			needsToken := route == "/metrics" && header == nil && status == http.StatusUnauthorized
			if !needsToken && (status != http.StatusForbidden || !strings.Contains(body, fix)) {
				t.Errorf("%s with the headers %v: got %d %.300s, want a refusal with %q", route, header, status, body, fix)
			}
		}
	}
}

func (c routedController) answers(t *testing.T, source string, header http.Header) bool {
	t.Helper()
	status, _ := getFrom(t, source, c.url+recording.Path, header)
	return status == http.StatusOK
}

func TestRoutesAnswerOnlyAPIServerAndReaders(t *testing.T) {
	env, tn := newTestEnvWithTunnel(t)
	comesFrom := func(address string) { tn.source.Store(new(func() string { return address })) }
	comesFrom("127.1.0.1")
	monitoring := env.controlPlane.CreateNamespace(t, "monitoring")
	env.readers = monitoring + ",127.9.0.0/16"
	env.createServersPresence(v1alpha1.ModeAdvise)
	env.addRunningPod("default", "stranger", "127.2.0.1")
	reader := env.addRunningPod(monitoring, "reader", "2001:db8::2", "127.2.0.2")
	env.addRunningPod("kube-system", "konnectivity-agent", "127.2.0.3")
	// Each network gets its own controller, because a controller remembers addresses, and the API server keeps connections.
	config := env.configWithRoles("rollcall-controller", "rollcall-keeper")
	c, behindAgent, behindManyAgents := env.startRoutedController("one", config), env.startRoutedController("two", config), env.startRoutedController("three", config)
	withoutPermission := env.startRoutedController("four", env.configWithRoles("rollcall-controller"))
	for _, started := range []routedController{c, behindAgent, behindManyAgents, withoutPermission} {
		env.waitUntilReady(started.Controllers)
	}

	t.Run("the API server's address reads the metrics without a token", func(t *testing.T) {
		if status, _ := getFrom(t, "127.1.0.1", c.url+"/metrics", nil); status != http.StatusOK {
			t.Errorf("a direct request gets %d", status)
		}
		if body, err := c.askAPIServer(t, "/metrics", nil); err != nil || body != "up 1" {
			t.Errorf("%v: %.300s", err, body)
		}
	})
	t.Run("the API server gets a severer's metrics from the controller", func(t *testing.T) {
		env.addSevererAt("severer", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "the answer to ", r.URL.Path) })
		env.eventually("the controller passes the request on", func() bool {
			body, err := c.askAPIServer(t, "/pods/severer/metrics", nil)
			return err == nil && body == "the answer to /metrics"
		})
	})
	t.Run("a pod of another namespace is refused", func(t *testing.T) {
		c.expectRefusal(t, "127.2.0.1", "add default to the Helm value controller.readers")
	})
	t.Run("a pod whose address no status has is refused", func(t *testing.T) {
		c.expectRefusal(t, "127.2.0.99", "add 127.2.0.99 to the Helm value controller.readers")
	})
	t.Run("the API server is answered at an address that no object has", c.expectAnswersThroughAPIServer)
	t.Run("port-forward and readers are answered", func(t *testing.T) {
		for _, source := range []string{"127.0.0.1", "127.2.0.2", "127.9.3.4"} {
			if !c.answers(t, source, nil) {
				t.Errorf("%s is refused", source)
			}
		}
	})
	t.Run("the address of a reader that has ended is refused", func(t *testing.T) {
		reader.Status.Phase = corev1.PodSucceeded
		if err := env.api.Status().Update(t.Context(), reader); err != nil {
			t.Fatal(err)
		}
		env.eventually("the address is refused", func() bool { return !c.answers(t, "127.2.0.2", nil) })
	})
	t.Run("the API server is answered through a Konnectivity agent", func(t *testing.T) {
		comesFrom("127.2.0.3")
		behindAgent.expectAnswersThroughAPIServer(t)
	})
	t.Run("the API server is answered if each connection comes through another agent", func(t *testing.T) {
		var connections atomic.Int32
		tn.source.Store(new(func() string {
			n := connections.Add(1)
			return netip.AddrFrom4([4]byte{127, 3, byte(n >> 8), byte(n)}).String()
		}))
		behindManyAgents.expectAnswersThroughAPIServer(t)
	})
	t.Run("a controller without the permission names it", func(t *testing.T) {
		comesFrom("127.1.0.1")
		body, err := withoutPermission.askAPIServer(t, recording.Path, nil)
		if err == nil || !strings.Contains(body, "get pods/proxy") || !strings.Contains(body, "add 127.1.0.1 to") {
			t.Errorf("%v: %.300s", err, body)
		}
	})
}

func TestTheWebhookRefusesPodsButNotTheAPIServer(t *testing.T) {
	env, tn := newTestEnvWithTunnel(t)
	tn.source.Store(new(func() string { return "127.2.0.3" }))
	env.addRunningPod("default", "stranger", "127.2.0.1")
	env.addRunningPod("kube-system", "konnectivity-agent", "127.2.0.3")
	c := env.startRoutedController("one", env.configWithRoles("rollcall-controller", "rollcall-keeper"))
	env.waitUntilReady(c.Controllers)
	port, _ := strconv.Atoi(c.port)
	expect := func(caller string, c *Controllers, source string, want int) {
		t.Helper()
		server := httptest.NewServer(c.RefusePods(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "patch") }), port))
		defer server.Close()
		if status, body := getFrom(t, source, server.URL, proxyHeaders); status != want || strings.Contains(body, "patch") != (want == http.StatusOK) {
			t.Errorf("%s gets %d %q, want %d", caller, status, body, want)
		}
	}
	expect("a Konnectivity agent", c.Controllers, "127.2.0.3", http.StatusOK)
	expect("an API server whose address no search finds", c.Controllers, "127.1.0.1", http.StatusOK)
	expect("another pod", c.Controllers, "127.2.0.1", http.StatusForbidden)
	expect("a pod that calls a starting controller", &Controllers{routeGuard: c.routeGuard}, "127.2.0.1", http.StatusServiceUnavailable)
}
