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

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID("uid of " + name)}
}

func by(kind, name string) []metav1.OwnerReference {
	return []metav1.OwnerReference{{Kind: kind, Name: name, UID: types.UID("uid of " + name), Controller: new(true)}}
}

func service(name string, selector map[string]string) corev1.Service {
	return corev1.Service{ObjectMeta: meta(name), Spec: corev1.ServiceSpec{Selector: selector}}
}

func pod(name string, l map[string]string, owner []metav1.OwnerReference) corev1.Pod {
	p := corev1.Pod{ObjectMeta: meta(name), Status: corev1.PodStatus{
		Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
	}}
	p.Labels, p.OwnerReferences = l, owner
	return p
}

func template(image string, l map[string]string) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: l},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image}}},
	}
}

// shop returns a Service with a Deployment and its two pods.
func shop() State {
	app := func(hash string) map[string]string {
		l := map[string]string{"app": "web"}
		if hash != "" {
			l[appsv1.DefaultDeploymentUniqueLabelKey] = hash
		}
		return l
	}
	d := appsv1.Deployment{ObjectMeta: meta("web"), Spec: appsv1.DeploymentSpec{Template: template("web:2", app(""))}}
	set := func(name, image, hash string, replicas int32, age time.Duration) appsv1.ReplicaSet {
		rs := appsv1.ReplicaSet{ObjectMeta: meta(name), Spec: appsv1.ReplicaSetSpec{Replicas: &replicas, Template: template(image, app(hash))}}
		rs.OwnerReferences, rs.CreationTimestamp = by("Deployment", "web"), metav1.NewTime(time.Unix(1e9, 0).Add(-age))
		return rs
	}
	s := service("web", map[string]string{"app": "web"})
	return State{
		Service: s, Services: []corev1.Service{s},
		Pods:        []corev1.Pod{pod("web-1-a", app("1"), by("ReplicaSet", "web-1")), pod("web-1-b", app("1"), by("ReplicaSet", "web-1"))},
		Deployments: []appsv1.Deployment{d},
		ReplicaSets: []appsv1.ReplicaSet{set("web-0", "web:1", "0", 0, time.Hour), set("web-1", "web:2", "1", 2, time.Minute)},
	}
}

// canary returns the same Service with an Argo Rollout. If referring is true, the Rollout uses the
// pod template of a Deployment without pods.
func canary(t *testing.T, referring bool) State {
	t.Helper()
	s := shop()
	spec := map[string]any{"workloadRef": map[string]any{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}
	if !referring {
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
		hash := argoHash(&rs.Spec.Template)
		rs.Labels, rs.Spec.Template.Labels[rolloutHash] = map[string]string{rolloutHash: hash}, hash
		r.Object["status"] = map[string]any{"stableRS": hash, "currentPodHash": hash} // of the latest template
	}
	s.Rollouts = []unstructured.Unstructured{r}
	return s
}

// argoHash replaces Argo's hash of a pod template.
func argoHash(t *corev1.PodTemplateSpec) string {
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

// database returns a Service with a StatefulSet and its two pods.
func database(strategy appsv1.StatefulSetUpdateStrategyType) State {
	app := func() map[string]string { return map[string]string{"app": "db"} }
	s := service("db", app())
	set := appsv1.StatefulSet{
		ObjectMeta: meta("db"),
		Spec:       appsv1.StatefulSetSpec{Template: template("db:1", app()), UpdateStrategy: appsv1.StatefulSetUpdateStrategy{Type: strategy}},
		Status:     appsv1.StatefulSetStatus{CurrentRevision: "db-1", UpdateRevision: "db-1"},
	}
	return State{
		Service: s, Services: []corev1.Service{s}, StatefulSets: []appsv1.StatefulSet{set},
		Pods: []corev1.Pod{pod("db-0", app(), by("StatefulSet", "db")), pod("db-1", app(), by("StatefulSet", "db"))},
	}
}

func partition(n int32) *appsv1.RollingUpdateStatefulSetStrategy {
	return &appsv1.RollingUpdateStatefulSetStrategy{Partition: &n}
}

// gateway returns a Service with a DaemonSet and its pod.
func gateway(strategy appsv1.DaemonSetUpdateStrategyType) State {
	app := func() map[string]string { return map[string]string{"app": "gw"} }
	s := service("gw", app())
	set := appsv1.DaemonSet{
		ObjectMeta: meta("gw"),
		Spec:       appsv1.DaemonSetSpec{Template: template("gw:1", app()), UpdateStrategy: appsv1.DaemonSetUpdateStrategy{Type: strategy}},
	}
	return State{
		Service: s, Services: []corev1.Service{s}, DaemonSets: []appsv1.DaemonSet{set},
		Pods: []corev1.Pod{pod("gw-x", app(), by("DaemonSet", "gw"))},
	}
}

// diverting adds a Presence to a State. The given number of pods get the readiness gate.
func diverting(s State, mode v1alpha1.DivertMode, gated int) State {
	s.Presences = []v1alpha1.Presence{{ObjectMeta: meta("web"), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": s.Pods[0].Labels["app"]}},
		Probe:    v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
		Failover: v1alpha1.FailoverPolicy{Divert: mode},
	}}}}
	for i := range gated {
		s.Pods[i].Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}}
	}
	return s
}

