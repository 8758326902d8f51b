package uninstall

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// otherInstallation is the namespace of another installation.
const otherInstallation = "rollcall-b"

type testCluster struct {
	t *testing.T
	client.Client
}

// mustCreate creates an object. If status functions are given, each changes the status, which is then
// written.
func (c testCluster) mustCreate(o client.Object, status ...func()) {
	c.t.Helper()
	if err := c.Create(c.t.Context(), o); err != nil {
		c.t.Fatal(err)
	}
	for _, set := range status {
		set()
		if err := c.Status().Update(c.t.Context(), o); err != nil {
			c.t.Fatal(err)
		}
	}
}

// mustGet updates o from the API server.
func (c testCluster) mustGet(o client.Object) {
	c.t.Helper()
	if err := c.Get(c.t.Context(), client.ObjectKeyFromObject(o), o); err != nil {
		c.t.Fatal(err)
	}
}

func (c testCluster) createPresence(namespace, installation string) {
	c.mustCreate(&v1alpha1.Presence{
		Namespace: namespace, Name: "chat", Labels: map[string]string{v1alpha1.InstallationLabel: installation},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "chat"}}, Port: intstr.FromInt32(1883), Probe: v1alpha1.ProbeSpec{MQTT: &v1alpha1.MQTTProbe{}},
		}},
	})
}

// createOutOfServicePod creates a pod that is out of service, both by its label and by its readiness gate.
func (c testCluster) createOutOfServicePod(namespace, name, app string) *corev1.Pod {
	p := &corev1.Pod{
		Namespace: namespace, Name: name, Labels: map[string]string{"app": app, v1alpha1.AcceptingLabel: "false"},
		Spec: corev1.PodSpec{
			Containers:     []corev1.Container{{Name: "chat", Image: "chat"}},
			ReadinessGates: []corev1.PodReadinessGate{{ConditionType: v1alpha1.AcceptingGate}},
		},
	}
	c.mustCreate(p, func() {
		p.Status.Conditions = []corev1.PodCondition{{Type: v1alpha1.AcceptingGate, Status: corev1.ConditionFalse}}
	})
	return p
}

func (c testCluster) createTaintedNode(name, taintedBy string) *corev1.Node {
	n := &corev1.Node{
		Name: name, Annotations: map[string]string{v1alpha1.TaintedByAnnotation: taintedBy},
		Spec: corev1.NodeSpec{Taints: []corev1.Taint{
			{Key: "someone.example/else", Effect: corev1.TaintEffectNoSchedule},
			{Key: v1alpha1.UnreachableTaint, Effect: corev1.TaintEffectNoExecute, TimeAdded: new(metav1.NewTime(time.Now()))},
		}},
	}
	c.mustCreate(n)
	c.t.Cleanup(func() { _ = c.Delete(c.t.Context(), n) })
	return n
}

// mustUndoChanges undoes the changes of the installation in a namespace.
func (c testCluster) mustUndoChanges(namespace string) {
	c.t.Helper()
	cfg := Config{
		RestConfig: controlplane.ForTest(c.t).AdminConfig(), Installation: v1alpha1.Installation{Namespace: namespace, LabelledOnly: true}, Logger: slog.New(slog.DiscardHandler),
	}
	api, err := newClient(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	if err := undoClusterChanges(c.t.Context(), api, cfg); err != nil {
		c.t.Fatal(err)
	}
}

// newTestCluster returns a client of a real API server.
func newTestCluster(t *testing.T) testCluster {
	t.Helper()
	scheme := runtime.NewScheme()
	if err := clientgoscheme.AddToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	if err := v1alpha1.AddToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	api, err := client.New(controlplane.ForTest(t).AdminConfig(), client.Options{Scheme: scheme})
	if err != nil {
		t.Fatal(err)
	}
	return testCluster{t, api}
}

func TestUninstallDeletesDerivedPresencesAndFollowsServices(t *testing.T) {
	c, cp := newTestCluster(t), controlplane.ForTest(t)
	home, tenant := cp.CreateNamespace(t, "home"), cp.CreateNamespace(t, "tenant")
	create := func(name, installation, derived string, settings *v1alpha1.ServiceSettings) *v1alpha1.Presence {
		p := &v1alpha1.Presence{
			Namespace: tenant, Name: name, Labels: map[string]string{v1alpha1.InstallationLabel: installation, v1alpha1.DerivedLabel: derived},
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "chat"}},
		}
		c.mustCreate(p, func() { p.Status.FromService = settings })
		return p
	}
	derived := create("chat.derived", home, "true", &v1alpha1.ServiceSettings{Service: "chat", Selector: map[string]string{"app": "chat"}})
	theirs, unresolved := create("other.derived", otherInstallation, "true", nil), create("chat", home, "", &v1alpha1.ServiceSettings{Service: "chat"})
	out, unselected := c.createOutOfServicePod(tenant, "chat-0", "chat"), c.createOutOfServicePod(tenant, "web-0", "web")

	c.mustUndoChanges(home)
	if err := c.Get(t.Context(), client.ObjectKeyFromObject(derived), derived); !apierrors.IsNotFound(err) {
		t.Errorf("the derived Presence still exists: %v", err)
	}
	for _, o := range []client.Object{theirs, unresolved, out, unselected} {
		c.mustGet(o)
	}
	if unresolved.Status.Reason != v1alpha1.ReasonNotRunning || unresolved.Status.FromService == nil {
		t.Errorf("the user's Presence has the status %+v, want NotRunning and the settings of its Service", unresolved.Status)
	}
	if got := out.Labels[v1alpha1.AcceptingLabel] + " " + unselected.Labels[v1alpha1.AcceptingLabel]; got != "true false" {
		t.Errorf("the Service's pod and another pod have the labels %q, want only the first back in service", got)
	}
}

