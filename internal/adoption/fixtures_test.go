package adoption

import (
	"fmt"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func objectMeta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID("uid of " + name)}
}

func controllerRefs(kind, name string) []metav1.OwnerReference {
	return []metav1.OwnerReference{{Kind: kind, Name: name, UID: types.UID("uid of " + name), Controller: new(true)}}
}

func newService(name string, selector map[string]string) corev1.Service {
	return corev1.Service{ObjectMeta: objectMeta(name), Spec: corev1.ServiceSpec{Selector: selector}}
}

func newPod(name string, l map[string]string, owner []metav1.OwnerReference) corev1.Pod {
	p := corev1.Pod{ObjectMeta: objectMeta(name), Status: corev1.PodStatus{
		Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
	}}
	p.Labels, p.OwnerReferences = l, owner
	return p
}

func newPodTemplate(image string, l map[string]string) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{
		Labels: l,
		Spec:   corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image}}},
	}
}

// deploymentState returns a Service with a Deployment and its two pods.
func deploymentState() State {
	app := func(hash string) map[string]string {
		l := map[string]string{"app": "web"}
		if hash != "" {
			l[appsv1.DefaultDeploymentUniqueLabelKey] = hash
		}
		return l
	}
	d := appsv1.Deployment{ObjectMeta: objectMeta("web"), Spec: appsv1.DeploymentSpec{Template: newPodTemplate("web:2", app(""))}}
	set := func(name, image, hash string, replicas int32, age time.Duration) appsv1.ReplicaSet {
		rs := appsv1.ReplicaSet{ObjectMeta: objectMeta(name), Spec: appsv1.ReplicaSetSpec{Replicas: &replicas, Template: newPodTemplate(image, app(hash))}}
		rs.OwnerReferences, rs.CreationTimestamp = controllerRefs("Deployment", "web"), metav1.NewTime(time.Unix(1e9, 0).Add(-age))
		return rs
	}
	s := newService("web", map[string]string{"app": "web"})
	return State{
		Service: s, NamespaceServices: []corev1.Service{s},
		Pods:        []corev1.Pod{newPod("web-1-a", app("1"), controllerRefs("ReplicaSet", "web-1")), newPod("web-1-b", app("1"), controllerRefs("ReplicaSet", "web-1"))},
		Deployments: []appsv1.Deployment{d},
		ReplicaSets: []appsv1.ReplicaSet{set("web-0", "web:1", "0", 0, time.Hour), set("web-1", "web:2", "1", 2, time.Minute)},
	}
}

