package chart

import (
	"context"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// Other programs may have ConfigMaps in the installation's namespace.
func TestControllerCanWriteOnlyItsOwnConfigMaps(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	r := renderChart(t)
	for kind, name := range map[string]string{
		"ClusterRole": "rollcall-keeper." + releaseNamespace, "RoleBinding": "rollcall-keeper",
		"ValidatingAdmissionPolicy": "rollcall-keeper." + releaseNamespace, "ValidatingAdmissionPolicyBinding": "rollcall-keeper." + releaseNamespace,
	} {
		o := r.mustFind(t, kind, name)
		if err := c.apply(t, o); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.deleteObject(t, o) })
	}
	config := controlplane.ForTest(t).AdminConfig()
	config.QPS, config.Impersonate.UserName = -1, "system:serviceaccount:"+releaseNamespace+":rollcall-controller"
	admin, controller := c.clientset.CoreV1().ConfigMaps(releaseNamespace), kubernetes.NewForConfigOrDie(config).CoreV1().ConfigMaps(releaseNamespace)
	dryRun := []string{metav1.DryRunAll}
	isRefused := func(err error) bool {
		return err != nil && strings.Contains(err.Error(), "may write only the ConfigMaps")
	}
	harness.Eventually(t, "the API server applies the policy", func() bool {
		_, err := controller.Create(t.Context(), &corev1.ConfigMap{Name: "other"}, metav1.CreateOptions{DryRun: dryRun})
		return isRefused(err)
	})
	for name, allowed := range map[string]string{
		pods.ProbeListName("n1"): "create annotate update delete", pods.ProbeListName(strings.Repeat("n", 253)): "create annotate update delete",
		"rollcall-installation": "annotate", "rollcall-uninstall": "", "other": "",
	} {
		o, errs := &corev1.ConfigMap{Name: name}, map[string]error{}
		_, errs["create"] = controller.Create(t.Context(), o, metav1.CreateOptions{DryRun: dryRun})
		if _, err := admin.Create(t.Context(), o, metav1.CreateOptions{}); err == nil { // another test may have created it
			t.Cleanup(func() { _ = admin.Delete(context.Background(), name, metav1.DeleteOptions{}) })
		}
		o, err := admin.Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		o.Annotations = map[string]string{"a": "b"}
		_, errs["annotate"] = controller.Update(t.Context(), o, metav1.UpdateOptions{DryRun: dryRun})
		o.Data = map[string]string{"features": "severer: true"}
		_, errs["update"] = controller.Update(t.Context(), o, metav1.UpdateOptions{DryRun: dryRun})
		errs["delete"] = controller.Delete(t.Context(), name, metav1.DeleteOptions{DryRun: dryRun})
		for verb, err := range errs {
			if want := strings.Contains(allowed, verb); want && err != nil || !want && !isRefused(err) {
				t.Errorf("%s %s: got error %v, want it to be allowed: %v", verb, name, err, want)
			}
		}
	}
}
