package cluster

import (
	"maps"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestNodesThatCannotHaveAnAgentAreNotWatched(t *testing.T) {
	node := func(name, label, value string) *corev1.Node {
		return &corev1.Node{Name: name, Labels: map[string]string{label: value}}
	}
	objects := NewObjectCache()
	for _, o := range []metav1.Object{
		node("ec2", "eks.amazonaws.com/compute-type", "ec2"), node("fargate", "eks.amazonaws.com/compute-type", "fargate"),
		node("gpu", "type", "gpu"), node("virtual", "type", "virtual-kubelet"),
		&v1alpha1.Presence{Namespace: "rc", Name: "nodes", Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}}},
	} {
		objects.Put(o)
	}
	r := NewInventoryBuilder(objects, v1alpha1.Installation{Namespace: "rc"}, AdmissionFeatures{}).Inventory()
	want := []string{"ec2", "gpu"}
	if got := r.Presences[0].Nodes; !slices.Equal(got, want) {
		t.Errorf("the Presence has the nodes %v, want %v", got, want)
	}
	if got := slices.Sorted(maps.Keys(r.AgentProblemByNode)); !slices.Equal(got, want) {
		t.Errorf("agents are missing on %v, want %v", got, want)
	}
	if len(r.ObserverCandidates) != len(want) {
		t.Errorf("got possible observers %v, want 2", r.ObserverCandidates)
	}
}

// A hung pod isn't Ready any more. A controller that has just started must still find out whether
// the pod was Ready before.
func TestPodCountsAsStartedIfItWasReady(t *testing.T) {
	at := func(s int64) metav1.Time { return metav1.Time{Time: time.Unix(s, 0)} }
	running := func(since int64) corev1.ContainerStatus {
		return corev1.ContainerStatus{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: at(since)}}}
	}
	waiting := corev1.ContainerStatus{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}}}
	for _, c := range []struct {
		name           string
		ready          corev1.ConditionStatus
		transitionTime int64
		containers     []corev1.ContainerStatus
		want           bool
	}{
		{"the pod is Ready", corev1.ConditionTrue, 12, []corev1.ContainerStatus{running(10)}, true},
		{"the pod was Ready before", corev1.ConditionFalse, 100, []corev1.ContainerStatus{running(10), running(11)}, true},
		{"the pod was never Ready", corev1.ConditionFalse, 5, []corev1.ContainerStatus{running(10)}, false},
		{"the pod was just started", corev1.ConditionFalse, 10, []corev1.ContainerStatus{running(10)}, false},
		{"a container was restarted after the pod was Ready", corev1.ConditionFalse, 100, []corev1.ContainerStatus{running(10), running(200)}, false},
		{"a container doesn't run", corev1.ConditionFalse, 100, []corev1.ContainerStatus{running(10), waiting}, false},
		{"the pod has no containers yet", corev1.ConditionFalse, 5, nil, false},
	} {
		p := PodOf(&corev1.Pod{Status: corev1.PodStatus{
			Conditions:        []corev1.PodCondition{{Type: corev1.PodReady, Status: c.ready, LastTransitionTime: at(c.transitionTime)}},
			ContainerStatuses: c.containers,
		}})
		if p.WasEverReady != c.want {
			t.Errorf("%s: got WasEverReady %v", c.name, p.WasEverReady)
		}
	}
}
