package access

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// testCluster is an Access with its own API server.
type testCluster struct {
	*Access
	t            *testing.T
	controlPlane *controlplane.ControlPlane
	client       kubernetes.Interface
}

// startCluster starts an API server with these flags, and an Access with the permissions from
// config/rbac.
func startCluster(t *testing.T, flags ...string) *testCluster {
	t.Helper()
	if testing.Short() {
		t.Skip("needs a kube-apiserver, and -short asks for none")
	}
	cp, err := controlplane.Start(t.Context(), controlplane.Config{APIServerFlags: flags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cp.Stop(); err != nil {
			t.Error(err)
		}
	})
	client, err := kubernetes.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	cluster := &testCluster{t: t, controlPlane: cp, client: client}
	for _, ns := range []string{"im", "rollcall-system"} {
		_, err := client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{Name: ns}, metav1.CreateOptions{})
		cluster.mustSucceed(err)
	}
	cluster.applyClusterRoles("../../config/rbac/roles.yaml")
	cluster.bindRole("", "rollcall-server", rbacv1.Subject{Kind: rbacv1.UserKind, APIGroup: rbacv1.GroupName, Name: "rollcall-server"})
	config, err := cp.RESTConfig("rollcall-server")
	cluster.mustSucceed(err)
	cluster.Access, err = New(Config{
		Kubernetes: config, Namespace: "rollcall-system", ServiceAccounts: true,
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	cluster.mustSucceed(err)
	harness.Start(t, cluster)
	cluster.eventually("access is ready", func() bool { return cluster.Ready() == nil })
	return cluster
}

func (cluster *testCluster) mustSucceed(err error) {
	cluster.t.Helper()
	if err != nil {
		cluster.t.Fatal(err)
	}
}

func (cluster *testCluster) eventually(what string, f func() bool) {
	cluster.t.Helper()
	harness.Eventually(cluster.t, what, f)
}

// applyClusterRoles creates the ClusterRoles in a file.
func (cluster *testCluster) applyClusterRoles(path string) {
	cluster.t.Helper()
	raw, err := os.ReadFile(path)
	cluster.mustSucceed(err)
	for document := range strings.SplitSeq(string(raw), "\n---\n") {
		var role rbacv1.ClusterRole
		cluster.mustSucceed(yaml.UnmarshalStrict([]byte(document), &role))
		_, err := cluster.client.RbacV1().ClusterRoles().Create(cluster.t.Context(), &role, metav1.CreateOptions{})
		cluster.mustSucceed(err)
	}
}

// bindRole binds a ClusterRole in a namespace. An empty namespace stands for the whole cluster.
func (cluster *testCluster) bindRole(namespace, role string, to rbacv1.Subject) {
	cluster.t.Helper()
	ctx, rbac := cluster.t.Context(), cluster.client.RbacV1()
	ref := rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role}
	objectMeta := metav1.ObjectMeta{Name: role}
	var err error
	if namespace == "" {
		_, err = rbac.ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{ObjectMeta: objectMeta, RoleRef: ref, Subjects: []rbacv1.Subject{to}}, metav1.CreateOptions{})
	} else {
		_, err = rbac.RoleBindings(namespace).Create(ctx, &rbacv1.RoleBinding{ObjectMeta: objectMeta, RoleRef: ref, Subjects: []rbacv1.Subject{to}}, metav1.CreateOptions{})
	}
	cluster.mustSucceed(err)
}

// podToken returns the token of a pod on a node.
func (cluster *testCluster) podToken(namespace, account, pod, node, audience string) string {
	cluster.t.Helper()
	ctx, core := cluster.t.Context(), cluster.client.CoreV1()
	// Ignore the errors, because the ServiceAccount and the Node may exist already.
	_, _ = core.ServiceAccounts(namespace).Create(ctx, &corev1.ServiceAccount{Name: account}, metav1.CreateOptions{})
	_, _ = core.Nodes().Create(ctx, &corev1.Node{Name: node}, metav1.CreateOptions{})
	createdPod, err := core.Pods(namespace).Create(ctx, &corev1.Pod{
		Name: pod,
		Spec: corev1.PodSpec{
			NodeName: node, ServiceAccountName: account, Containers: []corev1.Container{{Name: "c", Image: "i"}},
			Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		},
	}, metav1.CreateOptions{})
	cluster.mustSucceed(err)
	response, err := core.ServiceAccounts(namespace).CreateToken(ctx, account, &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		Audiences:      []string{audience},
		BoundObjectRef: &authenticationv1.BoundObjectReference{Kind: "Pod", APIVersion: "v1", Name: pod, UID: createdPod.UID},
	}}, metav1.CreateOptions{})
	cluster.mustSucceed(err)
	return response.Status.Token
}

