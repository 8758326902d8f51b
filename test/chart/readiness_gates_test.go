package chart

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const mutatingPolicyAPI = "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy"

func TestReadinessGatePolicyNeedsClusterSupport(t *testing.T) {
	t.Parallel()
	const gates, served = "controller.readinessGates=true", "--api-versions=" + mutatingPolicyAPI
	for _, c := range []struct {
		name string
		args []string
		want bool
	}{
		{"the cluster and the controller can", []string{served, "--set", gates}, true},
		{"the controller has no permission for the status of pods", []string{served, "--set", "controller.readinessGates=false"}, false},
		{"the cluster is older than Kubernetes 1.36", []string{"--set", gates}, false},
		{"enabled, and rendered without a cluster", []string{"--set", gates, "--set", "admissionPolicy.readinessGates=true"}, true},
		{"enabled, and the controller has no permission", []string{served, "--set", "controller.readinessGates=false", "--set", "admissionPolicy.readinessGates=true"}, false},
		{"disabled", []string{served, "--set", gates, "--set", "admissionPolicy.readinessGates=false"}, false},
		{"without any admission policy", []string{served, "--set", gates, "--set", "admissionPolicy.enabled=false"}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := renderChart(t, c.args...)
			for _, kind := range []string{"MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding"} {
				if has := r.hasObject(kind, "rollcall-gates."+releaseNamespace); has != c.want {
					t.Errorf("%s is rendered: %v", kind, has)
				}
			}
			if hasFlag := slices.Contains(r.containerArgs(t, "Deployment", "rollcall-controller"), "--gate-new-pods"); hasFlag != c.want {
				t.Errorf("the controller has the flag --gate-new-pods: %v", hasFlag)
			}
			if c.want && !r.hasObject("ClusterRoleBinding", "rollcall-gatekeeper."+releaseNamespace) {
				t.Error("the controller has no permission to make the pods ready")
			}
		})
	}
}

// sliceAdmissionOffArgs are Helm arguments that make the readiness gate the default divert mode of Presences.
var sliceAdmissionOffArgs = []string{"--set", "endpointSlices.admission=Off"}

func withDivertMode(mode v1alpha1.DivertMode) func(*v1alpha1.Presence) {
	return func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.Divert = mode }
}

// installGatePolicy installs the policy that adds readiness gates to new pods. The returned function waits
// until the API server applies this policy, and the policy has seen all Presences created so far.
func installGatePolicy(t *testing.T, c *testCluster, args ...string) (waitForPresences func()) {
	t.Helper()
	r := renderChart(t, append([]string{"--api-versions=" + mutatingPolicyAPI, "--set", "controller.readinessGates=true"}, args...)...)
	policy := r.mustFind(t, "MutatingAdmissionPolicy", "rollcall-gates."+releaseNamespace)
	annotateWithTestName(t, policy)
	c.createRestrictedNamespace(t, releaseNamespace)
	for _, o := range []*unstructured.Unstructured{
		r.mustFind(t, "Role", "rollcall-gates"), r.mustFind(t, "RoleBinding", "rollcall-gates"),
		r.mustFind(t, "ClusterRole", "rollcall-gatekeeper."+releaseNamespace), r.mustFind(t, "ClusterRoleBinding", "rollcall-gatekeeper."+releaseNamespace),
		policy, r.mustFind(t, "MutatingAdmissionPolicyBinding", "rollcall-gates."+releaseNamespace),
	} {
		if err := c.apply(t, o); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.deleteObject(t, o) })
	}
	return func() {
		t.Helper()
		last := controlplane.ForTest(t).CreateNamespace(t, "last") // the policy gets Presences in the order of their creation
		c.createPresence(t, last, "last", metav1.LabelSelector{MatchLabels: map[string]string{"app": "last"}}, withDivertMode(v1alpha1.DivertReadinessGate))
		harness.Eventually(t, "the policy of this test knows the Presences", func() bool {
			return c.admitPod(t, last, nil, map[string]string{"app": "last"}).Annotations[testNameAnnotation] == t.Name()
		})
	}
}

const testNameAnnotation = "example.com/test"

