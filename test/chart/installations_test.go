package chart

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

func TestAllComponentsGetDefaultInstallationFlag(t *testing.T) {
	t.Parallel()
	for set, want := range map[string]string{"true": "true", "false": "false"} {
		r := renderChart(t, "--set", "installation.default="+set)
		for kind, name := range map[string]string{"Deployment": "rollcall-controller", "StatefulSet": "rollcall-server", "DaemonSet": "rollcall-agent"} {
			if got := flagValue(t, r.containerArgs(t, kind, name), "default-installation"); got != want {
				t.Errorf("%s: --default-installation=%s, want %s", name, got, want)
			}
		}
		if r.hasObject("ClusterRole", "rollcall-default-installation") != (want == "true") {
			t.Errorf("with installation.default=%s, the ClusterRole rollcall-default-installation exists: %v", set, want != "true")
		}
	}
}

// serverDryRunner returns a function that renders the chart with baseValues for a namespace of the cluster. The
// templates can look up objects in the cluster, which has no StorageClass.
func serverDryRunner(t *testing.T, namespace string, baseArgs ...string) func(args ...string) (string, error) {
	t.Helper()
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	raw, err := os.ReadFile(controlplane.ForTest(t).AdminKubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(kubeconfig, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	baseArgs = append([]string{"template", "rollcall", requireHelm(t).ChartDir(), "--namespace", namespace,
		"--dry-run=server", "--kubeconfig", kubeconfig, baseValues, "--set", "crds.enabled=false,etcd.storage.className=fast"}, baseArgs...)
	return func(args ...string) (string, error) {
		return requireHelm(t).Run(t.Context(), slices.Concat(baseArgs, args)...)
	}
}

// installChecker returns a function that renders the chart for a namespace of the cluster, and returns only
// the error.
func installChecker(t *testing.T, namespace string, baseArgs ...string) func(args ...string) error {
	t.Helper()
	install := serverDryRunner(t, namespace, baseArgs...)
	return func(args ...string) error {
		_, err := install(args...)
		return err
	}
}

// Two default installations would manage the same Presences.
func TestSecondDefaultInstallationIsRefused(t *testing.T) {
	c := newTestCluster(t)
	claim := renderChart(t).mustFind(t, "ClusterRole", "rollcall-default-installation")
	claim.SetAnnotations(map[string]string{"meta.helm.sh/release-name": "rollcall", "meta.helm.sh/release-namespace": releaseNamespace}) // the ownership annotations that Helm sets
	if err := c.apply(t, claim); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.deleteObject(t, claim) })
	const want = "namespace rollcall-system has the cluster's default installation of Rollcall already, and both would look after the same Presences: set installation.default=false"
	if err := installChecker(t, "rollcall-b")(); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v\nwant it to say %q", err, want)
	}
	if err := installChecker(t, "rollcall-b")("--set", "installation.default=false"); err != nil {
		t.Errorf("an installation that isn't the default: %v", err)
	}
	if err := installChecker(t, releaseNamespace)(); err != nil {
		t.Errorf("an upgrade of the default installation: %v", err)
	}
}

// If an upgrade changed the number of etcd members, the new members would wait for members that don't know
// them.
func TestUpgradeCantChangeNumberOfEtcdMembers(t *testing.T) {
	testsize.RequireFull(t)
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, "rollcall-members")
	install := installChecker(t, "rollcall-members", "--set", "installation.default=false")
	if err := install("--set", "etcd.members=5"); err != nil {
		t.Errorf("the first installation: %v", err)
	}
	out, err := requireHelm(t).Run(t.Context(), "template", "rollcall", requireHelm(t).ChartDir(), "--namespace", "rollcall-members", baseValues)
	if err != nil {
		t.Fatal(err)
	}
	etcd := parseManifests(t, out).mustFind(t, "StatefulSet", "rollcall-etcd")
	etcd.SetAnnotations(map[string]string{"meta.helm.sh/release-name": "rollcall", "meta.helm.sh/release-namespace": "rollcall-members"}) // the ownership annotations that Helm sets
	if err := c.apply(t, etcd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.deleteObject(t, etcd) })
	for args, want := range map[string]string{
		"etcd.members=3": "", "etcd.members=5": "etcd has 3 members, and would have 5", "etcd.ephemeral=true": "etcd has 3 members, and would have 1",
		"etcd.endpoints={https://a:2379}": "",
	} {
		if err := install("--set", args); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

func TestPresenceBelongsToInstallationOfItsNamespace(t *testing.T) {
	c := newTestCluster(t)
	for name, isDefault := range map[string]bool{"rollcall-one": true, "rollcall-two": false} {
		c.createRestrictedNamespace(t, name)
		out, err := requireHelm(t).Run(t.Context(), "template", "rollcall", requireHelm(t).ChartDir(), "--namespace", name,
			"--set", "crds.enabled=false,installation.default="+strconv.FormatBool(isDefault))
		if err != nil {
			t.Fatal(err)
		}
		r := parseManifests(t, out)
		for _, o := range []*unstructured.Unstructured{
			r.mustFind(t, "ValidatingAdmissionPolicy", "rollcall-installation."+name), r.mustFind(t, "ValidatingAdmissionPolicyBinding", "rollcall-installation."+name),
		} {
			if err := c.apply(t, o); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.deleteObject(t, o) })
		}
		create := func(labels map[string]any) error {
			_, err := c.dynamicClient.Resource(presenceResource).Namespace(name).Create(t.Context(), &unstructured.Unstructured{Object: map[string]any{
				"apiVersion": "rollcall.dev/v1alpha1", "kind": "Presence",
				"metadata": map[string]any{"name": "try", "labels": labels}, "spec": map[string]any{"clients": map[string]any{}},
			}}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			return err
		}
		label := func(name string) map[string]any { return map[string]any{"rollcall.dev/installation": name} }
		harness.Eventually(t, "the API server applies the policy", func() bool { return apierrors.IsForbidden(create(label("elsewhere"))) })
		if err := create(label(name)); err != nil {
			t.Errorf("%s: a Presence with the label of its own installation: %v", name, err)
		}
		const want = "belongs to that one: give it the label rollcall.dev/installation: "
		if err := create(label("elsewhere")); err == nil || !strings.Contains(err.Error(), want+name) {
			t.Errorf("%s: a Presence with the label of another installation: %v", name, err)
		}
		if err := create(nil); (err == nil) != isDefault {
			t.Errorf("%s: a Presence without the label: %v", name, err)
		}
	}
}

