package main

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/cluster"
)

func newPresence(name string, labels map[string]string) v1alpha1.Presence {
	return v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "im"},
		Spec:       v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Selector: metav1.LabelSelector{MatchLabels: labels}}},
	}
}

func newPod(labels map[string]string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "server-2", Namespace: "im", Labels: labels, CreationTimestamp: metav1.NewTime(timeAgo(time.Hour))}}
}

func TestDrainChoosesPresenceThatSelectsServer(t *testing.T) {
	broker := map[string]string{"app": "broker"}
	refused := newPresence("newer", broker)
	refused.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionAccepted, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonConflict}}
	all := []v1alpha1.Presence{newPresence("web", map[string]string{"app": "web"}), refused, newPresence("brokers", broker)}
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
	moving := newFailover("f-1", v1alpha1.FailoverOverloaded, timeAgo(time.Minute), v1alpha1.FailoverStatus{Conditions: failoverConditions(metav1.ConditionTrue, v1alpha1.ReasonMoving, "")})
	drained := newFailover("f-2", v1alpha1.FailoverDrain, timeAgo(time.Minute), v1alpha1.FailoverStatus{Conditions: failoverConditions(metav1.ConditionFalse, v1alpha1.ReasonMoved, "")})
	uncounted := newFailover("f-3", v1alpha1.FailoverDrain, timeAgo(time.Minute), v1alpha1.FailoverStatus{Conditions: failoverConditions(metav1.ConditionFalse, v1alpha1.ReasonNotCounted, "")})
	cancelled := newFailover("f-4", v1alpha1.FailoverDrain, timeAgo(time.Minute), v1alpha1.FailoverStatus{Conditions: failoverConditions(metav1.ConditionFalse, v1alpha1.ReasonCancelled, "")})
	partial := moving
	partial.Spec.Count = new(int32(5))
	for _, tt := range []struct {
		name       string
		change     func(presence *v1alpha1.Presence, pod *corev1.Pod)
		failovers  []v1alpha1.Failover
		wantReason string
	}{
		{"nothing prevents a drain", func(*v1alpha1.Presence, *corev1.Pod) {}, nil, ""},
		{"its clients are being moved", func(*v1alpha1.Presence, *corev1.Pod) {}, []v1alpha1.Failover{moving}, "Failover f-1 is already moving its clients"},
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
			presence, pod := newPresence("brokers", nil), newPod(nil)
			tt.change(&presence, pod)
			if reason := drainBlockedReason(&presence, &cluster.ServerObjects{Pod: pod, Failovers: tt.failovers}); !strings.Contains(reason, tt.wantReason) || (reason == "") != (tt.wantReason == "") {
				t.Errorf("%q, want %q", reason, tt.wantReason)
			}
		})
	}
}

func TestServerStateComesFromPresenceStatus(t *testing.T) {
	judging := metav1.Condition{Type: v1alpha1.ConditionReady, Status: metav1.ConditionTrue, Reason: v1alpha1.ReasonJudging}
	full := make([]v1alpha1.MemberStatus, v1alpha1.MaxNotAlive)
	for _, tt := range []struct {
		name        string
		status      v1alpha1.PresenceStatus
		state       string
		wantMessage string
		stale       bool
	}{
		{"no status yet", v1alpha1.PresenceStatus{}, "Unknown", "has no status yet", false},
		{"not listed", v1alpha1.PresenceStatus{Conditions: []metav1.Condition{judging}}, "Alive", "doesn't list it", false},
		{"not listed, and the list is full", v1alpha1.PresenceStatus{Conditions: []metav1.Condition{judging}, NotAlive: full}, "Unknown", "lists only the first 32 servers", false},
		{"listed", v1alpha1.PresenceStatus{
			Conditions: []metav1.Condition{judging},
			NotAlive:   []v1alpha1.MemberStatus{{Name: "server-2", State: "Overloaded", Message: "so"}},
		}, "Overloaded", "so", false},
		{"not ready", v1alpha1.PresenceStatus{
			Conditions: []metav1.Condition{{Type: v1alpha1.ConditionReady, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonStoreAway}},
		}, "Alive", "", true},
		{"the Presence isn't accepted", v1alpha1.PresenceStatus{
			Conditions: []metav1.Condition{judging, {Type: v1alpha1.ConditionAccepted, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonConflict}},
		}, "Unknown", "SelectedByAnother", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			presence := newPresence("brokers", nil)
			presence.Status = tt.status
			s := serverStateFromPresence(&presence, "server-2")
			if s.State != tt.state || !strings.Contains(s.Message, tt.wantMessage) || (s.StaleReason != "") != tt.stale {
				t.Errorf("%+v", s)
			}
		})
	}
}
