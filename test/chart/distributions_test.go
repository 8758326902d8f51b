package chart

import (
	"context"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// restrictedEndpoints imitates OpenShift's admission plugin RestrictedEndpointsAdmission, for the slices of
// the tests that have the label "openshift".
const restrictedEndpoints = `
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: restricted-endpoints}
spec:
  matchConstraints:
    objectSelector: {matchLabels: {openshift: "true"}}
    resourceRules: [{apiGroups: [discovery.k8s.io], apiVersions: [v1], resources: [endpointslices], operations: [UPDATE]}]
  validations:
    - message: the endpoint address is not allowed
      expression: >-
        object.endpoints == oldObject.endpoints ||
        authorizer.group('discovery.k8s.io').resource('endpointslices').subresource('restricted').namespace(request.namespace).check('create').allowed()
    - message: the imitation applies
      expression: "!('probe' in object.metadata.annotations)"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: restricted-endpoints}
spec: {policyName: restricted-endpoints, validationActions: [Deny]}
`

func TestOpenShiftLetsTheControllerTakeAPodOutOfService(t *testing.T) {
	forEachAdmission(t, func(t *testing.T, d *sliceAdmissionFixture) {
		d.applyNamedObjects(t, parseManifests(t, restrictedEndpoints), "restricted-endpoints")
		slice := d.createSlice(t, endpointsFromLetters("RR"))
		if _, err := d.kubernetesSlices.Patch(t.Context(), slice.Name, types.MergePatchType, []byte(`{"metadata": {"labels": {"openshift": "true"}}}`), metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, "the API server applies the imitation", func() bool {
			_, err := d.kubernetesSlices.Patch(t.Context(), slice.Name, types.MergePatchType, annotationPatch("probe", ""), dryRunPatchOptions)
			return err != nil && strings.Contains(err.Error(), "the imitation applies")
		})
		got, err := d.controllerSlices.Patch(t.Context(), slice.Name, types.MergePatchType, annotationPatch(outOfServiceAnnotation, podUIDs(0)), dryRunPatchOptions)
		if err != nil || conditionLetters(got) != "TR" {
			t.Errorf("The controller's patch gives the endpoints %q (%v), want TR", conditionLetters(got), err)
		}
	})
}

func TestWebhookWorksOnAKSAndPrivateGKE(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "endpointSlices.admission=Webhook")
	if got := r.mustFind(t, "MutatingWebhookConfiguration", sliceAdmissionName).GetAnnotations(); got["admissions.enforcer/disabled"] != "true" {
		t.Errorf("With the annotations %v, AKS hides kube-system from the webhook", got)
	}
	if got := flagValue(t, r.containerArgs(t, "Deployment", "rollcall-controller"), "webhook-listen"); got != ":10250" {
		t.Errorf("The webhook listens on %s, and the firewall of GKE allows only 443 and 10250", got)
	}
}

func TestInstallationOnTalosSaysThatTheSevererNeedsALabel(t *testing.T) {
	cp := controlplane.ForTest(t)
	nodes := newTestCluster(t).clientset.CoreV1().Nodes()
	talos := &corev1.Node{Name: "talos", Status: corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{OSImage: "Talos (v1.9.0)"}}}
	if _, err := nodes.Create(t.Context(), talos, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nodes.Delete(context.WithoutCancel(t.Context()), talos.Name, metav1.DeleteOptions{}) })
	out, err := requireHelm(t).Run(t.Context(), "install", "rollcall", requireHelm(t).ChartDir(), "--namespace", "on-talos", "--create-namespace", "--dry-run=server",
		"--kubeconfig", cp.AdminKubeconfig(), "--set", smallProfile+",crds.enabled=false,installation.default=false")
	if want := "kubectl create namespace on-talos; kubectl label namespace on-talos"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v: %s\nwant the advice %q", err, out, want)
	}
}

func TestFirstInstallationSaysWhatItDoes(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"":                                  "watches all Services, and only advises",
		"observeOnly=true":                  "only observes",
		"controller.nodeFailover=Automatic": "in all namespaces",
		"admissionPolicy.enabled=false":     "the label alone takes no pod out of service",
	} {
		out, err := requireHelm(t).Run(t.Context(), "install", "rollcall", requireHelm(t).ChartDir(), "--namespace", releaseNamespace, "--dry-run=client", "--set", values)
		if _, notes, _ := strings.Cut(out, "\nNOTES:\n"); err != nil || !strings.Contains(notes, want) {
			t.Errorf("With %s, the notes lack %q (%v):\n%s", values, want, err, notes)
		}
	}
}

func TestObserveOnlyReachesTheControllerAndMarksNoNode(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "observeOnly=true,controller.nodeCondition=true")
	if !slices.Contains(r.containerArgs(t, "Deployment", "rollcall-controller"), "--observe-only") || r.hasObject("ClusterRoleBinding", "rollcall-marker."+releaseNamespace) {
		t.Error("The controller lacks --observe-only, or may write the conditions of nodes")
	}
}