// These values give the controller more permissions. Without the value, no part has them.
func TestExtraControllerPermissionsAreOptIn(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ value, role, resource, verb string }{
		{"taintNodes", "rollcall-tainter", "nodes", "patch"},
		{"watchServices", "rollcall-deriver", "presences", "patch"},
		{"nodeCondition", "rollcall-marker", "nodes/status", "patch"},
		{"evictServers", "rollcall-evicter", "pods/eviction", "create"},
		{"readinessGates", "rollcall-gatekeeper", "pods/status", "patch"},
	} {
		for set, want := range map[string]bool{"false": false, "true": true} {
			r := renderChart(t, "--set", "controller."+tt.value+"="+set)
			for _, o := range r {
				if o.GetName() == "rollcall-keeper."+releaseNamespace && !r.hasObject("ClusterRoleBinding", o.GetName()) {
					continue // it applies only to Rollcall's own namespace
				}
				rules, _, _ := unstructured.NestedSlice(o.Object, "rules")
				for _, rule := range rules {
					resources, _, _ := unstructured.NestedStringSlice(rule.(map[string]any), "resources")
					verbs, _, _ := unstructured.NestedStringSlice(rule.(map[string]any), "verbs")
					if slices.Contains(resources, tt.resource) && slices.Contains(verbs, tt.verb) && o.GetName() != "rollcall-edit."+releaseNamespace && (!want || o.GetName() != tt.role+"."+releaseNamespace) {
						t.Errorf("controller.%s=%s: %s has the permission to %s %s", tt.value, set, o.GetName(), tt.verb, tt.resource)
					}
				}
			}
			for _, kind := range []string{"ClusterRole", "ClusterRoleBinding"} {
				if r.hasObject(kind, tt.role+"."+releaseNamespace) != want {
					t.Errorf("controller.%s=%s: the chart has the %s %s: %v, want %v", tt.value, set, kind, tt.role, !want, want)
				}
			}
		}
	}
}

func TestAgentGossipCanUseHostNetwork(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "agent.gossip.hostNetwork=true,agent.gossip.port=7000")
	pod := podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-agent")).Spec
	args := r.containerArgs(t, "DaemonSet", "rollcall-agent")
	if !pod.HostNetwork || pod.DNSPolicy != "ClusterFirstWithHostNet" || flagValue(t, args, "gossip-bind") != "[$(POD_IP)]:7000" || flagValue(t, args, "http") != "[$(POD_IP)]:17946" {
		t.Errorf("hostNetwork %v, dnsPolicy %s, %q", pod.HostNetwork, pod.DNSPolicy, args)
	}
	for _, p := range pod.Containers[0].Ports {
		want := map[string]int32{"gossip": 7000, "gossip-udp": 7000, "http": 17946}[p.Name]
		if p.ContainerPort != want {
			t.Errorf("port %s is %d, want %d", p.Name, p.ContainerPort, want)
		}
	}
	if !slices.Contains(r.containerArgs(t, "Deployment", "rollcall-controller"), "--gossip-on-nodes") {
		t.Error("the controller doesn't have the flag --gossip-on-nodes")
	}
	r = renderChart(t)
	if podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-agent")).Spec.HostNetwork || slices.Contains(r.containerArgs(t, "Deployment", "rollcall-controller"), "--gossip-on-nodes") {
		t.Error("agents use the nodes' network by default")
	}
}
