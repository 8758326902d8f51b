package agent

import (
	"context"
	"encoding/pem"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// waitTimeout limits each wait.
const waitTimeout = 30 * time.Second

// This test uses a real API server.
func TestClusterFollowsNodesPodsAndPresences(t *testing.T) {
	t.Parallel()
	cp := controlplane.ForTest(t)
	namespace := cp.CreateNamespace(t, "agent")
	all := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{scheme.AddToScheme, v1alpha1.AddToScheme} {
		if err := add(all); err != nil {
			t.Fatal(err)
		}
	}
	api, err := client.New(cp.AdminConfig(), client.Options{Scheme: all})
	if err != nil {
		t.Fatal(err)
	}
	k, err := NewCluster(cp.AdminConfig(), v1alpha1.Installation{Namespace: namespace}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- k.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	waitUntil := func(what string, ok func() bool) {
		t.Helper()
		timeout := time.After(waitTimeout)
		for !ok() {
			select {
			case <-k.Changed():
			case <-timeout:
				t.Fatalf("%s: nodes %v, agents %v, servers %v", what, k.Nodes(), k.Agents(), k.Targets())
			}
		}
	}
	create := func(o client.Object, status func()) {
		t.Helper()
		if err := api.Create(ctx, o); err != nil {
			t.Fatal(err)
		}
		if status != nil {
			status()
			if err := api.Status().Update(ctx, o); err != nil {
				t.Fatal(err)
			}
		}
	}
	pod := func(name, component, ip string, port corev1.ContainerPort) *corev1.Pod {
		t.Helper()
		p := testPod(namespace, name, namespace+"-n1", ip, port)
		p.Labels = map[string]string{pods.ComponentLabel: component}
		for i := range p.Spec.Containers {
			p.Spec.Containers[i].Image = "none"
		}
		want := p.Status
		create(&p, func() { p.Status = want })
		return &p
	}

	node := testNode(namespace+"-n1", "z1")
	create(&node, func() {
		node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}}
	})
	t.Cleanup(func() { _ = api.Delete(context.Background(), &node) })
	pod("agent-1", "agent", "10.1.0.1", corev1.ContainerPort{Name: "gossip", ContainerPort: 7946})
	s0 := pod("s-0", "server", "10.2.0.0", corev1.ContainerPort{Name: "mqtt", ContainerPort: 1883})
	waitUntil("node and agent", func() bool { return len(k.Nodes()) == 1 && len(k.Agents()) == 1 })
	if got, want := k.Nodes()[0], (Node{node.Name, "z1", "10.0.0.1"}); got != want {
		t.Errorf("node %+v, want %+v", got, want)
	}
	if len(k.Targets()) != 0 {
		t.Errorf("servers without a Presence: %v", k.Targets())
	}

	presence := &v1alpha1.Presence{
		Namespace: namespace, Name: "servers",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{pods.ComponentLabel: "server"}},
			Port:     intstr.FromString("mqtt"),
		}},
	}
	create(presence, nil)
	waitUntil("a server", func() bool { return len(k.Targets()) == 1 })
	want := Target{
		Pod: namespace + "/s-0", PodUID: string(s0.UID), Address: "10.2.0.0:1883", ObserverCount: 3,
		Limits: probe.Limits{MaxAnswerTime: 500 * time.Millisecond, OverloadWindow: time.Second},
		Node:   node.Name, Presence: namespace + "/servers",
	}
	if got := k.Targets()[0]; got != want {
		t.Errorf("server %+v, want %+v", got, want)
	}

	s1 := pod("s-1", "server", "10.2.0.1", corev1.ContainerPort{Name: "mqtt", ContainerPort: 1883})
	waitUntil("two servers", func() bool { return len(k.Targets()) == 2 })
	s1.Status.PodIP = "10.2.0.99"
	s1.Status.PodIPs = nil
	if err := api.Status().Update(ctx, s1); err != nil {
		t.Fatal(err)
	}
	waitUntil("its new address", func() bool { return len(k.Targets()) == 2 && k.Targets()[1].Address == "10.2.0.99:1883" })
	if err := api.Delete(ctx, s0, client.GracePeriodSeconds(0)); err != nil {
		t.Fatal(err)
	}
	waitUntil("only s-1", func() bool { return len(k.Targets()) == 1 && k.Targets()[0].Pod == namespace+"/s-1" })
	if err := api.Delete(ctx, presence); err != nil {
		t.Fatal(err)
	}
	waitUntil("no servers", func() bool { return len(k.Targets()) == 0 })
}

// secretFixture is a Secret in a real API server, and an agent that can't read it yet.
type secretFixture struct {
	adminClient  client.Client // with all permissions
	agentCluster *KubeCluster
	secret       *corev1.Secret
}

