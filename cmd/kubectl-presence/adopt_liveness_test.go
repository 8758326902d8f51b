package main

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestALivenessProbeIsReplacedAndRestoredExactly(t *testing.T) {
	w := newAdoptEnv(t)
	defer w.startFakeControllers(func(o client.Object) {
		if d, ok := o.(*appsv1.Deployment); ok {
			d.Status.Replicas, d.Status.UpdatedReplicas, d.Status.ReadyReplicas, d.Status.AvailableReplicas = 2, 2, 2, 2
		}
	})()
	read := func(name string, o client.Object) {
		t.Helper()
		if err := w.kubeClient.Get(t.Context(), client.ObjectKey{Namespace: w.namespace, Name: name}, o); err != nil {
			t.Fatal(err)
		}
	}
	get := func(o client.Object) { t.Helper(); read("web", o) }
	rollOut := func() { // gives the ReplicaSet the pod template of the Deployment
		t.Helper()
		var d appsv1.Deployment
		var rs appsv1.ReplicaSet
		get(&d)
		read("web-1", &rs)
		hash := rs.Spec.Template.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
		rs.Spec.Template = d.Spec.Template
		rs.Spec.Template.Labels[appsv1.DefaultDeploymentUniqueLabelKey] = hash
		rs.ResourceVersion = "" // the fake controllers write its status concurrently
		if err := w.kubeClient.Update(t.Context(), &rs); err != nil {
			t.Fatal(err)
		}
	}
	var d appsv1.Deployment
	get(&d)
	d.Spec.Template.Spec.Containers = append(d.Spec.Template.Spec.Containers, corev1.Container{Name: "proxy", Image: "none"})
	d.Spec.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: "web", ContainerPort: 8080}}
	d.Spec.Template.Spec.Containers[0].LivenessProbe = &corev1.Probe{
		HTTPGet: &corev1.HTTPGetAction{
			Path: "/live", Port: intstr.FromString("web"), HTTPHeaders: []corev1.HTTPHeader{{Name: "X-Probe", Value: "1"}},
		},
		InitialDelaySeconds: 7, PeriodSeconds: 5, TerminationGracePeriodSeconds: new(int64(3)),
	}
	d.ResourceVersion = ""
	if err := w.kubeClient.Update(t.Context(), &d); err != nil {
		t.Fatal(err)
	}
	rollOut()
	p := &v1alpha1.Presence{
		Namespace: w.namespace, Name: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}, Port: intstr.FromString("web"),
			Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{Path: "/live"}}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
		}},
	}
	w.create(p)
	runAdopt := func(want string, args ...string) {
		t.Helper()
		if _, output := w.runAdopt("", append(args, "--yes")...); !strings.Contains(output, want) {
			t.Fatalf("%v doesn't say %q:\n%s", args, want, output)
		}
	}
	runAdopt("service/web now selects")
	var before appsv1.Deployment
	get(&before)
	get(p)
	spec := p.Spec

	runAdopt("Rollcall hasn't seen the last change of presence/web", "--replace-liveness-probe")
	get(&d)
	if diff := cmp.Diff(before.Spec, d.Spec); diff != "" {
		t.Fatalf("the Deployment has changed before Rollcall can restart its pods:\n%s", diff)
	}
	get(p)
	if r := p.Spec.Servers.Failover.Restart; r == nil || r.After.Duration.String() != "15s" {
		t.Fatalf("failover.restart is %+v, want 15s, as the probe needs", r)
	}
	p.Status.ObservedGeneration = p.Generation
	if err := w.kubeClient.Status().Update(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	runAdopt("Rollcall now restarts the pods of service/web that hang", "--replace-liveness-probe")
	rollOut()
	get(&d)
	if c := d.Spec.Template.Spec.Containers; len(c) != 2 || c[0].LivenessProbe != nil || len(c[0].Ports) != 1 {
		t.Fatalf("the containers are %+v", c)
	}
	runAdopt("nothing to change", "--replace-liveness-probe")
	runAdopt("livenessProbe: null", "--replace-liveness-probe", "-o", "yaml")
	runAdopt("kind: Presence", "--replace-liveness-probe", "-o", "kustomize")

	runAdopt("deployment.apps/web changed", "--undo", "--replace-liveness-probe")
	get(&d)
	if diff := cmp.Diff(before.Spec, d.Spec); diff != "" {
		t.Errorf("the Deployment isn't restored:\n%s", diff)
	}
	get(p)
	if diff := cmp.Diff(spec, p.Spec); diff != "" || len(p.Annotations) > 0 {
		t.Errorf("the Presence isn't restored: %v\n%s", p.Annotations, diff)
	}
}