func TestUninstallRevertsOnlyOwnChanges(t *testing.T) {
	c := newTestCluster(t)
	home, tenant, foreign := controlplane.ForTest(t).CreateNamespace(t, "home"), controlplane.ForTest(t).CreateNamespace(t, "tenant"), controlplane.ForTest(t).CreateNamespace(t, "foreign")
	c.createPresence(tenant, home)
	c.createPresence(foreign, otherInstallation)
	out, unselected, theirs := c.createOutOfServicePod(tenant, "chat-0", "chat"), c.createOutOfServicePod(tenant, "web-0", "web"), c.createOutOfServicePod(foreign, "chat-0", "chat")
	ours, notOurs := c.createTaintedNode(home+"-1", home), c.createTaintedNode(home+"-2", otherInstallation)

	gating := &rbacv1.RoleBinding{Namespace: home, Name: readinessGateRoleBinding, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: readinessGateRoleBinding}}
	c.mustCreate(gating)
	waiting := &corev1.Pod{Namespace: foreign, Name: "new", Spec: *out.Spec.DeepCopy()}
	c.mustCreate(waiting)
	slice := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4,
		Namespace: foreign, Name: "chat-abc", // no Presence of this installation selects its pods any more
		Annotations: map[string]string{v1alpha1.OutOfServiceAnnotation(home): "a", v1alpha1.OutOfServiceAnnotation(otherInstallation): "b"}}
	c.mustCreate(slice)

	c.mustUndoChanges(home)
	c.mustUndoChanges(home) // it can be repeated
	if err := c.Get(t.Context(), client.ObjectKeyFromObject(gating), gating); !apierrors.IsNotFound(err) {
		t.Errorf("new pods still get readiness gates: %v", err)
	}
	restored := &discoveryv1.EndpointSlice{Namespace: slice.Namespace, Name: slice.Name}
	if c.mustGet(restored); len(cluster.OutOfServicePods(restored, home)) != 0 || len(cluster.OutOfServicePods(restored, otherInstallation)) != 1 {
		t.Errorf("the EndpointSlice has the annotations %v, want only that of the other installation", restored.Annotations)
	}
	if restored.Generation != slice.Generation+1 {
		t.Errorf("the EndpointSlice has generation %d, want %d: otherwise Kubernetes doesn't restore its endpoints", restored.Generation, slice.Generation+1)
	}
	if c.mustGet(waiting); v1alpha1.GateOf(waiting) != corev1.ConditionTrue {
		t.Error("a new pod still waits for its readiness gate")
	}
	for _, o := range []client.Object{out, unselected, theirs, ours, notOurs} {
		c.mustGet(o)
	}
	for _, p := range []struct {
		what      string
		pod       *corev1.Pod
		inService bool
	}{{"a pod of this installation", out, true}, {"a pod that no Presence selects", unselected, false}, {"a pod of another installation", theirs, false}} {
		if inService := p.pod.Labels[v1alpha1.AcceptingLabel] == "true"; inService != p.inService {
			t.Errorf("%s: in service by its label: %t, want %t", p.what, inService, p.inService)
		}
		if inService := v1alpha1.GateOf(p.pod) == corev1.ConditionTrue; inService != p.inService {
			t.Errorf("%s: in service by its readiness gate: %t, want %t", p.what, inService, p.inService)
		}
	}
	for namespace, wantNotRunning := range map[string]bool{tenant: true, foreign: false} {
		p := &v1alpha1.Presence{Namespace: namespace, Name: "chat"}
		c.mustGet(p)
		for kind, status := range map[string]metav1.ConditionStatus{
			v1alpha1.ConditionReady: metav1.ConditionFalse, v1alpha1.ConditionHealthy: metav1.ConditionUnknown, v1alpha1.ConditionFrozen: metav1.ConditionTrue,
		} {
			if got := meta.FindStatusCondition(p.Status.Conditions, kind); (got != nil) != wantNotRunning || wantNotRunning && (got.Status != status || got.Reason != v1alpha1.ReasonNotRunning) {
				t.Errorf("the Presence in %s: %s is %+v, want the reason NotRunning: %t", namespace, kind, got, wantNotRunning)
			}
		}
		if (p.Status.Reason == v1alpha1.ReasonNotRunning) != wantNotRunning {
			t.Errorf("the Presence in %s has the reason %q, want NotRunning: %t", namespace, p.Status.Reason, wantNotRunning)
		}
	}
	for _, n := range []struct {
		what    string
		node    *corev1.Node
		tainted bool
	}{{"a node that this installation tainted", ours, false}, {"a node that another installation tainted", notOurs, true}} {
		markers := cluster.NodeMarkersOf(n.node)
		if markers.HasDeadNodeTaint != n.tainted || (markers.TaintedBy != "") != n.tainted {
			t.Errorf("%s: %+v, want tainted %t", n.what, markers, n.tainted)
		}
		if !slices.ContainsFunc(n.node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == "someone.example/else" }) {
			t.Errorf("%s has lost a taint that isn't Rollcall's: %v", n.what, n.node.Spec.Taints)
		}
	}
}
