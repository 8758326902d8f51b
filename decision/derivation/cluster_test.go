package derivation

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	jsonpatch "github.com/evanphx/json-patch/v5"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// fakeCluster carries out the plans of a Planner, and gives it stripped objects, as the controller does.
type fakeCluster struct {
	t         *testing.T
	planner   *Planner
	objects   map[string]metav1.Object // by kind, namespace and name
	lastUID   int64
	performed []string
	messages  []string // of all notices
}

var watching = Config{Installation: v1alpha1.Installation{Namespace: "rc"}, WatchServices: true}

func newFakeCluster(t *testing.T, cfg Config, objects ...metav1.Object) *fakeCluster {
	c := &fakeCluster{t: t, planner: NewPlanner(cfg), objects: map[string]metav1.Object{}}
	c.put(shop(""))
	c.put(objects...)
	return c
}

func keyOf(o metav1.Object) string { return fmt.Sprintf("%T %s/%s", o, o.GetNamespace(), o.GetName()) }

func (c *fakeCluster) put(objects ...metav1.Object) {
	for _, o := range objects {
		if old := c.objects[keyOf(o)]; old != nil {
			o.SetUID(old.GetUID())
			o.SetCreationTimestamp(old.GetCreationTimestamp())
		} else {
			c.lastUID++
			o.SetUID(types.UID(fmt.Sprint(c.lastUID)))
			o.SetCreationTimestamp(metav1.Unix(c.lastUID, 0))
		}
		c.objects[keyOf(o)] = o
		stripped, _ := cluster.StripUnusedFields(o)
		c.planner.Put(stripped.(metav1.Object))
	}
}

func (c *fakeCluster) delete(objects ...metav1.Object) {
	for _, o := range objects {
		delete(c.objects, keyOf(o))
		c.planner.Delete(o)
	}
}

// restart replaces the Planner, as a new leader does.
func (c *fakeCluster) restart(cfg Config) {
	c.planner = NewPlanner(cfg)
	c.put(slices.Collect(maps.Values(c.objects))...)
}

// settle carries out plans until nothing changes, and returns what it has done.
func (c *fakeCluster) settle() string {
	c.t.Helper()
	c.performed = nil
	for round, changed := 0, c.planner.TakeChanged(); len(changed) > 0; round, changed = round+1, c.planner.TakeChanged() {
		if round > 10 {
			c.t.Fatalf("the plans don't end: %v", c.performed)
		}
		for _, namespace := range changed {
			for c.perform(namespace, c.planner.Plan(namespace)) {
			}
		}
	}
	return strings.Join(c.performed, ", ")
}

func (c *fakeCluster) perform(namespace string, plan Plan) (hasRead bool) {
	note := func(words ...any) { c.performed = append(c.performed, strings.TrimSpace(fmt.Sprintln(words...))) }
	edit := func(p *v1alpha1.Presence) *v1alpha1.Presence {
		return c.objects[keyOf(p)].(*v1alpha1.Presence).DeepCopy()
	}
	for _, p := range plan.Delete {
		note("delete", p.Name)
		c.delete(p)
	}
	for _, p := range plan.Create {
		note("create", p.Name, p.Spec.Servers.Failover.Mode)
		c.put(p)
	}
	for _, u := range plan.Update {
		note("update", u.Presence.Name, u.Presence.Spec.Servers.Failover.Mode)
		before, _ := json.Marshal(edit(u.Presence))
		after, err := jsonpatch.MergePatch(before, u.MergePatch)
		updated := &v1alpha1.Presence{}
		if err := errors.Join(err, json.Unmarshal(after, updated)); err != nil {
			c.t.Fatal(err)
		}
		updated.Generation++
		c.put(updated)
	}
	for _, s := range plan.Statuses {
		note("status", s.Presence.Name, describeProbe(s.Settings))
		updated := edit(s.Presence)
		updated.Status.FromService = s.Settings
		c.planner.MarkWritten(s)
		c.put(updated)
	}
	for _, n := range plan.Notices {
		note(n.Reason, n.Object.GetName())
		c.messages = append(c.messages, n.Message)
	}
	for _, name := range plan.Read {
		note("read")
		c.planner.PutSpec(c.objects[keyOf(&corev1.Pod{Namespace: namespace, Name: name})].(*corev1.Pod))
	}
	for _, name := range plan.ReadJSON {
		object, err := runtime.DefaultUnstructuredConverter.ToUnstructured(c.objects[keyOf(&v1alpha1.Presence{Namespace: namespace, Name: name})])
		if err != nil {
			c.t.Fatal(err)
		}
		c.planner.PutJSON(&unstructured.Unstructured{Object: object})
	}
	return plan.NeedsReads()
}

func describeProbe(s *v1alpha1.ServiceSettings) string {
	switch {
	case s == nil:
		return "none"
	case s.Selector == nil:
		return "unusable"
	case s.Probe.HTTP != nil:
		return s.Probe.HTTP.Path
	}
	return "kernel"
}

// expect settles, and checks what that has done.
func (c *fakeCluster) expect(event, want string) {
	c.t.Helper()
	if got := c.settle(); got != want {
		c.t.Errorf("%s:\n got %s\nwant %s", event, got, want)
	}
}

// parseLabels reads "a=b,c=d". A key that begins with a slash gets Rollcall's prefix.
func parseLabels(text string) map[string]string {
	set, err := labels.ConvertSelectorToLabelsMap(strings.TrimPrefix(strings.ReplaceAll(","+text, ",/", ",rollcall.dev/"), ","))
	if err != nil {
		panic(err)
	}
	return set
}

func inShop(name, labels string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "shop", Name: name, Labels: parseLabels(labels)}
}

func shop(labels string) *corev1.Namespace {
	return &corev1.Namespace{Name: "shop", Labels: parseLabels(labels)}
}

func service(name, selector, labels string) *corev1.Service {
	return &corev1.Service{ObjectMeta: inShop(name, labels), Spec: corev1.ServiceSpec{
		Selector: parseLabels(selector), ClusterIP: "10.0.0.1", Ports: []corev1.ServicePort{{Name: name, Port: 80}},
	}}
}

func headless(s *corev1.Service) *corev1.Service {
	s.Spec.ClusterIP = corev1.ClusterIPNone
	return s
}

// barePod returns a pod without an owner. Its readiness probe gets the path.
func barePod(name, labels, path string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: inShop(name, labels), Spec: corev1.PodSpec{Containers: []corev1.Container{{
		ReadinessProbe: &corev1.Probe{HTTPGet: &corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(80)}},
	}}}}
}

// replica returns a pod of the Deployment web.
func replica(name, revision, path string) *corev1.Pod {
	pod := barePod(name, "app=web,pod-template-hash="+revision, path)
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: "ReplicaSet", UID: types.UID(revision), Controller: new(true)}}
	return pod
}

func bySelector(name, selector, labels string) *v1alpha1.Presence {
	return &v1alpha1.Presence{ObjectMeta: inShop(name, labels), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: parseLabels(selector)},
	}}}
}

func byService(name, service, labels string) *v1alpha1.Presence {
	return &v1alpha1.Presence{ObjectMeta: inShop(name, labels), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: service}}}
}
