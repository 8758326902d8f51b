package cluster

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// If the cache dropped a field of a pod that the controller reads, the controller would take it for
// empty.
func TestCacheKeepsPodFieldsThatControllerReads(t *testing.T) {
	started := metav1.NewTime(time.Unix(1_000_000, 0))
	pod := &corev1.Pod{
		Namespace: "im", Name: "chat-0", UID: "7", CreationTimestamp: started, DeletionTimestamp: &started,
		Labels:      map[string]string{v1alpha1.AcceptingLabel: "true", appsv1.ControllerRevisionHashLabelKey: "1"},
		Annotations: map[string]string{v1alpha1.PausedAnnotation: ""},
		Spec:        corev1.PodSpec{NodeName: "node1", ReadinessGates: []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}}},
		Status: corev1.PodStatus{
			PodIP: "10.0.0.1",
			Conditions: []corev1.PodCondition{
				{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionTrue},
				// The pod was Ready once, because it became NotReady after its containers started.
				{Type: corev1.PodReady, Status: corev1.ConditionFalse, LastTransitionTime: metav1.NewTime(started.Add(time.Hour))},
			},
			ContainerStatuses: []corev1.ContainerStatus{{RestartCount: 2, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: started}}}},
		},
	}
	if got, want := PodOf(slimPod(pod)), PodOf(pod); got != want || !want.WasEverReady {
		t.Errorf("got from the cache\n%+v, want\n%+v", got, want)
	}
}

func TestCacheDropsUnusedFieldsOfPresence(t *testing.T) {
	at := metav1.NewTime(time.Unix(1_000_000, 0))
	got, err := StripUnusedFields(&v1alpha1.Presence{
		Name: "servers", Annotations: map[string]string{v1alpha1.PausedAnnotation: "why", corev1.LastAppliedConfigAnnotation: "secret"},
		ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "other", Subresource: "status", Time: &at, FieldsV1: metav1.NewFieldsV1("{}")}}})
	if err != nil {
		t.Fatal(err)
	}
	want := &v1alpha1.Presence{
		Name: "servers", Annotations: map[string]string{v1alpha1.PausedAnnotation: "why"},
		ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "other", Subresource: "status", Time: &at}}}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

// Users share recordings, and these contain the cached objects.
func TestCacheHidesPasswordsOfProbes(t *testing.T) {
	probe := v1alpha1.ProbeSpec{
		HTTP: &v1alpha1.HTTPProbe{
			Path: "/password/health?token=password", Host: "password.example", Headers: []v1alpha1.HTTPHeader{{Name: "Authorization", Value: "Bearer password"}},
		},
		GRPC:     &v1alpha1.GRPCProbe{Service: "password"},
		TCP:      &v1alpha1.TCPProbe{Send: `AUTH password\r\n`, Expect: "+OK password"},
		Progress: &v1alpha1.ProgressProbe{Path: "/metrics?key=password"},
	}
	meta := metav1.ObjectMeta{Annotations: map[string]string{corev1.LastAppliedConfigAnnotation: "password"}}
	exec, get := &corev1.ExecAction{Command: []string{"check", "password"}}, &corev1.HTTPGetAction{Path: "/?token=password"}
	podProbe, hook := &corev1.Probe{Exec: exec, HTTPGet: get}, &corev1.LifecycleHandler{Exec: exec, HTTPGet: get}
	containers := []corev1.Container{{
		Args: []string{"password"}, Env: []corev1.EnvVar{{Name: "KEY", Value: "password"}},
		ReadinessProbe: podProbe, LivenessProbe: podProbe, StartupProbe: podProbe, Lifecycle: &corev1.Lifecycle{PostStart: hook, PreStop: hook},
	}}
	template := corev1.PodTemplateSpec{ObjectMeta: meta, Spec: corev1.PodSpec{Containers: containers, InitContainers: containers}}
	failed := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Message: "the hook [check password] failed"}}
	for name, object := range map[string]runtime.Object{
		"a Presence with its own probe": &v1alpha1.Presence{ObjectMeta: meta, Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Probe: probe}}},
		"a derived Presence":            &v1alpha1.Presence{Status: v1alpha1.PresenceStatus{FromService: &v1alpha1.ServiceSettings{Probe: probe}}},
		"a pod": &corev1.Pod{ObjectMeta: meta, Spec: template.Spec, Status: corev1.PodStatus{
			ContainerStatuses: []corev1.ContainerStatus{{State: failed, LastTerminationState: failed}},
		}},
		"a Deployment":  &appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{Template: template}},
		"a StatefulSet": &appsv1.StatefulSet{ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{Template: template}},
		"a Service":     &corev1.Service{ObjectMeta: meta},
		"a Failover":    &v1alpha1.Failover{ObjectMeta: meta},
	} {
		t.Run(name, func(t *testing.T) {
			before := object.DeepCopyObject()
			slim, err := StripUnusedFields(object)
			if err != nil {
				t.Fatal(err)
			}
			text, err := json.Marshal(slim)
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(string(text), "password") {
				t.Errorf("the cache keeps %s", text)
			}
			if d := cmp.Diff(before, object); d != "" {
				t.Errorf("the original has changed: %s", d)
			}
		})
	}
}