// annotateWithTestName makes a policy also write the test's name on each pod that it changes. The API server
// reloads policies once a second. Until then it applies the previous test's policy, which may have other values.
func annotateWithTestName(t *testing.T, policy *unstructured.Unstructured) {
	t.Helper()
	mutations, _, err := unstructured.NestedSlice(policy.Object, "spec", "mutations")
	if err != nil {
		t.Fatal(err)
	}
	mutations = append(mutations, map[string]any{"patchType": "JSONPatch", "jsonPatch": map[string]any{
		"expression": fmt.Sprintf("[JSONPatch{op: 'add', path: '/metadata/annotations', value: {%q: %q}}]", testNameAnnotation, t.Name()),
	}})
	if err := unstructured.SetNestedSlice(policy.Object, mutations, "spec", "mutations"); err != nil {
		t.Fatal(err)
	}
}

// createPresence creates a Presence for pods with an HTTP probe.
func (c *testCluster) createPresence(t *testing.T, namespace, name string, selector metav1.LabelSelector, change func(*v1alpha1.Presence)) {
	t.Helper()
	p := &v1alpha1.Presence{
		APIVersion: v1alpha1.GroupVersion.String(), Kind: "Presence",
		Namespace: namespace, Name: name,
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: selector, Port: intstr.FromInt32(80), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{Path: "/"}},
		}},
	}
	if change != nil {
		change(p)
	}
	raw, err := runtime.DefaultUnstructuredConverter.ToUnstructured(p)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.dynamicClient.Resource(presenceResource).Namespace(namespace).Create(t.Context(), &unstructured.Unstructured{Object: raw}, metav1.CreateOptions{}); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
}

// admitPod returns a new pod as the API server would store it.
func (c *testCluster) admitPod(t *testing.T, namespace string, change func(*corev1.Pod), podLabels map[string]string) *corev1.Pod {
	t.Helper()
	pod := &corev1.Pod{
		GenerateName: "new-", Labels: podLabels,
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "web:1"}}},
	}
	if change != nil {
		change(pod)
	}
	created, err := c.clientset.CoreV1().Pods(namespace).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil {
		t.Fatal(err)
	}
	return created
}

// gatesOnNewPod returns how many of Rollcall's readiness gates a new pod gets.
func (c *testCluster) gatesOnNewPod(t *testing.T, namespace string, change func(*corev1.Pod), podLabels map[string]string) int {
	t.Helper()
	n := 0
	for _, g := range c.admitPod(t, namespace, change, podLabels).Spec.ReadinessGates {
		if g.ConditionType == v1alpha1.AcceptingGate {
			n++
		}
	}
	return n
}

func TestReadinessGateIsAddedOnlyToSelectedPods(t *testing.T) {
	c := newTestCluster(t)
	waitForPresences := installGatePolicy(t, c, sliceAdmissionOffArgs...)
	app := map[string]string{"app": "web"}
	selector := metav1.LabelSelector{MatchLabels: app}
	withInstallation := func(installation string) func(*v1alpha1.Presence) {
		return func(p *v1alpha1.Presence) { p.Labels = map[string]string{v1alpha1.InstallationLabel: installation} }
	}
	withGates := func(gates ...corev1.PodConditionType) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			for _, g := range gates {
				p.Spec.ReadinessGates = append(p.Spec.ReadinessGates, corev1.PodReadinessGate{ConditionType: g})
			}
		}
	}
	tests := []struct {
		name     string
		presence func(*v1alpha1.Presence)
		pod      func(*corev1.Pod)
		want     int
	}{
		{"a Presence with defaults", nil, nil, 1},
		{"mode Off", func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.Mode = v1alpha1.ModeOff }, nil, 1},
		{"divert mode ReadinessGate", withDivertMode(v1alpha1.DivertReadinessGate), nil, 1},
		{"divert mode Label", withDivertMode(v1alpha1.DivertLabel), nil, 0},
		{"divert mode None", withDivertMode(v1alpha1.DivertNone), nil, 0},
		{"heartbeat servers", func(p *v1alpha1.Presence) { p.Spec.Servers.Probe = v1alpha1.ProbeSpec{} }, nil, 0},
		{"clients", func(p *v1alpha1.Presence) { p.Spec = v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}} }, nil, 0},
		{"a Presence of this installation", withInstallation(releaseNamespace), nil, 1},
		{"a Presence of another installation", withInstallation("elsewhere"), nil, 0},
		{"the pod has another gate", nil, withGates("example.com/ready"), 1},
		{"the pod has the gate", nil, withGates("example.com/ready", v1alpha1.AcceptingGate), 1},
		{"the pod has no labels", nil, func(p *corev1.Pod) { p.Labels = nil }, 0},
	}
	namespaces := make([]string, len(tests))
	for i, tt := range tests {
		namespaces[i] = controlplane.ForTest(t).CreateNamespace(t, "gates")
		c.createPresence(t, namespaces[i], "web", selector, tt.presence)
	}
	otherNamespace := controlplane.ForTest(t).CreateNamespace(t, "gates")
	waitForPresences()
	for i, tt := range tests {
		if got := c.gatesOnNewPod(t, namespaces[i], tt.pod, app); got != tt.want {
			t.Errorf("%s: the pod has %d gates, want %d", tt.name, got, tt.want)
		}
	}
	if got := c.gatesOnNewPod(t, otherNamespace, nil, app); got != 0 {
		t.Error("a Presence of another namespace counts")
	}

	// An uninstallation also deletes this RoleBinding, and so does the deletion of the installation's
	// namespace.
	if err := c.clientset.RbacV1().RoleBindings(releaseNamespace).Delete(t.Context(), "rollcall-gates", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "new pods get no gate, because no controller would make them ready", func() bool { return c.gatesOnNewPod(t, namespaces[0], nil, app) == 0 })
	if err := c.apply(t, renderChart(t, "--api-versions="+mutatingPolicyAPI, "--set", "controller.readinessGates=true").mustFind(t, "RoleBinding", "rollcall-gates")); err != nil {
		t.Fatal(err)
	}
}

