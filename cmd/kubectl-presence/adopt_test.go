package main

import (
	"bytes"
	"context"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/plugin/adopter"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

// adoptEnv is a testEnv with the Service web, the Deployment web and its two pods.
type adoptEnv struct {
	*testEnv
	pods []*corev1.Pod
}

func newAdoptEnv(t *testing.T) *adoptEnv {
	w := &adoptEnv{testEnv: newTestEnv(t)}
	app := map[string]string{"app": "web"}
	template := corev1.PodTemplateSpec{
		Labels: app,
		Spec:   corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "none"}}},
	}
	w.create(&corev1.Service{
		Namespace: w.namespace, Name: "web",
		Spec: corev1.ServiceSpec{Selector: app, Ports: []corev1.ServicePort{{Port: 80}}},
	})
	d := &appsv1.Deployment{
		Namespace: w.namespace, Name: "web",
		Spec: appsv1.DeploymentSpec{Replicas: new(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: app}, Template: template},
	}
	w.create(d)
	hashed := map[string]string{"app": "web", appsv1.DefaultDeploymentUniqueLabelKey: "1"}
	template.Labels = hashed
	rs := &appsv1.ReplicaSet{
		Namespace: w.namespace, Name: "web-1", Labels: hashed,
		OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))},
		Spec:            appsv1.ReplicaSetSpec{Replicas: new(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: hashed}, Template: template},
	}
	w.create(rs)
	for _, name := range []string{"web-1-a", "web-1-b"} {
		w.pods = append(w.pods, w.createOwnedPod(name, hashed, metav1.NewControllerRef(rs, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))))
	}
	return w
}

// createOwnedPod creates a pod as the controller of its workload would.
func (w *adoptEnv) createOwnedPod(name string, labels map[string]string, owner *metav1.OwnerReference) *corev1.Pod {
	w.t.Helper()
	p := &corev1.Pod{
		Namespace: w.namespace, Name: name, Labels: labels, OwnerReferences: []metav1.OwnerReference{*owner},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "none"}}},
	}
	w.create(p)
	return p
}

// startFakeControllers simulates the Deployment and ReplicaSet controllers: it sets status.observedGeneration
// after each change. Before that it calls onChange, if not nil.
func (w *adoptEnv) startFakeControllers(onChange func(client.Object)) (stop func()) {
	w.t.Helper()
	var watches []watch.Interface
	done := make(chan error, 2)
	for _, list := range []client.ObjectList{&appsv1.DeploymentList{}, &appsv1.ReplicaSetList{}} {
		events, err := w.kubeClient.Watch(w.t.Context(), list, client.InNamespace(w.namespace))
		if err != nil {
			w.t.Fatal(err)
		}
		watches = append(watches, events)
		go func() { done <- w.ackGenerations(events, onChange) }()
	}
	return func() {
		w.t.Helper()
		for _, events := range watches {
			events.Stop()
			if err := <-done; err != nil {
				w.t.Error(err)
			}
		}
	}
}

func (w *adoptEnv) ackGenerations(events watch.Interface, onChange func(client.Object)) error {
	ctx := context.WithoutCancel(w.t.Context())
	for e := range events.ResultChan() {
		o, ok := e.Object.(client.Object)
		if !ok {
			continue
		}
		before, ok := o.DeepCopyObject().(client.Object)
		if !ok {
			continue
		}
		switch o := o.(type) {
		case *appsv1.Deployment:
			o.Status.ObservedGeneration = o.Generation
		case *appsv1.ReplicaSet:
			o.Status.ObservedGeneration = o.Generation
			o.Status.Replicas = *o.Spec.Replicas
		}
		if onChange != nil {
			onChange(o)
		}
		if err := w.kubeClient.Status().Patch(ctx, o, client.MergeFrom(before)); err != nil {
			return err
		}
	}
	return nil
}

// runAdopt runs the command for the Service web. answer is what the user types.
func (w *adoptEnv) runAdopt(answer string, args ...string) (status int, output string) {
	w.t.Helper()
	return w.runAdoptAs(w.controlPlane.AdminKubeconfig(), answer, args...)
}