// rolloutState returns the Service of deploymentState with an Argo Rollout. If useWorkloadRef is true, the
// Rollout uses the pod template of a Deployment without pods.
func rolloutState(t *testing.T, useWorkloadRef bool) State {
	t.Helper()
	s := deploymentState()
	spec := map[string]any{"workloadRef": map[string]any{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}
	if !useWorkloadRef {
		raw, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&s.Deployments[0].Spec.Template)
		if err != nil {
			t.Fatal(err)
		}
		spec, s.Deployments = map[string]any{"template": raw}, nil
	}
	r := unstructured.Unstructured{Object: map[string]any{
		"metadata": map[string]any{"namespace": "shop", "name": "web", "uid": "uid of the rollout"}, "spec": spec,
	}}
	r.SetGroupVersionKind(RolloutKind)
	for i := range s.ReplicaSets {
		rs := &s.ReplicaSets[i]
		rs.OwnerReferences = []metav1.OwnerReference{{Kind: "Rollout", Name: "web", UID: r.GetUID(), Controller: new(true)}}
		delete(rs.Spec.Template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
		hash := fakeArgoHash(&rs.Spec.Template)
		rs.Labels, rs.Spec.Template.Labels[rolloutHashLabel] = map[string]string{rolloutHashLabel: hash}, hash
		r.Object["status"] = map[string]any{"stableRS": hash, "currentPodHash": hash} // hash is that of the latest pod template
	}
	s.Rollouts = []unstructured.Unstructured{r}
	return s
}

// fakeArgoHash imitates Argo's hash of a pod template.
func fakeArgoHash(t *corev1.PodTemplateSpec) string {
	return fmt.Sprint(t.Labels, t.Spec.Containers[0].Image)
}

// argoTemplate returns the pod template of a Rollout.
func argoTemplate(t *testing.T, s *State) *corev1.PodTemplateSpec {
	t.Helper()
	if len(s.Deployments) > 0 {
		return &s.Deployments[0].Spec.Template
	}
	raw, _, err := unstructured.NestedMap(s.Rollouts[0].Object, "spec", "template")
	if err != nil {
		t.Fatal(err)
	}
	var template corev1.PodTemplateSpec
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(raw, &template); err != nil {
		t.Fatal(err)
	}
	return &template
}

// statefulSetState returns a Service with a StatefulSet and its two pods.
func statefulSetState(strategy appsv1.StatefulSetUpdateStrategyType) State {
	app := func() map[string]string { return map[string]string{"app": "db"} }
	s := newService("db", app())
	set := appsv1.StatefulSet{
		ObjectMeta: objectMeta("db"),
		Spec:       appsv1.StatefulSetSpec{Template: newPodTemplate("db:1", app()), UpdateStrategy: appsv1.StatefulSetUpdateStrategy{Type: strategy}},
		Status:     appsv1.StatefulSetStatus{CurrentRevision: "db-1", UpdateRevision: "db-1"},
	}
	return State{
		Service: s, NamespaceServices: []corev1.Service{s}, StatefulSets: []appsv1.StatefulSet{set},
		Pods: []corev1.Pod{newPod("db-0", app(), controllerRefs("StatefulSet", "db")), newPod("db-1", app(), controllerRefs("StatefulSet", "db"))},
	}
}

func partitionedUpdate(n int32) *appsv1.RollingUpdateStatefulSetStrategy {
	return &appsv1.RollingUpdateStatefulSetStrategy{Partition: &n}
}

// daemonSetState returns a Service with a DaemonSet and its pod.
func daemonSetState(strategy appsv1.DaemonSetUpdateStrategyType) State {
	app := func() map[string]string { return map[string]string{"app": "gw"} }
	s := newService("gw", app())
	set := appsv1.DaemonSet{
		ObjectMeta: objectMeta("gw"),
		Spec:       appsv1.DaemonSetSpec{Template: newPodTemplate("gw:1", app()), UpdateStrategy: appsv1.DaemonSetUpdateStrategy{Type: strategy}},
	}
	return State{
		Service: s, NamespaceServices: []corev1.Service{s}, DaemonSets: []appsv1.DaemonSet{set},
		Pods: []corev1.Pod{newPod("gw-x", app(), controllerRefs("DaemonSet", "gw"))},
	}
}

// withPresence adds a Presence to a State. The first gatedPods pods get the readiness gate.
func withPresence(s State, mode v1alpha1.DivertMode, gatedPods int) State {
	s.Presences = []v1alpha1.Presence{{ObjectMeta: objectMeta("web"), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": s.Pods[0].Labels["app"]}},
		Probe:    v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
		Failover: v1alpha1.FailoverPolicy{Divert: mode},
	}}}}
	for i := range gatedPods {
		s.Pods[i].Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}}
	}
	return s
}

// afterAdoption returns the State after an adoption.
func afterAdoption(s State) State {
	s.Service.Spec.Selector[acceptingLabelKey] = labelValueTrue // this also changes the copy in NamespaceServices, which shares the map
	for i := range s.Pods {
		s.Pods[i].Labels[acceptingLabelKey] = labelValueTrue
	}
	for i := range s.Deployments {
		s.Deployments[i].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
	}
	for i := range s.ReplicaSets {
		s.ReplicaSets[i].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
	}
	for i := range s.StatefulSets {
		s.StatefulSets[i].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
	}
	for i := range s.DaemonSets {
		s.DaemonSets[i].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
	}
	return s
}

// objectsByName returns all objects in a State by the name that kubectl gives them.
func objectsByName(s *State) map[string]runtime.Object {
	all := map[string]runtime.Object{"service/" + s.Service.Name: &s.Service}
	for i := range s.Pods {
		all["pod/"+s.Pods[i].Name] = &s.Pods[i]
	}
	for i := range s.Deployments {
		all["deployment.apps/"+s.Deployments[i].Name] = &s.Deployments[i]
	}
	for i := range s.ReplicaSets {
		all["replicaset.apps/"+s.ReplicaSets[i].Name] = &s.ReplicaSets[i]
	}
	for i := range s.StatefulSets {
		all["statefulset.apps/"+s.StatefulSets[i].Name] = &s.StatefulSets[i]
	}
	for i := range s.DaemonSets {
		all["daemonset.apps/"+s.DaemonSets[i].Name] = &s.DaemonSets[i]
	}
	for i := range s.Rollouts {
		all["rollout.argoproj.io/"+s.Rollouts[i].GetName()] = &s.Rollouts[i]
	}
	return all
}

