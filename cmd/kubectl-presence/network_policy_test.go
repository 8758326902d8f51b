package main

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

func TestNetworkPolicyIsOnlyPrintedIfItIsSafe(t *testing.T) {
	w := newTestEnv(t)
	if err := networkingv1.AddToScheme(w.kubeClient.Scheme()); err != nil {
		t.Fatal(err)
	}
	if err := rbacv1.AddToScheme(w.kubeClient.Scheme()); err != nil {
		t.Fatal(err)
	}
	web, admin := map[string]string{"app": "web"}, w.controlPlane.AdminKubeconfig()
	named := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: w.namespace, Name: name} }
	w.createPod(w.namespace, "web-0", web)
	w.createPod(w.systemNamespace, "agent-0", map[string]string{"app.kubernetes.io/name": "rollcall", cluster.ComponentLabel: "agent"})
	w.create(&v1alpha1.Presence{ObjectMeta: named("web"), Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
		Selector: metav1.LabelSelector{MatchLabels: web}, Port: intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
	}}})
	// printed runs the command, and returns the policy as kubectl apply would read it.
	printed := func(kubeconfig string, wantStatus int, wantStderr string, args ...string) (policy networkingv1.NetworkPolicy) {
		t.Helper()
		status, stdout, stderr := w.runCommand(kubeconfig, append([]string{"network-policy"}, args...)...)
		if err := yaml.UnmarshalStrict([]byte(stdout), &policy); err != nil || status != wantStatus || !strings.Contains(stderr, wantStderr) || (policy.Name == "") != (status != 0) {
			t.Fatalf("%v: status %d, error %v, want %d and %q:\n%s%s", args, status, err, wantStatus, wantStderr, stdout, stderr)
		}
		return policy
	}
	printed(admin, exitFailed, "there is no Presence db", "db")
	printed(admin, exitUsage, "write it as 10.0.0.0/24", "web", "--node-cidr", "10.0.0.1")
	printed(admin, exitFailed, "would lock out their clients", "web")
	printed(admin, 0, "warning: no NetworkPolicy", "web", "--force")

	w.create(&networkingv1.NetworkPolicy{ObjectMeta: named("deny-all")})
	policy := printed(admin, 0, "", "presence/web")
	if from := policy.Spec.Ingress[0].From; len(from) != 1 || from[0].NamespaceSelector.MatchLabels[corev1.LabelMetadataName] != "system" || from[0].PodSelector.MatchLabels[cluster.ComponentLabel] != "agent" {
		t.Errorf("the policy allows %+v, want only the agents", from)
	}
	policy.Namespace = w.namespace
	if err := w.kubeClient.Create(t.Context(), &policy, client.FieldValidation("Strict")); err != nil {
		t.Errorf("the API server rejects the policy: %v", err)
	}

	w.create(&rbacv1.Role{ObjectMeta: named("tenant"), Rules: []rbacv1.PolicyRule{{APIGroups: []string{"", v1alpha1.GroupVersion.Group}, Resources: []string{"pods", "presences"}, Verbs: []string{"get", "list"}}}})
	w.create(&rbacv1.RoleBinding{ObjectMeta: named("tenant"), RoleRef: rbacv1.RoleRef{Kind: "Role", Name: "tenant"}, Subjects: []rbacv1.Subject{{Kind: "User", Name: "tina"}}})
	tenant, err := w.controlPlane.WriteKubeconfig("tina")
	if err != nil {
		t.Fatal(err)
	}
	for t.Context().Err() == nil { // the API server learns of the RoleBinding from a watch
		if _, _, stderr := w.runCommand(tenant, "network-policy", "web"); !strings.Contains(stderr, "is not allowed") {
			break
		}
	}
	printed(tenant, exitFailed, "you may not list the NetworkPolicies", "web")
}

func TestAHandoverNeedsNoNetworkPolicy(t *testing.T) {
	w, web := newTestEnv(t), map[string]string{"app": "web"}
	admin := w.controlPlane.AdminKubeconfig()
	w.createPod(w.namespace, "web-0", web)
	w.createPod(w.namespace, "web-1", web)
	presence := &v1alpha1.Presence{
		Namespace: w.namespace, Name: "web.derived", Labels: map[string]string{v1alpha1.DerivedLabel: "true"},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Service: "web", Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Handover: v1alpha1.HandoverHTTP}}},
	}
	w.create(presence)
	presence.Status.FromService = &v1alpha1.ServiceSettings{Service: "web", Selector: web, Port: intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}}}
	w.updateStatus(presence)
	w.create(&unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": map[string]any{"namespace": w.namespace, "name": "deny-all"},
		"spec": map[string]any{"policyTypes": []any{"Ingress", "Egress"}},
	}})
	if status, stdout, stderr := w.runCommand(admin, "network-policy", "web", "--force"); status != exitFailed || stdout != "" || !strings.Contains(stderr, "needs no NetworkPolicy") {
		t.Errorf("status %d for isolated pods without probes:\n%s%s", status, stdout, stderr)
	}
}