func (w *adoptEnv) runAdoptAs(kubeconfig, answer string, args ...string) (status int, output string) {
	w.t.Helper()
	var out bytes.Buffer
	p := newPlugin(&out, &out)
	p.stdin, p.pollInterval, p.changePropagationDelay = strings.NewReader(answer), p.pollInterval/20, 0
	status = run(w.t.Context(), append([]string{"adopt", "web", "--kubeconfig", kubeconfig, "-n", w.namespace}, args...), p)
	return status, w.normalizeOutput(out.String())
}

// labelState reports whether the Service, the pods and the templates have the label, and the
// generation of the Deployment.
func (w *adoptEnv) labelState() (service, deployment, sets, pods bool, generations int64) {
	w.t.Helper()
	var s corev1.Service
	var d appsv1.Deployment
	var rs appsv1.ReplicaSet
	for name, o := range map[string]client.Object{"Service": &s, "Deployment": &d} {
		if err := w.kubeClient.Get(w.t.Context(), client.ObjectKey{Namespace: w.namespace, Name: "web"}, o); err != nil {
			w.t.Fatalf("%s: %v", name, err)
		}
	}
	if err := w.kubeClient.Get(w.t.Context(), client.ObjectKey{Namespace: w.namespace, Name: "web-1"}, &rs); err != nil {
		w.t.Fatal(err)
	}
	if _, held := d.Labels[adoption.PausedByAdoptionLabel]; held || d.Spec.Paused {
		w.t.Errorf("the Deployment is still paused: %v, labels %v", d.Spec.Paused, d.Labels)
	}
	pods = true
	for _, p := range w.pods {
		if err := w.kubeClient.Get(w.t.Context(), client.ObjectKeyFromObject(p), p); err != nil {
			w.t.Fatal(err)
		}
		pods = pods && p.Labels[v1alpha1.AcceptingLabel] == "true"
	}
	return s.Spec.Selector[v1alpha1.AcceptingLabel] == "true", d.Spec.Template.Labels[v1alpha1.AcceptingLabel] == "true",
		rs.Spec.Template.Labels[v1alpha1.AcceptingLabel] == "true", pods, d.Generation + rs.Generation
}

func (w *adoptEnv) checkAdopted(want bool) (generations int64) {
	w.t.Helper()
	service, deployment, sets, pods, generations := w.labelState()
	if service != want || deployment != want || sets != want || pods != want {
		w.t.Errorf("got adopted: Service %v, Deployment %v, ReplicaSet %v, pods %v, want %v", service, deployment, sets, pods, want)
	}
	return generations
}

func TestAdoptCanBeUndone(t *testing.T) {
	w := newAdoptEnv(t)
	defer w.startFakeControllers(nil)()
	var b strings.Builder
	runAdopt := func(answer string, args ...string) {
		status, output := w.runAdopt(answer, args...)
		b.WriteString("$ kubectl presence " + strings.Join(append([]string{"adopt", "web"}, args...), " ") + "\n" + output)
		if want := map[bool]int{true: 0, false: exitFailed}[!strings.Contains(output, "error: ")]; status != want {
			t.Errorf("status %d, want %d", status, want)
		}
	}
	before := w.checkAdopted(false)
	runAdopt("", "--dry-run")
	runAdopt("n\n")
	runAdopt("")
	if now := w.checkAdopted(false); now != before {
		t.Error("something was changed without --yes")
	}
	runAdopt("y\n")
	after := w.checkAdopted(true)
	runAdopt("", "--yes")
	runAdopt("", "-o", "yaml")
	runAdopt("", "-o", "kustomize")
	if now := w.checkAdopted(true); now != after {
		t.Error("the second adoption changed something")
	}
	runAdopt("", "--undo", "--yes")
	before = w.checkAdopted(false)
	runAdopt("", "--undo", "--yes")
	if now := w.checkAdopted(false); now != before {
		t.Error("the second --undo changed something")
	}
	plugintest.CheckGolden(t, "adopt", b.String())
}

