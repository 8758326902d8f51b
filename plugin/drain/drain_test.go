package drain

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

func newPod(labels map[string]string) *corev1.Pod {
	return &corev1.Pod{Name: "server-2", Namespace: "im", Labels: labels, CreationTimestamp: metav1.NewTime(plugintest.Ago(time.Hour))}
}

func TestDrainChoosesPresenceThatSelectsPod(t *testing.T) {
	broker := map[string]string{"app": "broker"}
	refused := plugintest.NewPresence("newer", broker)
	refused.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionAccepted, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonConflict}}
	all := []v1alpha1.Presence{plugintest.NewPresence("web", map[string]string{"app": "web"}), refused, plugintest.NewPresence("brokers", broker)}
	for _, tt := range []struct{ name, requested, presence, reason string }{
		{"the accepted Presence", "", "brokers", ""},
		{"the Presence in the command", "brokers", "brokers", ""},
		{"an unknown Presence", "b", "", "namespace im has no Presence b of servers"},
		{"a Presence that doesn't select the pod", "web", "", "Presence web doesn't select it"},
		{"a Presence that isn't accepted", "newer", "", "the older Presence brokers selects it too"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			presence, reason := choosePresence(all, newPod(broker), tt.requested)
			name := ""
			if presence != nil {
				name = presence.Name
			}
			if name != tt.presence || !strings.HasPrefix(reason, tt.reason) || (reason == "") != (tt.reason == "") {
				t.Errorf("%q, %q", name, reason)
			}
		})
	}
	if presence, reason := choosePresence(all, newPod(nil), ""); presence != nil || !strings.Contains(reason, "no Presence in namespace im selects it") {
		t.Errorf("a pod that no Presence selects: got %v, %q", presence, reason)
	}
}

func notDivertedConditions(reason string) []metav1.Condition {
	return []metav1.Condition{{Type: v1alpha1.ConditionDiverted, Status: metav1.ConditionFalse, Reason: reason, Message: "Run kubectl presence adopt."}}
}