func newSecretFixture(t *testing.T) *secretFixture {
	t.Helper()
	cp := controlplane.ForTest(t)
	namespace := cp.CreateNamespace(t, "secrets")
	api, err := client.New(cp.AdminConfig(), client.Options{Scheme: scheme.Scheme})
	if err != nil {
		t.Fatal(err)
	}
	g := &secretFixture{adminClient: api, secret: &corev1.Secret{
		Namespace: namespace, Name: "web-probe", Data: map[string][]byte{"Authorization": []byte("Bearer one")},
	}}
	if err := api.Create(t.Context(), g.secret); err != nil {
		t.Fatal(err)
	}
	config := rest.CopyConfig(cp.AdminConfig())
	config.Impersonate = rest.ImpersonationConfig{UserName: namespace + "-agent"}
	if g.agentCluster, err = NewCluster(config, v1alpha1.Installation{Namespace: namespace}, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	return g
}

// grantAccess gives the agent the permission that docs/reference/presence.md shows, for Secrets of these
// names.
func (g *secretFixture) grantAccess(t *testing.T, names ...string) {
	t.Helper()
	meta := metav1.ObjectMeta{Namespace: g.secret.Namespace, Name: "web-probe"}
	for _, o := range []client.Object{
		&rbacv1.Role{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{
			{APIGroups: []string{""}, Resources: []string{"secrets"}, ResourceNames: names, Verbs: []string{"get"}},
		}},
		&rbacv1.RoleBinding{
			ObjectMeta: meta, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: meta.Name},
			Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, APIGroup: rbacv1.GroupName, Name: meta.Namespace + "-agent"}},
		},
	} {
		if err := g.adminClient.Create(t.Context(), o); err != nil {
			t.Fatal(err)
		}
	}
}

func TestAgentReadsSecretsOnlyWithPermission(t *testing.T) {
	t.Parallel()
	g := newSecretFixture(t)
	get := func(name string) (map[string][]byte, error) {
		return g.agentCluster.Secret(t.Context(), types.NamespacedName{Namespace: g.secret.Namespace, Name: name})
	}
	if _, err := get("web-probe"); !apierrors.IsForbidden(err) {
		t.Errorf("before the permission: got error %v, want Forbidden", err)
	}
	g.grantAccess(t, "web-probe", "gone")
	// The new permission takes effect after a moment.
	var data map[string][]byte
	var err error
	for ctx, cancel := context.WithTimeout(t.Context(), waitTimeout); ; {
		if data, err = get("web-probe"); !apierrors.IsForbidden(err) || ctx.Err() != nil {
			cancel()
			break
		}
	}
	if err != nil || string(data["Authorization"]) != "Bearer one" {
		t.Errorf("after the permission: got %q and error %v, want the Secret", data, err)
	}
	if _, err := get("gone"); !apierrors.IsNotFound(err) {
		t.Errorf("a missing Secret: got error %v, want NotFound", err)
	}
	if _, err := get("other"); !apierrors.IsForbidden(err) {
		t.Errorf("a Secret without a permission: got error %v, want Forbidden", err)
	}
}

// The agent reads a token from a real API server and sends it over TLS. When the Secret changes, it
// sends the new one.
func TestHTTPProbeSendsTokenFromSecret(t *testing.T) {
	t.Parallel()
	g := newSecretFixture(t)
	var token atomic.Pointer[string]
	token.Store(new("Bearer one"))
	web := httptest.NewTLSServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != *token.Load() {
			rw.WriteHeader(http.StatusUnauthorized)
		}
	}))
	t.Cleanup(web.Close)
	secrets := startSecretCache(t, g.agentCluster.Secret)
	metrics, err := prober.NewMetrics(prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	observed := make(chan wire.Observation, 100)
	group := prober.NewGroup(prober.GroupConfig{
		BaseConfig:        prober.Config{StallDetector: &report.StallDetector{}, Logger: slog.New(slog.DiscardHandler), Metrics: metrics},
		OnObservation:     func(_ prober.Target, o wire.Observation) { observed <- o },
		OnPodRemoved:      func(string) {},
		ProtocolFor:       func(t prober.Target) prober.Protocol { return probeProtocolFor(t, secrets) },
		IntervalOffsetFor: func(string, time.Duration) time.Duration { return 0 },
	})
	t.Cleanup(group.Close)
	group.SetTargets(t.Context(), []prober.Target{{
		Pod: g.secret.Namespace + "/web-0", Address: web.Listener.Addr().String(), ObserverCount: 1,
		Limits: probe.Limits{MaxAnswerTime: waitTimeout, OverloadWindow: time.Second},
		ProbeSpec: encodeProbeSpec(v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{
			HeadersFrom: &v1alpha1.HTTPHeadersFrom{SecretRef: v1alpha1.HTTPSecretRef{Name: g.secret.Name}},
			TLS: &v1alpha1.ProbeTLS{
				ServerName: "example.com", // a name in the certificate of httptest
				CABundle:   string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw})),
			},
		}}),
	}})
	waitUntil := func(result wire.ProbeResult, detail string) {
		t.Helper()
		timeout := time.After(waitTimeout)
		var last wire.Observation
		for last.Result != result || !strings.Contains(last.Detail, detail) {
			select {
			case last = <-observed:
			case <-timeout:
				t.Fatalf("got band %q with %q, want %q with %q", last.Result, last.Detail, result, detail)
			}
			if last.Result != wire.ProbeOK && last.Result != wire.ProbeMisconfigured {
				t.Fatalf("the server was reported as failed: %+v", last)
			}
		}
	}
	waitUntil(wire.ProbeMisconfigured, "no permission to read")
	g.grantAccess(t, g.secret.Name)
	waitUntil(wire.ProbeOK, "")
	token.Store(new("Bearer two"))
	waitUntil(wire.ProbeMisconfigured, "it answers 401 to the headers of Secret "+g.secret.Namespace+"/web-probe")
	g.secret.Data["Authorization"] = []byte("Bearer two\n")
	if err := g.adminClient.Update(t.Context(), g.secret); err != nil {
		t.Fatal(err)
	}
	waitUntil(wire.ProbeOK, "")
}
