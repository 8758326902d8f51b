package controllers

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/decision/cluster"
)

func TestPodsOfWorkloadShareOnlyEqualFields(t *testing.T) {
	var slimmer podSlimmer
	slim := func(version string) *corev1.Pod {
		pod := &corev1.Pod{
			Labels: map[string]string{"version": version}, OwnerReferences: []metav1.OwnerReference{{UID: "web"}},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{Image: "web", Ports: []corev1.ContainerPort{{Name: version}}}}},
		}
		got, err := slimmer.Transform(pod)
		if want, _ := cluster.StripUnusedFields(pod); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v and the error %v, want %v", got, err, want)
		}
		return got.(*corev1.Pod)
	}
	first, second := slim("v1"), slim("v1")
	slim("v2")
	if reflect.ValueOf(first.Labels).Pointer() != reflect.ValueOf(second.Labels).Pointer() ||
		&first.OwnerReferences[0] != &second.OwnerReferences[0] || &first.Spec.Containers[0] != &second.Spec.Containers[0] {
		t.Error("two equal pods don't share their labels, owners and containers")
	}
}
