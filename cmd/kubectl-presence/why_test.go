package main

import (
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// createViewer returns the kubeconfig of a user with the role "view" in the namespace. No controller manager
// aggregates roles here, so it binds each part of that role, including the chart's.
func (w *testEnv) createViewer() (kubeconfig string) {
	w.t.Helper()
	manifests, err := os.ReadFile("../../config/default/rollcall.yaml")
	w.requireNoError(err)
	const partOfView = "rbac.authorization.k8s.io/aggregate-to-view"
	for manifest := range strings.SplitSeq(string(manifests), "\n---\n") {
		if strings.Contains(manifest, partOfView) {
			var role rbacv1.ClusterRole
			w.requireNoError(yaml.Unmarshal([]byte(manifest), &role))
			w.requireNoError(client.IgnoreAlreadyExists(w.kubeClient.Create(w.t.Context(), &role)))
		}
	}
	var roles rbacv1.ClusterRoleList
	w.requireNoError(w.kubeClient.List(w.t.Context(), &roles, client.MatchingLabels{partOfView: "true"}))
	for _, role := range roles.Items {
		w.create(&rbacv1.RoleBinding{
			Namespace: w.namespace, Name: role.Name,
			RoleRef:  rbacv1.RoleRef{Kind: "ClusterRole", Name: role.Name},
			Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: "viewer"}},
		})
	}
	kubeconfig, err = w.controlPlane.WriteKubeconfig("viewer")
	w.requireNoError(err)
	return kubeconfig
}

func (w *testEnv) requireNoError(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *testEnv) ago(d time.Duration) metav1.MicroTime {
	return metav1.NewMicroTime(w.fixedNow.Add(-d))
}

func (w *testEnv) createPodEvent(pod, reason, note string, age time.Duration) {
	w.t.Helper()
	w.create(&eventsv1.Event{
		Namespace: w.namespace, GenerateName: "web-",
		Regarding: corev1.ObjectReference{Kind: "Presence", Namespace: w.namespace, Name: "web"},
		Related:   &corev1.ObjectReference{Kind: "Pod", Namespace: w.namespace, Name: pod},
		EventTime: w.ago(age), Type: corev1.EventTypeWarning, Reason: reason, Note: pod + " " + note,
		Action: "Judge", ReportingController: "rollcall-controller", ReportingInstance: "test",
	})
}

// createHungPod creates the pod web-0, and what a controller writes about its deadlock.
func (w *testEnv) createHungPod(evidence string) (*corev1.Pod, *v1alpha1.Presence, *v1alpha1.Failover) {
	w.t.Helper()
	labels := map[string]string{"app": "web"}
	pod, p := w.createPod(w.namespace, "web-0", labels), w.createPresence("web", labels)
	cause := &v1alpha1.HangCause{Reason: v1alpha1.CauseIdle, Message: "The pod uses no CPU."}
	fo := &v1alpha1.Failover{
		Namespace: w.namespace, Name: "web-0-x7k4q",
		Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-0", Reason: v1alpha1.FailoverOverloaded, Evidence: evidence},
	}
	w.create(fo)
	w.fixedNow = fo.CreationTimestamp.Add(20 * time.Minute)
	fo.Status = v1alpha1.FailoverStatus{Receivers: 2, Moved: 7, Cause: cause, Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, "")}
	w.updateStatus(fo)
	p.Status = v1alpha1.PresenceStatus{
		Subject: v1alpha1.SubjectServers, Mode: "Automatic", ObservedGeneration: p.Generation,
		NotAlive:     []v1alpha1.MemberStatus{{Name: "web-0", State: "Overloaded", Since: w.ago(20 * time.Minute), Message: evidence}},
		TroubledPods: []v1alpha1.TroubledPod{{Name: "web-0", Symptom: v1alpha1.SymptomHangs, Since: w.ago(20 * time.Minute), Message: evidence, OutOfService: true}},
		Hangs:        []v1alpha1.Hang{{Server: "web-0", StartedAt: w.ago(20 * time.Minute), Outcome: v1alpha1.ReasonMoved, Cause: cause}},
		Conditions: []metav1.Condition{
			{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging, LastTransitionTime: metav1.Now()},
			{Type: v1alpha1.ConditionFrozen, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonNotFrozen, LastTransitionTime: metav1.Now()},
		},
	}
	w.updateStatus(p)
	w.createPodEvent("web-0", v1alpha1.EventServerOverloaded, "is overloaded: "+evidence, 20*time.Minute)
	return pod, p, fo
}

func TestWhyNeedsOnlyTheRoleView(t *testing.T) {
	w, other := newTestEnv(t), newTestEnv(t)
	other.createHungPod("This belongs to another team")
	pod, p, fo := w.createHungPod("2 of 3 observers wait more than 1.4s for an answer")
	w.createPodEvent("web-1", v1alpha1.EventServerDead, "is another pod", time.Minute)
	viewer := w.createViewer()
	harness.Eventually(t, "the roles are in effect", func() bool {
		status, _, _ := w.runCommand(viewer, "why", "web-0")
		return status == 0
	})
	var b strings.Builder
	runWhy := func(situation string) {
		_, stdout, stderr := w.runCommand(viewer, "why", "web-0")
		b.WriteString("=== " + situation + "\n" + stdout + stderr)
	}
	runWhy("the pod hangs")

	fo.Annotations = map[string]string{"rollcall.dev/stacks": "web-0-stacks"}
	w.requireNoError(w.kubeClient.Update(t.Context(), fo))
	p.Status.NotAlive, p.Status.TroubledPods, p.Status.Hangs[0].EndedAt = nil, nil, new(w.ago(15*time.Minute))
	w.updateStatus(p)
	w.createPodEvent("web-0", v1alpha1.EventServerRecovered, "answers again: 3 of 3 observers get answers in time", 15*time.Minute)
	runWhy("it has recovered, and its stacks are saved")

	w.requireNoError(w.kubeClient.Delete(t.Context(), pod))
	w.requireNoError(w.kubeClient.DeleteAllOf(t.Context(), &corev1.Event{}, client.InNamespace(w.namespace)))
	p.Status.Mode = string(v1alpha1.ModeAdvise)
	w.updateStatus(p)
	runWhy("the pod and the Events are gone, and Rollcall only observes")
	plugintest.CheckGolden(t, "viewer", b.String())

	if _, stdout, _ := w.runCommand(viewer, "why", "web-0", "-o", "yaml"); !strings.Contains(stdout, "configMap: web-0-stacks") || strings.Contains(stdout, "another team") {
		t.Errorf("want the stacks, and nothing of another namespace:\n%s", stdout)
	}
	status, stdout, existing := other.runCommand(viewer, "why", "web-0")
	_, _, missing := other.runCommand(viewer, "why", "web-9")
	if status != exitFailed || stdout != "" || !strings.Contains(existing, "is not allowed") || existing != missing {
		t.Errorf("in another namespace: status %d, %q, %q for a pod, and %q for no pod", status, stdout, existing, missing)
	}
}
