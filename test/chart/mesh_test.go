package chart

import (
	"maps"
	"strings"
	"testing"
)

// Every pod must opt out of sidecars. This includes Jobs, CronJobs and the pod of `helm test`,
// which might never end with a sidecar.
func TestAllPodsOptOutOfServiceMeshes(t *testing.T) {
	out, err := serverDryRunner(t, "mesh")("--set", "agent.sever.enabled=true,certificates.provider=job,installation.default=false")
	if err != nil {
		t.Fatal(err)
	}
	pods := map[string]int{}
	for _, o := range parseManifests(t, out) {
		template := podTemplate(t, o)
		if template == nil {
			continue
		}
		pods[o.GetKind()]++
		for what, has := range map[string]bool{
			"Istio, by label":      template.Labels["sidecar.istio.io/inject"] == "false",
			"Istio, by annotation": template.Annotations["sidecar.istio.io/inject"] == "false",
			"Istio's ambient mode": template.Labels["istio.io/dataplane-mode"] == "none",
			"Linkerd":              template.Annotations["linkerd.io/inject"] == "disabled",
			"Kuma":                 template.Labels["kuma.io/sidecar-injection"] == "disabled",
			"Consul":               template.Annotations["consul.hashicorp.com/connect-inject"] == "false",
		} {
			if !has {
				t.Errorf("%s %s doesn't opt out of %s", o.GetKind(), o.GetName(), what)
			}
		}
	}
	if want := map[string]int{"Deployment": 1, "StatefulSet": 2, "DaemonSet": 2, "Job": 1, "CronJob": 2, "Pod": 2}; !maps.Equal(pods, want) {
		t.Errorf("Pod templates were seen in %v, want %v", pods, want)
	}
}

func TestUserAnnotationsOverrideChartAnnotations(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set-string", `server.podAnnotations.sidecar\.istio\.io/inject=true,server.podAnnotations.team=im`)
	template := podTemplate(t, r.mustFind(t, "StatefulSet", "rollcall-server"))
	if template.Annotations["team"] != "im" || template.Annotations["sidecar.istio.io/inject"] != "true" || template.Labels["sidecar.istio.io/inject"] != "true" {
		t.Errorf("Annotations %v, labels %v", template.Annotations, template.Labels)
	}
	if other := podTemplate(t, r.mustFind(t, "Deployment", "rollcall-controller")); other.Labels["sidecar.istio.io/inject"] != "false" {
		t.Errorf("Another part has %v", other.Labels)
	}
}

func TestSevererIsRefusedInRestrictedNamespace(t *testing.T) {
	const strict = "strict"
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, strict)
	install := installChecker(t, strict, "--set", "installation.default=false")
	if err := install(); err != nil {
		t.Errorf("Without privileged pods: %v", err)
	}
	for _, args := range [][]string{{"--set", "agent.sever.enabled=true"}, {"--set", "agent.sever.enabled=auto"}, {"--set", "agent.sever.enabled=auto", "--is-upgrade"}} {
		if err := install(args...); err == nil || !strings.Contains(err.Error(), "pod-security.kubernetes.io/enforce=privileged") || !strings.Contains(err.Error(), "--set agent.sever.enabled=false") {
			t.Errorf("With the severer (%v): %v", args, err)
		}
	}
	// If the severer already runs in the namespace, the cluster must have allowed that in
	// another way, so the chart must accept an upgrade.
	severer := renderChart(t, "--set", "agent.sever.enabled=true").mustFind(t, "DaemonSet", "rollcall-sever")
	severer.SetNamespace(strict)
	if err := c.apply(t, severer); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.deleteObject(t, severer) })
	if err := install("--is-upgrade", "--set", "agent.sever.enabled=true"); err != nil {
		t.Errorf("An upgrade is refused: %v", err)
	}
}
