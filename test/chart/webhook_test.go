package chart

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

func TestValuesAndClusterChooseTheAdmission(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, values string
		hasPolicyAPI bool // the cluster has MutatingAdmissionPolicies
		want         string
	}{
		{"Kubernetes 1.36 gets the policy", `{}`, true, "Policy"},
		{"an older cluster gets the webhook", `{}`, false, "Webhook"},
		{"the webhook can be forced", `endpointSlices: {admission: Webhook}`, true, "Webhook"},
		{"the policy can be rendered without a cluster", `endpointSlices: {admission: Policy}`, false, "Policy"},
		{"it can be off", `endpointSlices: {admission: "Off"}`, true, ""},
		{"Off needs no quotes", `endpointSlices: {admission: Off}`, true, ""},
		{"it is off if no policy can restrict the controller", `admissionPolicy: {enabled: false}`, true, ""},
		{"the webhook can be forced without policies", `{admissionPolicy: {enabled: false}, endpointSlices: {admission: Webhook}}`, true, "Webhook"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			args := []string{"--values", writeValuesFile(t, tt.values), "--set", "profile=full,controller.preStopSeconds=0"}
			if tt.hasPolicyAPI {
				args = append(args, "--api-versions="+mutatingPolicyAPI)
			}
			r := renderChart(t, args...)
			flags := r.containerArgs(t, "Deployment", "rollcall-controller")
			for what, gotAndWant := range map[string][2]bool{
				"the policy":              {r.hasObject("MutatingAdmissionPolicy", sliceAdmissionName), tt.want == "Policy"},
				"the webhook":             {r.hasObject("MutatingWebhookConfiguration", sliceAdmissionName), tt.want == "Webhook"},
				"--webhook-listen":        {slices.Contains(flags, "--webhook-listen=:10250"), tt.want == "Webhook"},
				"the Job's permission":    {r.hasObject("ClusterRole", "rollcall-certificates."+releaseNamespace), tt.want == "Webhook"},
				"--divert-in-slices":      {slices.Contains(flags, "--divert-in-slices"), tt.want != ""},
				"the permission to patch": {r.hasObject("ClusterRoleBinding", "rollcall-diverter."+releaseNamespace), tt.want != ""},
			} {
				if gotAndWant[0] != gotAndWant[1] {
					t.Errorf("%s is rendered: %v, want %v", what, gotAndWant[0], gotAndWant[1])
				}
			}
		})
	}
}

func TestAPIServerCanReachAndTrustTheWebhook(t *testing.T) {
	t.Parallel()
	for profile, workload := range map[string][2]string{"full": {"Deployment", "rollcall-controller"}, "small": {"StatefulSet", "rollcall-server"}} {
		for _, provider := range []string{"job", "certManager"} {
			t.Run(profile+" with certificates by "+provider, func(t *testing.T) {
				r := renderChart(t, "--api-versions=cert-manager.io/v1", "--set", preStopValues+",endpointSlices.webhookPort=10250,profile="+profile+",certificates.provider="+provider)
				controller := longRunningContainers(t, r, workload[0], workload[1])["controller"]
				if !slices.Contains(controller.Ports, corev1.ContainerPort{Name: "webhook", ContainerPort: 10250}) || flagValue(t, controller.Args, "webhook-listen") != ":10250" {
					t.Errorf("the controller has the ports %v and the flags %v", controller.Ports, controller.Args)
				}
				ingress, _, _ := unstructured.NestedSlice(r.mustFind(t, "NetworkPolicy", "rollcall-controller").Object, "spec", "ingress")
				if !strings.Contains(fmt.Sprint(ingress), "map[ports:[map[port:10250]]]") {
					t.Errorf("the NetworkPolicy allows only %v", ingress)
				}

				configuration := r.mustFind(t, "MutatingWebhookConfiguration", sliceAdmissionName)
				var names []string
				var writesCABundle bool
				if job := r.containerArgs(t, "CronJob", "rollcall-certificates"); provider == "job" {
					names, writesCABundle = strings.Split(flagValue(t, job, "webhook-names"), ","), flagValue(t, job, "webhook-configuration") == sliceAdmissionName+","+podWebhookName
				} else {
					names, _, _ = unstructured.NestedStringSlice(r.mustFind(t, "Certificate", "rollcall-webhook-tls").Object, "spec", "dnsNames")
					writesCABundle = !slices.ContainsFunc([]string{sliceAdmissionName, podWebhookName}, func(name string) bool {
						return r.mustFind(t, "MutatingWebhookConfiguration", name).GetAnnotations()["cert-manager.io/inject-ca-from"] != releaseNamespace+"/rollcall-webhook-tls"
					})
				}
				if !writesCABundle {
					t.Error("nothing writes the caBundle")
				}
				var notReady []bool
				for _, w := range configuration.Object["webhooks"].([]any) {
					name, _, _ := unstructured.NestedString(w.(map[string]any), "clientConfig", "service", "name")
					if !slices.Contains(names, name+"."+releaseNamespace+".svc") {
						t.Errorf("the certificate is for %v, and not for the Service %s", names, name)
					}
					publishes, _, _ := unstructured.NestedBool(r.mustFind(t, "Service", name).Object, "spec", "publishNotReadyAddresses")
					notReady = append(notReady, publishes)
				}
				if !slices.Equal(notReady, []bool{false, true}) {
					t.Errorf("the webhooks call controllers that aren't ready: %v, want only the second", notReady)
				}
			})
		}
	}
}

