package main

import (
	"encoding/json"
	"fmt"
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
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
)

// hangAgo returns a hang that began some time before testNow. It still lasts if its length is zero.
func hangAgo(pod string, ago, length time.Duration, outcome string) v1alpha1.Hang {
	h := v1alpha1.Hang{Server: pod, StartedAt: metav1.NewMicroTime(timeAgo(ago)), Outcome: outcome}
	if length > 0 {
		h.EndedAt = new(metav1.NewMicroTime(timeAgo(ago - length)))
	}
	return h
}

func withEvidence(h v1alpha1.Hang, waiting int32, reason v1alpha1.CauseReason, message string) v1alpha1.Hang {
	h.WaitingClients, h.Cause = &waiting, &v1alpha1.HangCause{Reason: reason, Message: message}
	return h
}

// servicePresence returns a Presence of three pods. It is derived if its name ends in .derived.
func servicePresence(name string, mode v1alpha1.FailoverMode, all ...v1alpha1.Hang) *v1alpha1.Presence {
	service, isDerived := strings.CutSuffix(name, ".derived")
	p := &v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name},
		Spec:       v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: service, Failover: v1alpha1.FailoverPolicy{Mode: mode}}},
		Status: v1alpha1.PresenceStatus{Subject: v1alpha1.SubjectServers, Counts: v1alpha1.PresenceCounts{Members: 3, Alive: 3}, Hangs: all, Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging, LastTransitionTime: metav1.NewTime(testNow)},
		}},
	}
	if isDerived {
		p.Labels = map[string]string{v1alpha1.DerivedLabel: "true"}
	}
	return p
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
	w.fixedNow = testNow
	var b strings.Builder
	b.WriteString(w.runAsAdmin("hangs"))
	w.createWithStatus(servicePresence("quiet.derived", v1alpha1.ModeAdvise))
	b.WriteString(w.runAsAdmin("hangs"))

	w.createWithStatus(servicePresence("checkout.derived", v1alpha1.ModeAdvise,
		withEvidence(hangAgo("checkout-7d9c5b6f48-x2x9k", 6*day+5*time.Hour, 47*time.Second, v1alpha1.ReasonAdvised), 212, v1alpha1.CauseBurnsCPU, "The pod burns CPU."),
		withEvidence(hangAgo("checkout-7d9c5b6f48-m4q7w", 3*time.Hour, 4*time.Minute, v1alpha1.ReasonTooFewHealthy), 1840, v1alpha1.CauseWaitsForPeer, "The pod waits for postgres.shop:5432."),
		withEvidence(hangAgo("checkout-7d9c5b6f48-x2x9k", 90*time.Second, 0, v1alpha1.ReasonAdvised), 31, v1alpha1.CauseUnknown, "The cause is unknown.")))
	w.createWithStatus(servicePresence("redis.derived", v1alpha1.ModeAdvise, hangAgo("redis-0", 2*day, 300*time.Millisecond, v1alpha1.ReasonOnlyServer)))
	web := servicePresence("web", v1alpha1.ModeAdvise, withEvidence(hangAgo("web-1", time.Hour, time.Minute, v1alpha1.ReasonAdvised), 1, v1alpha1.CauseIdle, "\x1b[2Jtwo\nlines"))
	w.createWithStatus(web)
	for _, args := range []string{"", "--since 1d", "redis --since 30m", "checkout -o wide", "redis.derived -o json", "nginx", "web -A", "a b", "--since 1h2d", "--since -1h", "-o name"} {
		b.WriteString(w.runAsAdmin(append([]string{"hangs"}, strings.Fields(args)...)...))
	}
	checkGolden(t, "hangs", b.String())

	lister := w.presenceLister()
	status, stdout, _ := w.runCommand(lister, "hangs", "web", "-o", "json")
	var found hangReport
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

func TestTheHangReportSaysWhatHelpsAndWhatItLacks(t *testing.T) {
	advised := hangAgo("web-1", time.Hour, time.Minute, v1alpha1.ReasonAdvised)
	var full []v1alpha1.Hang
	for i := range v1alpha1.MaxHangs {
		full = append(full, hangAgo(fmt.Sprint("web-", i), time.Duration(20-i)*time.Hour, time.Minute, v1alpha1.ReasonMoved))
	}
	uninstalled := servicePresence("web", v1alpha1.ModeAutomatic, hangAgo("web-1", time.Hour, 0, v1alpha1.ReasonMoved))
	uninstalled.Status.Conditions, uninstalled.Status.Reason = nil, v1alpha1.ReasonNotRunning
	undiverted := servicePresence("web", v1alpha1.ModeAdvise, hangAgo("web-1", time.Hour, time.Minute, v1alpha1.ReasonNotFollowing))
	undiverted.Status.Conditions = append(undiverted.Status.Conditions, newCondition(v1alpha1.ConditionDiverted, metav1.ConditionFalse, v1alpha1.ReasonNotFollowing, "Not moving clients: Service web strays."))
	for _, c := range []struct {
		name         string
		presence     *v1alpha1.Presence
		since        time.Time
		want, absent string
	}{
		{"a derived Presence is switched by a label", servicePresence("web.derived", v1alpha1.ModeAdvise, advised), time.Time{}, "kubectl label service web rollcall.dev/mode=Automatic", "patch"},
		{"a Presence that is Automatic by now needs no command", servicePresence("web", v1alpha1.ModeAutomatic, advised), time.Time{}, "would move clients", "To switch"},
		{"an obstacle needs its own fix", undiverted, time.Time{}, "NotFollowing: Service web strays.", "To switch"},
		{"a full list may lack hangs", servicePresence("web", v1alpha1.ModeAutomatic, full...), timeAgo(24 * time.Hour), "keeps only 16 hangs", "To switch"},
		{"a full list lacks none of a later time", servicePresence("web", v1alpha1.ModeAutomatic, full...), timeAgo(10 * time.Hour), "6 hangs of 6 pods, 6m in total.", "keeps only"},
		{"the report doesn't claim that an unwatched pod still hangs", uninstalled, time.Time{}, "doesn't watch these pods now (NotRunning)", "still hangs"},
	} {
		t.Run(c.name, func(t *testing.T) {
			text := hangFormat{}.formatReport(buildHangReport([]v1alpha1.Presence{*c.presence}, c.since, testNow), "")
			if !strings.Contains(text, c.want) || strings.Contains(text, c.absent) {
				t.Errorf("want %q and not %q in\n%s", c.want, c.absent, text)
			}
		})
	}
}