func TestDrainIsRefusedWithReason(t *testing.T) {
	paused := map[string]string{v1alpha1.PausedAnnotation: "true"}
	moving := plugintest.NewFailover("f-1", v1alpha1.FailoverOverloaded, plugintest.Ago(time.Minute), v1alpha1.FailoverStatus{Conditions: plugintest.FailoverConditions(metav1.ConditionTrue, v1alpha1.ReasonMoving, "")})
	drained := plugintest.NewFailover("f-2", v1alpha1.FailoverDrain, plugintest.Ago(time.Minute), v1alpha1.FailoverStatus{Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, "")})
	uncounted := plugintest.NewFailover("f-3", v1alpha1.FailoverDrain, plugintest.Ago(time.Minute), v1alpha1.FailoverStatus{Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonNotCounted, "")})
	cancelled := plugintest.NewFailover("f-4", v1alpha1.FailoverDrain, plugintest.Ago(time.Minute), v1alpha1.FailoverStatus{Conditions: plugintest.FailoverConditions(metav1.ConditionFalse, v1alpha1.ReasonCancelled, "")})
	trial, draining, partial := moving, moving, moving
	trial.Spec.Reason = v1alpha1.FailoverSlow
	draining.Name, draining.Spec.Reason = "f-5", v1alpha1.FailoverDrain
	ofService := func(presence *v1alpha1.Presence, _ *corev1.Pod) {
		presence.Spec.Servers.Probe = v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}}
	}
	partial.Spec.Count = new(int32(5))
	for _, tt := range []struct {
		name       string
		change     func(presence *v1alpha1.Presence, pod *corev1.Pod)
		failovers  []v1alpha1.Failover
		wantReason string
	}{
		{"nothing prevents a drain", func(*v1alpha1.Presence, *corev1.Pod) {}, nil, ""},
		{"the pod of a Service hangs", ofService, []v1alpha1.Failover{moving}, ""},
		{"the pod of a Service is on trial", ofService, []v1alpha1.Failover{trial}, ""},
		{"a drain is taking over", ofService, []v1alpha1.Failover{moving, draining}, "Failover f-5 is already moving its clients"},
		{"the clients of a heartbeat server are being moved", func(*v1alpha1.Presence, *corev1.Pod) {}, []v1alpha1.Failover{moving}, "Failover f-1 is already moving its clients"},
		{"only some of its clients are being moved", func(*v1alpha1.Presence, *corev1.Pod) {}, []v1alpha1.Failover{partial}, ""},
		{"the pod was drained and is out of service by its label", func(_ *v1alpha1.Presence, pod *corev1.Pod) {
			pod.Labels = map[string]string{v1alpha1.AcceptingLabel: "false"}
		}, []v1alpha1.Failover{drained}, "To put the server back in service: kubectl delete failover f-2 -n im"},
		{"the pod was drained and is out of service by its readiness gate", func(_ *v1alpha1.Presence, pod *corev1.Pod) {
			pod.Status.Conditions = []corev1.PodCondition{{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionFalse}}
		}, []v1alpha1.Failover{drained}, "To put the server back in service: kubectl delete failover f-2 -n im"},
		{"the pod was drained, and clients may be left", func(_ *v1alpha1.Presence, pod *corev1.Pod) {
			pod.Labels = map[string]string{v1alpha1.AcceptingLabel: "false"}
		}, []v1alpha1.Failover{uncounted}, "kubectl delete failover f-3 -n im"},
		{"a drain was cancelled", func(_ *v1alpha1.Presence, pod *corev1.Pod) {
			pod.Labels = map[string]string{v1alpha1.AcceptingLabel: "false"}
		}, []v1alpha1.Failover{cancelled}, ""},
		{"the pod was drained and is back in service", func(_ *v1alpha1.Presence, pod *corev1.Pod) {
			pod.Labels = map[string]string{v1alpha1.AcceptingLabel: "true"}
		}, []v1alpha1.Failover{drained}, ""},
		{"the pod has ended", func(_ *v1alpha1.Presence, pod *corev1.Pod) { pod.Status.Phase = corev1.PodFailed }, nil, "it has ended"},
		{"the pod is paused", func(_ *v1alpha1.Presence, pod *corev1.Pod) { pod.Annotations = paused }, nil, "kubectl presence resume pod/server-2 -n im"},
		{"the Presence is paused", func(presence *v1alpha1.Presence, _ *corev1.Pod) { presence.Annotations = paused }, nil, "kubectl presence resume brokers -n im"},
		{"Rollcall is paused", func(presence *v1alpha1.Presence, _ *corev1.Pod) {
			presence.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionFrozen, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonPaused}}
		}, nil, "rollcall resume"},
		{"failover is stopped, which doesn't prevent a drain", func(presence *v1alpha1.Presence, _ *corev1.Pod) {
			presence.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionFrozen, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonTooManyLost}}
		}, nil, ""},
		{"its Service would route clients back to it", func(presence *v1alpha1.Presence, _ *corev1.Pod) {
			presence.Status.Conditions = notDivertedConditions(v1alpha1.ReasonNotFollowing)
		}, nil, "Services would keep sending clients to it (NotFollowing): Run kubectl presence adopt"},
		{"the pod lacks the label", func(presence *v1alpha1.Presence, _ *corev1.Pod) {
			presence.Status.Conditions = notDivertedConditions(v1alpha1.ReasonNotLabelled)
		}, nil, "Services would keep sending clients to it"},
		{"another pod lacks the label", func(presence *v1alpha1.Presence, pod *corev1.Pod) {
			presence.Status.Conditions = notDivertedConditions(v1alpha1.ReasonNotLabelled)
			pod.Labels = map[string]string{v1alpha1.AcceptingLabel: "true"}
		}, nil, ""},
		{"another pod lacks the readiness gate", func(presence *v1alpha1.Presence, pod *corev1.Pod) {
			presence.Status.Conditions = notDivertedConditions(v1alpha1.ReasonNotGated)
			pod.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}}
		}, nil, ""},
		{"the Presence isn't accepted", func(presence *v1alpha1.Presence, _ *corev1.Pod) {
			presence.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionAccepted, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonConflict}}
		}, nil, "Rollcall doesn't apply its Presence brokers (SelectedByAnother)"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			presence, pod := plugintest.NewPresence("brokers", nil), newPod(nil)
			tt.change(&presence, pod)
			if reason := drainBlockedReason(&presence, &cluster.PodObjects{Pod: pod, Failovers: tt.failovers}); !strings.Contains(reason, tt.wantReason) || (reason == "") != (tt.wantReason == "") {
				t.Errorf("%q, want %q", reason, tt.wantReason)
			}
		})
	}
}