func (cluster *testCluster) authenticate(client, token string) (auth.Principal, error) {
	ctx, cancel := context.WithTimeout(cluster.t.Context(), time.Minute)
	defer cancel()
	return cluster.Authenticate(ctx, auth.Credentials{
		Namespace: "im", Presence: "android", Kind: presences.Clients, ClientID: client, Password: []byte(token),
	})
}

func TestServiceAccountAccessFollowsRBAC(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t)
	app := cluster.podToken("im", "app", "app-7d4f-x2x", "n1", "rollcall")
	other := cluster.podToken("im", "other", "other-1", "n1", "rollcall")
	elsewhere := cluster.podToken("im", "app", "app-7d4f-y3y", "n1", "vault")
	agent := cluster.podToken("rollcall-system", "rollcall-agent", "rollcall-agent-1", "n1", "rollcall")
	account := func(namespace, name string) rbacv1.Subject {
		return rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: name}
	}
	cluster.bindRole("im", "rollcall-client", account("im", "app"))
	cluster.bindRole("rollcall-system", "rollcall-reporter", account("rollcall-system", "rollcall-agent"))
	may := func(client, token string) bool {
		p, err := cluster.authenticate(client, token)
		return err == nil && p.Rights.Has(auth.Connect)
	}
	cluster.eventually("the grant is known", func() bool { return may("app:1", app) })

	if may("other", other) {
		t.Error("a ServiceAccount without a grant may connect")
	}
	if _, err := cluster.authenticate("app:1", elsewhere); !errors.Is(err, auth.ErrCredentials) {
		t.Errorf("a token for another audience: got error %v, want ErrCredentials", err)
	}
	node := func(client, token string) auth.Rights {
		p, err := cluster.Authenticate(t.Context(), auth.Credentials{
			Namespace: "rollcall-system", Presence: "nodes", Kind: presences.Nodes, ClientID: client, Password: []byte(token),
		})
		cluster.mustSucceed(err)
		return p.Rights
	}
	cluster.eventually("the agent's grant is known", func() bool { return node("n1:0", agent).Has(auth.Report) })
	if got := node("n2:0", agent); got != 0 {
		t.Errorf("with another node's client ID, an agent has the rights %q, want none", formatRights(got))
	}

	cluster.eventually("the API server has confirmed the rights", func() bool {
		return testutil.ToFloat64(cluster.metrics.accessReviews.WithLabelValues(reviewOutcomeMatch)) >= 3
	})
	if n := testutil.ToFloat64(cluster.metrics.accessReviews.WithLabelValues(reviewOutcomeMismatch)); n != 0 {
		t.Errorf("the API server disagrees about %v rights, want none", n)
	}

	cluster.controlPlane.APIServer.Kill()
	p, err := cluster.authenticate("app:2", app)
	if err != nil || !p.Rights.Has(auth.Connect) {
		t.Errorf("while the API server is down: got rights %v and error %v, want connect", p.Rights, err)
	}
	if got := cluster.Revalidate("im", "android", p.Name); !got.Has(auth.Connect) {
		t.Error("a connected client loses a right while the API server is down")
	}
	cluster.mustSucceed(cluster.controlPlane.APIServer.Restart(t.Context()))

	cluster.mustSucceed(cluster.client.RbacV1().RoleBindings("im").Delete(t.Context(), "rollcall-client", metav1.DeleteOptions{}))
	cluster.eventually("the right is lost", func() bool { return !cluster.Revalidate("im", "android", p.Name).Has(auth.Connect) })
	if may("app:1", app) {
		t.Error("a client may connect after its RoleBinding was deleted")
	}
}
