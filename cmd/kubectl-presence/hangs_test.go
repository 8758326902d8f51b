package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/execute"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

func withEvidence(h v1alpha1.Hang, waiting int32, reason v1alpha1.CauseReason, message string) v1alpha1.Hang {
	h.WaitingClients, h.Cause = &waiting, &v1alpha1.HangCause{Reason: reason, Message: message}
	return h
}

// createWithStatus creates a Presence, and writes its status as the controller does.
func (w *testEnv) createWithStatus(p *v1alpha1.Presence) {
	w.t.Helper()
	status := p.Status.DeepCopy()
	p.Namespace = w.namespace
	w.create(p)
	if _, err := execute.WritePresence(w.t.Context(), w.kubeClient, effect.WritePresenceStatus{Presence: client.ObjectKeyFromObject(p), UID: p.UID, Status: *status}); err != nil {
		w.t.Fatal(err)
	}
}

// presenceLister returns the kubeconfig of a user who may only list the Presences of the test's namespace.
func (w *testEnv) presenceLister() string {
	w.t.Helper()
	user, meta := "bob-of-"+w.namespace, metav1.ObjectMeta{Name: "reader"}
	kubeconfig, err := w.controlPlane.WriteKubeconfig(user)
	if err != nil {
		w.t.Fatal(err)
	}
	rbac := kubernetes.NewForConfigOrDie(w.controlPlane.AdminConfig()).RbacV1()
	role := &rbacv1.Role{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{{APIGroups: []string{"rollcall.dev"}, Resources: []string{"presences"}, Verbs: []string{"list"}}}}
	if _, err := rbac.Roles(w.namespace).Create(w.t.Context(), role, metav1.CreateOptions{}); err != nil {
		w.t.Fatal(err)
	}
	binding := &rbacv1.RoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: "reader"},
		Subjects: []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: user}},
	}
	if _, err := rbac.RoleBindings(w.namespace).Create(w.t.Context(), binding, metav1.CreateOptions{}); err != nil {
		w.t.Fatal(err)
	}
	return kubeconfig
}

func TestHangsWithRealAPIServer(t *testing.T) {
	const day = 24 * time.Hour
	w := newTestEnv(t)
	w.fixedNow = plugintest.Now
	var b strings.Builder
	b.WriteString(w.runAsAdmin("hangs"))
	w.createWithStatus(plugintest.ServicePresence("quiet.derived", v1alpha1.ModeAdvise))
	b.WriteString(w.runAsAdmin("hangs"))

	w.createWithStatus(plugintest.ServicePresence("checkout.derived", v1alpha1.ModeAdvise,
		withEvidence(plugintest.HangAgo("checkout-7d9c5b6f48-x2x9k", 6*day+5*time.Hour, 47*time.Second, v1alpha1.ReasonAdvised), 212, v1alpha1.CauseBurnsCPU, "The pod burns CPU."),
		withEvidence(plugintest.HangAgo("checkout-7d9c5b6f48-m4q7w", 3*time.Hour, 4*time.Minute, v1alpha1.ReasonTooFewHealthy), 1840, v1alpha1.CauseWaitsForPeer, "The pod waits for postgres.shop:5432."),
		withEvidence(plugintest.HangAgo("checkout-7d9c5b6f48-x2x9k", 90*time.Second, 0, v1alpha1.ReasonAdvised), 31, v1alpha1.CauseUnknown, "The cause is unknown.")))
	w.createWithStatus(plugintest.ServicePresence("redis.derived", v1alpha1.ModeAdvise, plugintest.HangAgo("redis-0", 2*day, 300*time.Millisecond, v1alpha1.ReasonOnlyServer)))
	web := plugintest.ServicePresence("web", v1alpha1.ModeAdvise, withEvidence(plugintest.HangAgo("web-1", time.Hour, time.Minute, v1alpha1.ReasonAdvised), 1, v1alpha1.CauseIdle, "\x1b[2Jtwo\nlines"))
	w.createWithStatus(web)
	for _, args := range []string{"", "--since 1d", "redis --since 30m", "checkout -o wide", "redis.derived -o json", "nginx", "web -A", "a b", "--since 1h2d", "--since -1h", "-o name"} {
		b.WriteString(w.runAsAdmin(append([]string{"hangs"}, strings.Fields(args)...)...))
	}
	plugintest.CheckGolden(t, "hangs", b.String())

	lister := w.presenceLister()
	status, stdout, _ := w.runCommand(lister, "hangs", "web", "-o", "json")
	var found report.Hangs
	if err := json.Unmarshal([]byte(stdout), &found); status != 0 || err != nil {
		t.Fatalf("status %d, %v: %s", status, err, stdout)
	}
	patch := strings.Split(found.Presences[0].Command, "'")[1]
	if err := w.kubeClient.Patch(t.Context(), web, client.RawPatch(types.MergePatchType, []byte(patch))); err != nil || web.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic {
		t.Errorf("the patch %s gives %+v and %v", patch, web.Spec.Servers.Failover, err)
	}
	if status, _, stderr := w.runCommand(lister, "hangs", "-A"); status != exitFailed || !strings.Contains(stderr, "all namespaces is not allowed") {
		t.Errorf("status %d: %s", status, stderr)
	}
	if all := w.runAsAdmin("hangs", "-A"); !strings.Contains(all, "im/web (Automatic)") {
		t.Error(all)
	}
}