func TestAdoptKeepsServiceIfNewPodLacksLabel(t *testing.T) {
	w := newAdoptEnv(t)
	hashed := map[string]string{"app": "web", appsv1.DefaultDeploymentUniqueLabelKey: "1"}
	late := false
	stop := w.startFakeControllers(func(o client.Object) {
		if rs, ok := o.(*appsv1.ReplicaSet); ok && rs.Spec.Template.Labels[v1alpha1.AcceptingLabel] == "true" && !late {
			late = true // created from the old template
			w.pods = append(w.pods, w.createOwnedPod("web-1-c", hashed, metav1.NewControllerRef(rs, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))))
		}
	})
	status, output := w.runAdopt("", "--yes")
	if status != exitFailed || !strings.Contains(output, "error: service/web was not changed") || !strings.Contains(output, "pod/web-1-c") {
		t.Errorf("status %d: %s", status, output)
	}
	if service, deployment, _, _, _ := w.labelState(); service || !deployment {
		t.Errorf("Service %v, Deployment %v", service, deployment)
	}
	if status, output := w.runAdopt("", "--yes"); status != 0 {
		t.Errorf("the repeated command ended with status %d: %s", status, output)
	}
	stop()
	w.checkAdopted(true)
}

func TestAdoptContinuesAfterInterruption(t *testing.T) {
	for name, args := range map[string][]string{"to the end": nil, "back": {"--undo"}} {
		t.Run(name, func(t *testing.T) {
			w := newAdoptEnv(t)
			// No controller reports that it has seen the pause.
			status, output := w.runAdopt("", "--yes", "--timeout", "100ms")
			if status != exitFailed || !strings.Contains(output, "Check that kube-controller-manager runs. Earlier changes stay, and deployment.apps/web may be paused") {
				t.Errorf("status %d: %s", status, output)
			}
			defer w.startFakeControllers(nil)()
			if status, output := w.runAdopt("", append([]string{"--yes"}, args...)...); status != 0 {
				t.Errorf("status %d: %s", status, output)
			}
			w.checkAdopted(args == nil)
		})
	}
}

func TestAdoptSkipsRecreatedPods(t *testing.T) {
	w := newAdoptEnv(t)
	p := newPlugin(&bytes.Buffer{}, &bytes.Buffer{})
	kubeconfig := w.controlPlane.AdminKubeconfig()
	p.kubeFlags.KubeConfig, p.kubeFlags.Namespace = &kubeconfig, &w.namespace
	c, err := p.newClusterClient()
	if err != nil {
		t.Fatal(err)
	}
	a := adopter.Adopter{Client: c, Stdout: p.stdout}
	path := []string{"metadata", "labels", v1alpha1.AcceptingLabel}
	for _, name := range []string{"web-1-a", "web-1-gone"} {
		podRef := adoption.ObjectRef{Kind: corev1.SchemeGroupVersion.WithKind("Pod"), Name: name, UID: "of the one before"}
		if _, err := a.ApplyObjectChange(t.Context(), adoption.ObjectChange{Object: podRef, Edits: []adoption.FieldEdit{{Path: path, NewValue: "true"}}}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	w.checkAdopted(false)
	serviceRef := adoption.ObjectRef{Kind: corev1.SchemeGroupVersion.WithKind("Service"), Name: "web", UID: "of the one before"}
	if _, err := a.ApplyObjectChange(t.Context(), adoption.ObjectChange{Object: serviceRef}); err == nil || !strings.Contains(err.Error(), "recreated in the meantime") {
		t.Errorf("another Service with the same name: got error %v", err)
	}
}

func TestAdoptNamesMissingPermissions(t *testing.T) {
	w := newAdoptEnv(t)
	bob, err := w.controlPlane.WriteKubeconfig("bob")
	if err != nil {
		t.Fatal(err)
	}
	status, output := w.runAdoptAs(bob, "", "--yes")
	if status != exitFailed || strings.Count(output, "\n") != 1 || !strings.Contains(output, "reading service/web is not allowed: ask an administrator") {
		t.Errorf("%d, %q", status, output)
	}
}

func TestAdoptReportsMissingService(t *testing.T) {
	w := newTestEnv(t)
	status, _, stderr := w.runCommand(w.controlPlane.AdminKubeconfig(), "adopt", "svc/web")
	if status != exitFailed || !strings.Contains(stderr, "there is no Service web in namespace im. Choose the namespace with -n") {
		t.Errorf("%d, %q", status, stderr)
	}
}
