package chart

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func TestReadersReachTheControllerInBothProfiles(t *testing.T) {
	t.Parallel()
	const values = "controller.readers={monitoring,10.0.8.0/24,fd00::/64,10.0.0.1}"
	for profile, kindAndName := range map[string][2]string{"full": {"Deployment", "rollcall-controller"}, "small": {"StatefulSet", "rollcall-server"}} {
		workload := renderChart(t, "--set", "profile="+profile, "--set", values).mustFind(t, kindAndName[0], kindAndName[1])
		if !strings.Contains(fmt.Sprint(workload.Object), " --readers=monitoring,10.0.8.0/24,fd00::/64,10.0.0.1 ") {
			t.Errorf("in the %s profile, the controller lacks the flag --readers", profile)
		}
	}
}

// The controller needs to patch pods, but it must never be able to change what runs in them.
func TestControllerCanPatchOnlyAcceptingLabelOfPods(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	r := renderChart(t)
	for _, kind := range []string{"ClusterRole", "ClusterRoleBinding", "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"} {
		o := r.mustFind(t, kind, "rollcall-controller."+releaseNamespace)
		if err := c.apply(t, o); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.deleteObject(t, o) })
	}
	disabled := false
	enabled, noGracePeriod := true, int64(0)
	pod, err := c.clientset.CoreV1().Pods(releaseNamespace).Create(t.Context(), &corev1.Pod{
		GenerateName: "labelled-", Labels: map[string]string{"app": "chat"},
		Spec: corev1.PodSpec{
			AutomountServiceAccountToken:  &disabled,
			TerminationGracePeriodSeconds: &noGracePeriod,
			SecurityContext:               &corev1.PodSecurityContext{RunAsNonRoot: &enabled, SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}},
			Containers: []corev1.Container{{Name: "chat", Image: "chat:1", SecurityContext: &corev1.SecurityContext{
				AllowPrivilegeEscalation: &disabled, Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
			}}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = c.clientset.CoreV1().Pods(releaseNamespace).Delete(t.Context(), pod.Name, metav1.DeleteOptions{})
	})
	config := rest.CopyConfig(controlplane.ForTest(t).AdminConfig())
	config.Impersonate = rest.ImpersonationConfig{
		UserName: "system:serviceaccount:" + releaseNamespace + ":rollcall-controller",
		Groups:   []string{"system:serviceaccounts", "system:serviceaccounts:" + releaseNamespace, "system:authenticated"},
	}
	controller, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	refused := func(patch string) bool {
		_, err := controller.CoreV1().Pods(releaseNamespace).Patch(t.Context(), pod.Name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{})
		if err != nil && !strings.Contains(err.Error(), "may change the label rollcall.dev/accepting only") {
			t.Errorf("%s: %v", patch, err)
		}
		return err != nil
	}
	tries := 0
	harness.Eventually(t, "the API server applies the policy", func() bool {
		tries++ // use a new value each time, because the policy accepts a patch that changes nothing
		return refused(fmt.Sprintf(`{"metadata": {"annotations": {"tries": "%d"}}}`, tries))
	})
	for _, tt := range []struct {
		name, patch string
		refused     bool
	}{
		{"adding the label", `{"metadata": {"labels": {"rollcall.dev/accepting": "true"}}}`, false},
		{"changing the label", `{"metadata": {"labels": {"rollcall.dev/accepting": "false"}}}`, false},
		{"removing the label", `{"metadata": {"labels": {"rollcall.dev/accepting": null}}}`, false},
		{"adding another label", `{"metadata": {"labels": {"tier": "gold"}}}`, true},
		{"changing another label", `{"metadata": {"labels": {"app": "mail"}}}`, true},
		{"removing another label", `{"metadata": {"labels": {"app": null}}}`, true},
		{"the image", `{"spec": {"containers": [{"name": "chat", "image": "miner:1"}]}}`, true},
		{"a finalizer", `{"metadata": {"finalizers": ["example.com/never"]}}`, true},
	} {
		if got := refused(tt.patch); got != tt.refused {
			t.Errorf("%s: refused is %v, want %v", tt.name, got, tt.refused)
		}
	}
}
