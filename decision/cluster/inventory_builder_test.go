package cluster

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

func TestPresenceBeyondLimitGetsItsPodsWhenAnotherIsDeleted(t *testing.T) {
	b := NewInventoryBuilder(NewObjectCache(), v1alpha1.Installation{Namespace: "rc"}, AdmissionFeatures{})
	presence := func(i int) *v1alpha1.Presence {
		return &v1alpha1.Presence{
			Namespace: fmt.Sprintf("team-%04d", i), Name: "web",
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}}},
		}
	}
	for i := range v1alpha1.MaxServerPresences + 1 {
		b.Apply(presence(i), false)
	}
	b.Inventory()
	pod := &corev1.Pod{Namespace: presence(v1alpha1.MaxServerPresences).Namespace, Name: "web-0", Labels: map[string]string{"app": "web"}}
	if change := b.Apply(pod, false); change != UnwatchedChange {
		t.Errorf("the pod of a refused Presence is the change %d, want an unwatched one", change)
	}
	for _, step := range []struct {
		isFirstDeleted bool
		wantReason     string
		wantPods       int
	}{{true, "", 1}, {false, v1alpha1.ReasonTooManyPresences, 0}} {
		b.Apply(presence(0), step.isFirstDeleted)
		inv := b.Inventory()
		if last := inv.Presences[len(inv.Presences)-1]; last.RejectReason != step.wantReason || len(last.Pods) != step.wantPods || len(inv.SelectedPods) != step.wantPods {
			t.Errorf("got the reason %q and the pods %v, want %q and %d pods", last.RejectReason, inv.SelectedPods, step.wantReason, step.wantPods)
		}
	}
}

func TestInventoryFollowsAgentPods(t *testing.T) {
	b := NewInventoryBuilder(NewObjectCache(), v1alpha1.Installation{Namespace: "rc"}, AdmissionFeatures{})
	b.Apply(&corev1.Node{Name: "a"}, false)
	agent := &corev1.Pod{
		Namespace: "rc", Name: "agent", Labels: map[string]string{"app.kubernetes.io/name": "rollcall", pods.ComponentLabel: pods.AgentComponent},
		Spec: corev1.PodSpec{NodeName: "a"},
	}
	for _, deleted := range []bool{false, true} {
		b.Inventory()
		change := b.Apply(agent, deleted)
		if problem := b.Inventory().AgentProblemByNode["a"]; change != InventoryChange || (problem != "") != deleted {
			t.Errorf("deleted: %v. Got the change %d and the problem %q", deleted, change, problem)
		}
	}
}
