package chart

import (
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func TestOneValueWatchesServices(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		values string
		want   bool
	}{{"controller.replicas=2", false}, {"controller.watchServices=true", true}} {
		args := renderChart(t, "--set", tt.values).containerArgs(t, "Deployment", "rollcall-controller")
		if got := slices.Contains(args, "--watch-services"); got != tt.want {
			t.Errorf("%s: the controller has the flag --watch-services: %v", tt.values, got)
		}
	}
}

// forService makes a Presence name the Service web.
func forService(change func(*v1alpha1.Presence)) func(*v1alpha1.Presence) {
	return func(p *v1alpha1.Presence) {
		p.Spec.Servers = &v1alpha1.ServersSpec{Service: "web"}
		if change != nil {
			change(p)
		}
	}
}

func markDerived(p *v1alpha1.Presence) { p.Labels = map[string]string{v1alpha1.DerivedLabel: "true"} }

func TestControllerCanChangeOnlyDerivedPresences(t *testing.T) {
	c := newTestCluster(t)
	c.applyNamedObjects(t, renderChart(t, "--set", "controller.watchServices=true"), "rollcall-controller."+releaseNamespace, "rollcall-deriver."+releaseNamespace)
	ns := controlplane.ForTest(t).CreateNamespace(t, "derived")
	c.createPresence(t, ns, "web", metav1.LabelSelector{}, forService(nil))
	c.createPresence(t, ns, "web.derived", metav1.LabelSelector{}, forService(markDerived))
	config := controlplane.ForTest(t).AdminConfig()
	config.Impersonate = rest.ImpersonationConfig{UserName: "system:serviceaccount:" + releaseNamespace + ":rollcall-controller"}
	presences := dynamic.NewForConfigOrDie(config).Resource(presenceResource).Namespace(ns)
	dryRun := []string{metav1.DryRunAll}
	patch := func(name, patch string, subresource ...string) error {
		_, err := presences.Patch(t.Context(), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{DryRun: dryRun}, subresource...)
		return err
	}
	for action, try := range map[string]func(name string) error{
		"delete": func(name string) error {
			return presences.Delete(t.Context(), name, metav1.DeleteOptions{DryRun: dryRun})
		},
		"change": func(name string) error {
			return patch(name, `{"spec": {"servers": {"failover": {"mode": "Automatic"}}}}`)
		},
		"label": func(name string) error {
			return patch(name, `{"metadata": {"labels": {"rollcall.dev/derived": "true"}}}`)
		},
	} {
		harness.Eventually(t, "the controller can "+action+" a derived Presence", func() bool { return try("web.derived") == nil })
		harness.Eventually(t, "the controller can't "+action+" a user's Presence", func() bool {
			err := try("web")
			return err != nil && strings.Contains(err.Error(), "may only change and delete derived Presences")
		})
	}
	if err := patch("web", `{"status": {"reason": "ModeAdvise"}}`, "status"); err != nil {
		t.Errorf("the controller can't write the status of a user's Presence: %v", err)
	}
}

func TestReadinessGateFollowsTheSelectorOfTheService(t *testing.T) {
	c := newTestCluster(t)
	waitForPresences := installGatePolicy(t, c, sliceAdmissionOffArgs...)
	const usable = `{"service": "web", "selector": {"app": "web"}}`
	ownProbe := func(p *v1alpha1.Presence) { p.Spec.Servers.Probe.HTTP = &v1alpha1.HTTPProbe{Path: "/"} }
	for _, tt := range []struct {
		name        string
		presence    func(*v1alpha1.Presence)
		fromService string
		want        int // for a pod of the Service
	}{
		{"the Service selects the pod", nil, usable, 1},
		{"the Presence has its own probe", ownProbe, usable, 1},
		{"the Service isn't read yet", ownProbe, `null`, 0},
		{"the Service has no selector", ownProbe, `{"service": "web"}`, 0},
		{"the settings are those of another Service", nil, `{"service": "old", "selector": {"app": "web"}}`, 0},
		{"the Presence is derived", markDerived, usable, 0},
	} {
		ns := controlplane.ForTest(t).CreateNamespace(t, "gates")
		c.createPresence(t, ns, "web", metav1.LabelSelector{}, forService(tt.presence))
		status := []byte(`{"status": {"fromService": ` + tt.fromService + `}}`)
		if _, err := c.dynamicClient.Resource(presenceResource).Namespace(ns).Patch(t.Context(), "web", types.MergePatchType, status, metav1.PatchOptions{}, "status"); err != nil {
			t.Fatal(err)
		}
		waitForPresences()
		for app, want := range map[string]int{"web": tt.want, "other": 0} {
			if got := c.gatesOnNewPod(t, ns, nil, map[string]string{"app": app}); got != want {
				t.Errorf("%s: a pod with app=%s has %d gates, want %d", tt.name, app, got, want)
			}
		}
	}
}