// applyStep makes the changes of a step one after another, as an API server would. After each one, it
// checks the endpoints and the pods.
func applyStep(t *testing.T, s *State, step Step) {
	t.Helper()
	for _, c := range step.Changes {
		object := objectsByName(s)[c.Object.String()]
		if object == nil {
			t.Fatalf("there is no %s", c.Object)
		}
		raw, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.MergePatch(&unstructured.Unstructured{Object: raw}); err != nil {
			t.Fatal(err)
		}
		for _, e := range c.Edits {
			if e.NewValue == nil {
				unstructured.RemoveNestedField(raw, e.Path...)
			} else if err := unstructured.SetNestedField(raw, e.NewValue, e.Path...); err != nil {
				t.Fatal(err)
			}
		}
		if r, ok := object.(*unstructured.Unstructured); ok {
			r.Object = raw
			checkInvariants(t, s, c)
			continue
		}
		if service, ok := object.(*corev1.Service); ok {
			service.Spec.Selector = nil // decoding would keep removed entries of the map
		} else {
			clear(podLabelsOf(object))
		}
		if d, ok := object.(*appsv1.Deployment); ok {
			d.Spec.Paused, d.Labels = false, nil
		}
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(raw, object); err != nil {
			t.Fatal(err)
		}
		checkInvariants(t, s, c)
	}
}

// podLabelsOf returns the labels of a pod or of a pod template.
func podLabelsOf(o runtime.Object) map[string]string {
	switch o := o.(type) {
	case *corev1.Pod:
		return o.Labels
	case *appsv1.Deployment:
		return o.Spec.Template.Labels
	case *appsv1.ReplicaSet:
		return o.Spec.Template.Labels
	case *appsv1.StatefulSet:
		return o.Spec.Template.Labels
	case *appsv1.DaemonSet:
		return o.Spec.Template.Labels
	case *unstructured.Unstructured:
		l, _, _ := unstructured.NestedStringMap(o.Object, "spec", "template", "metadata", "labels")
		return l
	}
	return nil
}

// checkInvariants checks that the Service selects all present and future pods, and that no pod would restart.
func checkInvariants(t *testing.T, s *State, after ObjectChange) {
	t.Helper()
	selected := labels.SelectorFromSet(s.Service.Spec.Selector)
	for i := range s.Pods {
		if !selected.Matches(labels.Set(s.Pods[i].Labels)) {
			t.Errorf("after the change of %s, the Service doesn't select pod %s", after.Object, s.Pods[i].Name)
		}
	}
	if s.Service.Spec.Selector[acceptingLabelKey] == labelValueTrue {
		for name, o := range objectsByName(s) {
			if l := podLabelsOf(o); l != nil && l[acceptingLabelKey] != labelValueTrue {
				t.Errorf("after the change of %s, the Service selects the label, but %s would create pods without it", after.Object, name)
			}
		}
	}
	p := planner{State: *s}
	if len(s.Rollouts) > 0 {
		template := argoTemplate(t, s)
		all := p.replicaSetsOf(&s.Rollouts[0])
		found := slices.IndexFunc(all, func(rs *appsv1.ReplicaSet) bool { return rs.Labels[rolloutHashLabel] == fakeArgoHash(template) })
		if found < 0 {
			found = slices.IndexFunc(all, func(rs *appsv1.ReplicaSet) bool { return templatesEqual(&rs.Spec.Template, template) })
		}
		if found < 0 || !hasReplicas(all[found]) {
			t.Errorf("after the change of %s, Argo would restart the pods of Rollout web", after.Object)
		}
		return
	}
	for i := range s.Deployments {
		d := &s.Deployments[i]
		var found *appsv1.ReplicaSet
		for _, rs := range p.replicaSetsOf(d) {
			if found == nil && templatesEqual(&rs.Spec.Template, &d.Spec.Template) {
				found = rs
			}
		}
		if !d.Spec.Paused && (found == nil || !hasReplicas(found)) {
			t.Errorf("after the change of %s, Kubernetes would restart the pods of Deployment %s", after.Object, d.Name)
		}
	}
}

func TestAdoptionKeepsEndpointsAndRestartsNoPods(t *testing.T) {
	for name, s := range map[string]State{
		"Deployment": deploymentState(), "StatefulSet": statefulSetState("OnDelete"), "DaemonSet": daemonSetState("OnDelete"),
		"Rollout": rolloutState(t, false), "Rollout of a Deployment": rolloutState(t, true),
	} {
		t.Run(name, func(t *testing.T) {
			for _, o := range []Options{{}, {Undo: true}} {
				plan, err := NewPlan(s, o)
				if err != nil {
					t.Fatal(err)
				}
				// If the adoption is interrupted after any step, it can continue.
				for range 10 {
					if len(plan.Steps) == 0 {
						break
					}
					applyStep(t, &s, plan.Steps[0])
					s.NamespaceServices[0] = s.Service
					if plan, err = NewPlan(s, o); err != nil {
						t.Fatal(err)
					}
				}
				if len(plan.Steps) > 0 {
					t.Fatalf("the plan doesn't end: %s", plan.Diff())
				}
			}
			for name, o := range objectsByName(&s) {
				if _, has := podLabelsOf(o)[acceptingLabelKey]; has && len(s.Rollouts) == 0 {
					t.Errorf("%s still has the label after --undo", name)
				}
			}
		})
	}
}