func TestWithEndpointSlicesOnlyPresencesThatAskGetTheGate(t *testing.T) {
	c := newTestCluster(t)
	waitForPresences := installGatePolicy(t, c)
	app := map[string]string{"app": "web"}
	for mode, want := range map[v1alpha1.DivertMode]int{"": 0, v1alpha1.DivertEndpointSlice: 0, v1alpha1.DivertReadinessGate: 1} {
		ns := controlplane.ForTest(t).CreateNamespace(t, "gates")
		c.createPresence(t, ns, "web", metav1.LabelSelector{MatchLabels: app}, withDivertMode(mode))
		waitForPresences()
		harness.Eventually(t, fmt.Sprintf("with divert %q, a pod gets %d gates", mode, want), func() bool { return c.gatesOnNewPod(t, ns, nil, app) == want })
	}
}

func TestGatesOpenWithoutAController(t *testing.T) {
	c := newTestCluster(t)
	c.applyNamedObjects(t, renderChart(t, "--api-versions="+mutatingPolicyAPI, "--set", "controller.readinessGates=true"), "rollcall-open-gates."+releaseNamespace)
	pods := c.clientset.CoreV1().Pods(controlplane.ForTest(t).CreateNamespace(t, "opened"))
	// createAndPatchPod creates a pod, applies the patches to its status, and returns the result.
	createAndPatchPod := func(gate corev1.PodConditionType, patches ...string) *corev1.Pod {
		pod := &corev1.Pod{GenerateName: "web-", Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "web:1"}}}}
		if gate != "" {
			pod.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: gate}}
		}
		pod, err := pods.Create(t.Context(), pod, metav1.CreateOptions{})
		for _, patch := range patches {
			if err == nil {
				pod, err = pods.Patch(t.Context(), pod.Name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{}, "status")
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		return pod
	}
	const (
		runningPatch      = `{"status": {"phase": "Running"}}`
		kubeletPatch      = `{"status": {"$setElementOrder/conditions": [{"type": "ContainersReady"}], "conditions": [{"type": "ContainersReady", "status": "True"}]}}`
		outOfServicePatch = `{"status": {"conditions": [{"type": "rollcall.dev/accepting", "status": "False"}]}}`
	)
	harness.Eventually(t, "the API server applies the policy", func() bool {
		return v1alpha1.GateOf(createAndPatchPod(v1alpha1.AcceptingGate, kubeletPatch)) == corev1.ConditionTrue
	})
	for _, tt := range []struct {
		name       string
		pod        *corev1.Pod
		want       corev1.ConditionStatus
		conditions int
	}{
		{"the kubelet's status opens the gate once", createAndPatchPod(v1alpha1.AcceptingGate, kubeletPatch, runningPatch, kubeletPatch), corev1.ConditionTrue, 2},
		{"a status without conditions opens it", createAndPatchPod(v1alpha1.AcceptingGate, runningPatch), corev1.ConditionTrue, 1},
		{"a pod that is out of service stays so", createAndPatchPod(v1alpha1.AcceptingGate, runningPatch, outOfServicePatch, kubeletPatch), corev1.ConditionFalse, 2},
		{"a pod with another gate is left alone", createAndPatchPod("example.com/ready", kubeletPatch), "", 1},
		{"a pod without a gate is left alone", createAndPatchPod("", kubeletPatch), "", 1},
	} {
		if got := v1alpha1.GateOf(tt.pod); got != tt.want || len(tt.pod.Status.Conditions) != tt.conditions {
			t.Errorf("%s: the conditions are %+v", tt.name, tt.pod.Status.Conditions)
		}
	}
}