// adopted returns the State after an adoption.
func adopted(s State) State {
	s.Service.Spec.Selector[key] = on // this also changes the copy in Services, which shares the map
	for i := range s.Pods {
		s.Pods[i].Labels[key] = on
	}
	for i := range s.Deployments {
		s.Deployments[i].Spec.Template.Labels[key] = on
	}
	for i := range s.ReplicaSets {
		s.ReplicaSets[i].Spec.Template.Labels[key] = on
	}
	for i := range s.StatefulSets {
		s.StatefulSets[i].Spec.Template.Labels[key] = on
	}
	for i := range s.DaemonSets {
		s.DaemonSets[i].Spec.Template.Labels[key] = on
	}
	return s
}

// objects returns all objects in a State by the name that kubectl gives them.
func objects(s *State) map[string]runtime.Object {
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

// apply makes the changes of a step one after another, as an API server would. After each one, it
// checks the endpoints and the pods.
func apply(t *testing.T, s *State, step Step) {
	t.Helper()
	for _, c := range step.Changes {
		object := objects(s)[c.Object.String()]
		if object == nil {
			t.Fatalf("there is no %s", c.Object)
		}
		raw, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Patch(&unstructured.Unstructured{Object: raw}); err != nil {
			t.Fatal(err)
		}
		for _, e := range c.Edits {
			if e.To == nil {
				unstructured.RemoveNestedField(raw, e.Path...)
			} else if err := unstructured.SetNestedField(raw, e.To, e.Path...); err != nil {
				t.Fatal(err)
			}
		}
		if r, ok := object.(*unstructured.Unstructured); ok {
			r.Object = raw
			holds(t, s, c)
			continue
		}
		if service, ok := object.(*corev1.Service); ok {
			service.Spec.Selector = nil // decoding would keep removed entries of the map
		} else {
			clear(labelsOf(object))
		}
		if d, ok := object.(*appsv1.Deployment); ok {
			d.Spec.Paused, d.Labels = false, nil
		}
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(raw, object); err != nil {
			t.Fatal(err)
		}
		holds(t, s, c)
	}
}

// labelsOf returns the labels of a pod or of a pod template.
func labelsOf(o runtime.Object) map[string]string {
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

// holds checks what must always be true.
func holds(t *testing.T, s *State, after Change) {
	t.Helper()
	selected := labels.SelectorFromSet(s.Service.Spec.Selector)
	for i := range s.Pods {
		if !selected.Matches(labels.Set(s.Pods[i].Labels)) {
			t.Errorf("after the change of %s, the Service doesn't select pod %s", after.Object, s.Pods[i].Name)
		}
	}
	if s.Service.Spec.Selector[key] == on {
		for name, o := range objects(s) {
			if l := labelsOf(o); l != nil && l[key] != on {
				t.Errorf("after the change of %s, the Service selects the label, but %s would create pods without it", after.Object, name)
			}
		}
	}
	p := planner{State: *s}
	if len(s.Rollouts) > 0 {
		template := argoTemplate(t, s)
		all := p.revisions(&s.Rollouts[0])
		found := slices.IndexFunc(all, func(rs *appsv1.ReplicaSet) bool { return rs.Labels[rolloutHash] == argoHash(template) })
		if found < 0 {
			found = slices.IndexFunc(all, func(rs *appsv1.ReplicaSet) bool { return alike(&rs.Spec.Template, template) })
		}
		if found < 0 || !populated(all[found]) {
			t.Errorf("after the change of %s, Argo would restart the pods of Rollout web", after.Object)
		}
		return
	}
	for i := range s.Deployments {
		d := &s.Deployments[i]
		var found *appsv1.ReplicaSet
		for _, rs := range p.revisions(d) {
			if found == nil && alike(&rs.Spec.Template, &d.Spec.Template) {
				found = rs
			}
		}
		if !d.Spec.Paused && (found == nil || !populated(found)) {
			t.Errorf("after the change of %s, Kubernetes would restart the pods of Deployment %s", after.Object, d.Name)
		}
	}
}

func TestAdoptionKeepsEndpointsAndRestartsNoPods(t *testing.T) {
	for name, s := range map[string]State{
		"Deployment": shop(), "StatefulSet": database("OnDelete"), "DaemonSet": gateway("OnDelete"),
		"Rollout": canary(t, false), "Rollout of a Deployment": canary(t, true),
	} {
		t.Run(name, func(t *testing.T) {
			for _, o := range []Options{{}, {Undo: true}} {
				plan, err := New(s, o)
				if err != nil {
					t.Fatal(err)
				}
				// If the adoption is interrupted after any step, it can continue.
				for range 10 {
					if len(plan.Steps) == 0 {
						break
					}
					apply(t, &s, plan.Steps[0])
					s.Services[0] = s.Service
					if plan, err = New(s, o); err != nil {
						t.Fatal(err)
					}
				}
				if len(plan.Steps) > 0 {
					t.Fatalf("the plan doesn't end: %s", plan.Diff())
				}
			}
			for name, o := range objects(&s) {
				if _, has := labelsOf(o)[key]; has && len(s.Rollouts) == 0 {
					t.Errorf("%s still has the label after --undo", name)
				}
			}
		})
	}
}