const caBundlePatch = `[{"op": "add", "path": "/webhooks/0/clientConfig/caBundle", "value": "YQ=="}]`

func TestUpgradeKeepsTheCABundle(t *testing.T) {
	testsize.RequireFull(t)
	c := newTestCluster(t)
	ns := controlplane.ForTest(t).CreateNamespace(t, "bundle")
	helm, name := c.helmRunner(t, ns), "rollcall-out-of-service."+ns
	configurations := c.clientset.AdmissionregistrationV1().MutatingWebhookConfigurations()
	helm("install", "rollcall", requireHelm(t).ChartDir(), "--set", smallProfile+",endpointSlices.admission=Webhook")
	if _, err := configurations.Patch(t.Context(), name, types.JSONPatchType, []byte(caBundlePatch), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	helm("upgrade", "rollcall", requireHelm(t).ChartDir(), "--reuse-values", "--set", "logLevel=debug")
	got, err := configurations.Get(t.Context(), name, metav1.GetOptions{})
	if err != nil || string(got.Webhooks[0].ClientConfig.CABundle) != "a" {
		t.Errorf("after the upgrade, the configuration is %v (%v)", got, err)
	}
	helm("uninstall", "rollcall")
}

// If the Job could change a webhook's rules or address, that webhook could change every object of the
// cluster.
func TestCertificateJobCanChangeOnlyTheCABundle(t *testing.T) {
	c := newTestCluster(t)
	c.applyNamedObjects(t, renderChart(t), sliceAdmissionName, "rollcall-certificates."+releaseNamespace)
	configurations := serviceAccountClient(t, "rollcall-certificates").AdmissionregistrationV1().MutatingWebhookConfigurations()
	patch := func(text string) error {
		_, err := configurations.Patch(t.Context(), sliceAdmissionName, types.JSONPatchType, []byte(text), dryRunPatchOptions)
		return err
	}
	refused := func(path, value string) bool {
		err := patch(fmt.Sprintf(`[{"op": "add", "path": %q, "value": %s}]`, path, value))
		return err != nil && strings.Contains(err.Error(), "may change only the caBundle")
	}
	harness.Eventually(t, "the API server applies the policy", func() bool { return refused("/webhooks/0/timeoutSeconds", "30") })
	if err := patch(caBundlePatch); err != nil {
		t.Errorf("the caBundle: %v", err)
	}
	for path, value := range map[string]string{
		"/webhooks/0/rules/0/resources":         `["*"]`,
		"/webhooks/1/clientConfig":              `{"url": "https://webhook.example.com"}`,
		"/webhooks/0/clientConfig/service/name": `"other"`,
		"/webhooks/0/matchConditions":           `[]`,
		"/webhooks/0/failurePolicy":             `"Fail"`,
		"/webhooks/-":                           `{"name": "a.example.com", "clientConfig": {"url": "https://webhook.example.com"}, "sideEffects": "None", "admissionReviewVersions": ["v1"]}`,
		"/webhooks":                             `[]`,
	} {
		if !refused(path, value) {
			t.Errorf("the Job can set %s", path)
		}
	}
}