// The policy, which is written in CEL, must select the same pods as the controller, which uses the
// Kubernetes library.
func TestReadinessGatePolicyMatchesLabelSelectors(t *testing.T) {
	const namespaces, maxPresencesPerNamespace, podsPerNamespace = 20, 2, 10
	r := rand.New(rand.NewPCG(20, 36))
	keys, values := []string{"app", "tier", "example.com/kind"}, []string{"", "a", "b", "c"}
	pick := func(from []string) string { return from[r.IntN(len(from))] }
	randomSelector := func() metav1.LabelSelector {
		var s metav1.LabelSelector
		for range r.IntN(3) {
			if s.MatchLabels == nil {
				s.MatchLabels = map[string]string{}
			}
			s.MatchLabels[pick(keys)] = pick(values)
		}
		for range 1 + r.IntN(2) {
			e := metav1.LabelSelectorRequirement{Key: pick(keys), Operator: []metav1.LabelSelectorOperator{
				metav1.LabelSelectorOpIn, metav1.LabelSelectorOpNotIn, metav1.LabelSelectorOpExists, metav1.LabelSelectorOpDoesNotExist,
			}[r.IntN(4)]}
			if e.Operator == metav1.LabelSelectorOpIn || e.Operator == metav1.LabelSelectorOpNotIn {
				for range 1 + r.IntN(2) {
					e.Values = append(e.Values, pick(values))
				}
			}
			switch r.IntN(12) {
			case 0:
				e.Key = "not a key"
			case 1:
				if len(e.Values) > 0 {
					e.Values = append(e.Values, "not a value")
				}
			}
			s.MatchExpressions = append(s.MatchExpressions, e)
		}
		return s
	}

	c := newTestCluster(t)
	waitForPresences := installGatePolicy(t, c, sliceAdmissionOffArgs...)
	type namespaceSelectors struct {
		namespace string
		selectors []metav1.LabelSelector
	}
	var all []namespaceSelectors
	for range namespaces {
		p := namespaceSelectors{namespace: controlplane.ForTest(t).CreateNamespace(t, "selectors")}
		for i := range 1 + r.IntN(maxPresencesPerNamespace) {
			p.selectors = append(p.selectors, randomSelector())
			c.createPresence(t, p.namespace, fmt.Sprintf("p%d", i), p.selectors[i], nil)
		}
		all = append(all, p)
	}
	waitForPresences()
	selected, pods := 0, 0
	for _, p := range all {
		for range podsPerNamespace {
			podLabels := labels.Set{}
			for range r.IntN(4) {
				podLabels[pick(keys)] = pick(values)
			}
			want := 0
			for i := range p.selectors {
				if s, err := metav1.LabelSelectorAsSelector(&p.selectors[i]); err == nil && s.Matches(podLabels) {
					want = 1
				}
			}
			pods, selected = pods+1, selected+want
			if got := c.gatesOnNewPod(t, p.namespace, nil, podLabels); got != want {
				t.Errorf("a pod with the labels %v has %d gates, want %d, by %+v", podLabels, got, want, p.selectors)
			}
		}
	}
	if selected < pods/5 || selected > pods*4/5 {
		t.Errorf("%d of %d pods are selected: the test needs pods of both kinds", selected, pods)
	}
}
