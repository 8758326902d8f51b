package chart

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	registrationv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

func TestTheAPIServerCallsTheWebhookOnlyInNamespacesWithALabel(t *testing.T) {
	f := newPreStopFixture(t)
	pod := f.prepare(t, preStopCase{services: []string{""}, containers: []string{withPort}})
	f.install(t)
	wantCalls := func(when string, want int64) {
		t.Helper()
		harness.Eventually(t, fmt.Sprintf("a pod costs %d calls %s", want, when), func() bool {
			before := f.webhookCalls.Load()
			hasHook := f.getsHook(t, pod)
			return f.webhookCalls.Load()-before == want && hasHook == (want > 0)
		})
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	mode := func(value string) []byte {
		return []byte(`{"metadata": {"labels": {"rollcall.dev/mode": ` + value + `}}}`)
	}
	ctx, services, namespaces := t.Context(), f.clientset.CoreV1().Services(pod.Namespace), f.clientset.CoreV1().Namespaces()

	wantCalls("without a label", 0)
	must(services.Patch(ctx, "web0", types.MergePatchType, mode(`"Automatic"`), metav1.PatchOptions{}))
	wantCalls("with a label on its Service", 1)
	must(namespaces.Patch(ctx, pod.Namespace, types.MergePatchType, mode(`"Automatic"`), metav1.PatchOptions{}))
	wantCalls("with both labels", 1)
	must(namespaces.Patch(ctx, pod.Namespace, types.MergePatchType, mode("null"), metav1.PatchOptions{}))
	must(services.Patch(ctx, "web0", types.MergePatchType, mode(`"Advise"`), metav1.PatchOptions{}))
	wantCalls("if its Service only advises", 0)
	must(services.Patch(ctx, "web0", types.MergePatchType, mode(`"Automatic"`), metav1.PatchOptions{}))
	wantCalls("with the label again", 1)
	must(nil, services.Delete(ctx, "web0", metav1.DeleteOptions{}))
	wantCalls("after its Service is deleted", 0)
}

// Flux, Argo CD and Helm 4 apply on the server. Without force, a field that the leader owns would be a conflict.
func TestApplyingTheChartLeavesTheLeadersWebhookAlone(t *testing.T) {
	f := newPreStopFixture(t)
	f.install(t)
	chart := f.objects.mustFind(t, "MutatingWebhookConfiguration", podWebhookName)
	apply := func() *registrationv1.MutatingWebhookConfiguration {
		raw, err := chart.MarshalJSON()
		if err != nil {
			t.Fatal(err)
		}
		got, err := f.clientset.AdmissionregistrationV1().MutatingWebhookConfigurations().
			Patch(t.Context(), podWebhookName, types.ApplyPatchType, raw, metav1.PatchOptions{FieldManager: "test"})
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Webhooks) != 2 {
			t.Fatalf("the configuration has %d webhooks", len(got.Webhooks))
		}
		return got
	}
	webhooksOf(chart)[0].(map[string]any)["timeoutSeconds"] = int64(29)
	harness.Eventually(t, "the leader's copy follows an upgrade", func() bool { return *apply().Webhooks[1].TimeoutSeconds == 29 })
}

func TestHelmUpgradeKeepsTheLeadersWebhook(t *testing.T) {
	testsize.RequireFull(t)
	c := newTestCluster(t)
	ns := controlplane.ForTest(t).CreateNamespace(t, "copy")
	helm, name := c.helmRunner(t, ns), "zzzz-rollcall-prestop."+ns
	configurations := c.clientset.AdmissionregistrationV1().MutatingWebhookConfigurations()
	helm("install", "rollcall", requireHelm(t).ChartDir(), "--set", smallProfile+","+preStopValues)
	defer helm("uninstall", "rollcall")
	const addCopy = `[{"op": "copy", "from": "/webhooks/0", "path": "/webhooks/1"}, {"op": "replace", "path": "/webhooks/1/name", "value": "services.prestop.rollcall.dev"}]`
	if _, err := configurations.Patch(t.Context(), name, types.JSONPatchType, []byte(addCopy), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	helm("upgrade", "rollcall", requireHelm(t).ChartDir(), "--reuse-values", "--set", "logLevel=debug")
	if got, err := configurations.Get(t.Context(), name, metav1.GetOptions{}); err != nil || len(got.Webhooks) != 2 {
		t.Errorf("after the upgrade, the configuration is %v (%v)", got, err)
	}
}

// If the controller could change a webhook's rules or address, that webhook could change every object of the cluster.
func TestTheControllerCanChangeOnlyTheNamespacesOfItsWebhook(t *testing.T) {
	f := newPreStopFixture(t)
	f.install(t)
	configurations := serviceAccountClient(t, "rollcall-controller").AdmissionregistrationV1().MutatingWebhookConfigurations()
	set := func(name, path, value string) error {
		_, err := configurations.Patch(t.Context(), name, types.JSONPatchType, fmt.Appendf(nil, `[{"op": "add", "path": %q, "value": %s}]`, path, value), dryRunPatchOptions)
		return err
	}
	refused := func(path, value string) bool {
		err := set(podWebhookName, path, value)
		return err != nil && strings.Contains(err.Error(), "may change only the namespaces")
	}
	harness.Eventually(t, "the API server applies the policy", func() bool { return refused("/webhooks/1/timeoutSeconds", "7") })
	if err := set(podWebhookName, "/webhooks/1/namespaceSelector/matchExpressions/2/values/-", `"shop"`); err != nil {
		t.Errorf("another namespace: %v", err)
	}
	for path, value := range map[string]string{
		"/webhooks/1/rules/0/resources":                             `["*"]`,
		"/webhooks/1/clientConfig":                                  `{"url": "https://webhook.example.com"}`,
		"/webhooks/1/matchConditions":                               `[]`,
		"/webhooks/1/failurePolicy":                                 `"Fail"`,
		"/webhooks/1/objectSelector":                                `{}`,
		"/webhooks/1/namespaceSelector":                             `{}`,
		"/webhooks/1/name":                                          `"a.example.com"`,
		"/webhooks/0/namespaceSelector/matchExpressions/1/values/-": `"Off"`,
		"/webhooks":                       `[]`,
		"/metadata/annotations/something": `"else"`,
	} {
		if !refused(path, value) {
			t.Errorf("the controller can set %s", path)
		}
	}
	if set(usualWebhook, "/webhooks/0/timeoutSeconds", "7") == nil {
		t.Error("the controller can change another configuration")
	}
}

func TestWithoutPoliciesTheControllerCannotChangeTheWebhook(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", preStopValues+",admissionPolicy.enabled=false,endpointSlices.admission=Webhook")
	text, _ := json.Marshal([]any{r.mustFind(t, "ClusterRole", podWebhookPermission), r.mustFind(t, "MutatingWebhookConfiguration", podWebhookName)})
	if slices.ContainsFunc([]string{`"patch"`, "rollcall.dev/mode"}, func(word string) bool { return strings.Contains(string(text), word) }) {
		t.Errorf("want no permission to patch, and a webhook for all namespaces: %s", text)
	}
}
