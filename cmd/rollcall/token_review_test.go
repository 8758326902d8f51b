package main

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func TestRBACDecidesWhichTokenReadsWhichPath(t *testing.T) {
	if testing.Short() {
		t.Skip("needs an API server")
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cp, err := controlplane.Start(t.Context(), controlplane.Config{})
	must(nil, err)
	t.Cleanup(func() { _ = cp.Stop() })
	ctx, api, create := t.Context(), kubernetes.NewForConfigOrDie(cp.AdminConfig()), metav1.CreateOptions{}
	tokenOf := func(account string, audiences ...string) string {
		answer, err := api.CoreV1().ServiceAccounts("default").CreateToken(ctx, account, &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{Audiences: audiences}}, create)
		must(nil, err)
		return answer.Status.Token
	}
	for _, name := range []string{"monitor", "tenant"} {
		must(api.CoreV1().ServiceAccounts("default").Create(ctx, &corev1.ServiceAccount{Name: name}, create))
	}
	name := metav1.ObjectMeta{Name: "metrics"}
	must(api.RbacV1().ClusterRoles().Create(ctx, &rbacv1.ClusterRole{ObjectMeta: name, Rules: []rbacv1.PolicyRule{{NonResourceURLs: []string{"/metrics"}, Verbs: []string{"get"}}}}, create))
	must(api.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: name, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: name.Name}, Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: "default", Name: "monitor"}},
	}, create))
	reviewer, err := newTokenReviewer(cp.AdminConfig())
	must(nil, err)
	review, monitor, owner := reviewer.review, tokenOf("monitor"), tokenOf("tenant", wire.OwnerAudience)
	harness.Eventually(t, "the binding applies", func() bool { return review(ctx, monitor, "get", "/metrics") == nil })

	for _, tt := range []struct {
		name, token, path string
		want              int
	}{
		{"the monitor", monitor, "/metrics", http.StatusOK},
		{"a token only for the routes", tokenOf("monitor", routeAudience), "/metrics", http.StatusOK},
		{"a token for heartbeat servers", tokenOf("monitor", "rollcall"), "/metrics", http.StatusUnauthorized},
		{"a pod without permissions", tokenOf("tenant"), "/metrics", http.StatusForbidden},
		{"no token of the cluster", "secret", "/metrics", http.StatusUnauthorized},
		{"an owner's token", tokenOf("monitor", wire.OwnerAudience), "/metrics", http.StatusUnauthorized},
		{"the monitor on another path", monitor, "/requests", http.StatusForbidden},
	} {
		g := newTokenGate(review, slog.New(slog.DiscardHandler))
		if got := statusOf(g, prometheusAddress, tt.path, tt.token); got != tt.want {
			t.Errorf("%s: got %d, want %d", tt.name, got, tt.want)
		}
	}

	for _, tt := range []struct {
		name, token, namespace string
		want                   int
	}{
		{"an owner", owner, "default", http.StatusOK},
		{"the owner of another namespace", owner, "kube-system", http.StatusForbidden},
		{"the owner of a namespace with a shorter name", owner, "default-2", http.StatusForbidden},
		{"a pod's usual token", monitor, "default", http.StatusUnauthorized},
		{"no token", "", "default", http.StatusUnauthorized},
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, wire.OwnerPath(tt.namespace)+wire.TrafficPath, nil)
		r.RemoteAddr = "127.0.0.1:40000" // as behind a mesh's sidecar
		r.Header.Set(wire.OwnerTokenHeader, tt.token)
		guardOwnerRoutes(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), reviewer, slog.New(slog.DiscardHandler)).ServeHTTP(w, r)
		if w.Code != tt.want {
			t.Errorf("%s: got %d, want %d", tt.name, w.Code, tt.want)
		}
	}
}
