package chart

import (
	"errors"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// controllerArgs returns the controller's arguments, in either profile.
func (r renderedObjects) controllerArgs(t *testing.T) []string {
	t.Helper()
	if r.hasObject("Deployment", "rollcall-controller") {
		return r.containerArgs(t, "Deployment", "rollcall-controller")
	}
	return longRunningContainers(t, r, "StatefulSet", "rollcall-server")["controller"].Args
}

// smallControllerArgs returns the controller's arguments with the chart's defaults, which have the small profile.
func smallControllerArgs(t *testing.T, helmArgs ...string) []string {
	t.Helper()
	return renderDefaults(t, helmArgs...).controllerArgs(t)
}

// derivedSettings returns the value of the flag --derived-settings, or "".
func derivedSettings(args []string) string {
	for _, arg := range args {
		if settings, ok := strings.CutPrefix(arg, "--derived-settings="); ok {
			return settings
		}
	}
	return ""
}

func TestLabelledServicesGetOnlySettingsThatCanWork(t *testing.T) {
	t.Parallel()
	const own, checks = "controller.derivedSettings.", `"onErrors": true, "onSlowAnswers": true`
	for values, want := range map[string]string{
		"":                            `{"failover": {"handover": "HTTP", "handoverToLastPod": true, "moveSessions": true, ` + checks + `}, "followEndpoints": {}}`,
		"agent.sever.handover=false":  `{"failover": {` + checks + `}}`,
		"agent.sever.enabled=false":   "",
		"agent.sever.askKernel=false": "",

		"controller.derivedSettings=null": "",
		own + "failover.handover=null":    `{"failover": {` + checks + `}}`,
		own + "failover.sever.mode=Off":   `{"failover": {"sever": {"mode": "Off"}, ` + checks + `}}`,
		own + "followEndpoints=null":      `{"failover": {"handover": "HTTP", "handoverToLastPod": true, "moveSessions": true, ` + checks + `}}`,

		own + "followEndpoints.closeAfter=0s,agent.sever.handover=false": `{"failover": {` + checks + `}, "followEndpoints": {"closeAfter": "0s"}}`,
		own + "interchangeable=true,agent.sever.enabled=false":           `{"interchangeable": true}`,
		own + "overload.window=5s,agent.sever.enabled=false":             `{"overload": {"window": "5s"}}`,
	} {
		args := smallControllerArgs(t, "--set", values)
		got, err := derivation.ParseTemplate(derivedSettings(args))
		wanted, wantedErr := derivation.ParseTemplate(want)
		if err := errors.Join(err, wantedErr); err != nil || got != wanted {
			t.Errorf("with %q, the controller has %v (error: %v)", values, args, err)
		}
	}
}

func TestTheModeForNodesIsOnlyKeptOnRequest(t *testing.T) {
	t.Parallel()
	for mode, want := range map[string]string{`""`: "", "null": "", "Off": "--node-failover-mode=Off"} {
		args := smallControllerArgs(t, "--values", writeValuesFile(t, "{controller: {nodeFailover: "+mode+"}}"))
		if got := slices.DeleteFunc(args, func(a string) bool { return !strings.HasPrefix(a, "--node-failover") }); strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, want %s", mode, got, want)
		}
	}
}

func parsePresence(t *testing.T, namespace, name, spec string) *unstructured.Unstructured {
	t.Helper()
	return parseManifests(t, "{apiVersion: rollcall.dev/v1alpha1, kind: Presence, metadata: {namespace: "+namespace+", name: "+name+"}, spec: "+spec+"}")[0]
}

func TestHelmAndTheAPIServerAcceptTheSameSettings(t *testing.T) {
	c, ns := newTestCluster(t), controlplane.ForTest(t).CreateNamespace(t, "settings")
	check := func(settings string, isValid bool) {
		apiErr := c.apply(t, parsePresence(t, ns, "web.derived", "{servers: {service: web, "+settings+"}}"), metav1.DryRunAll)
		_, helmErr := requireHelm(t).Template(t.Context(), "--values", writeValuesFile(t, "controller: {evictServers: true, derivedSettings: {"+settings+"}}"))
		if (apiErr == nil) != isValid || (helmErr == nil) != isValid || !isValid && !strings.Contains(helmErr.Error(), ": it must be ") {
			t.Errorf("%s\nthe API server says: %v\nHelm says: %v", settings, apiErr, helmErr)
		}
	}
	check(`failover: {maxServers: 1000, maxFailed: 100%, minHealthy: 1, maxLoad: 10, clientsPerSecond: 100000, divert: EndpointSlice,
  handover: HTTP, handoverToLastPod: false, onErrors: true, onSlowAnswers: true, restart: {after: 10s, maxPerHour: 1},
  sever: {mode: Off, after: 4m60s, runningRequestsAfter: 0.5h, clientsPerSecond: 1}}, followEndpoints: {closeAfter: 0s}, interchangeable: true,
  overload: {answerTime: 10ms, window: 5m, recovery: 1s, observers: 9}, rebalance: {mode: "Off", clientsPerSecond: 1}`, true)
	for _, settings := range []string{
		`failover: {maxServers: 0}`, `failover: {maxFailed: 101%}`, `failover: {maxLoad: 1001}`, `failover: {maxLoad: "90"}`,
		`failover: {handover: true}`, `failover: {onErrors: "true"}`, `failover: {sever: {after: 5m1ms}}`, `failover: {sever: {after: 4}}`,
		`followEndpoints: {closeAfter: 1d}`, `overload: {answerTime: 9ms}`, `overload: {observers: 10}`, `overload: {observers: 1.5}`,
	} {
		check(settings, false)
	}
}

func TestControllerCanSetOnlyTheModeForNodes(t *testing.T) {
	c := newTestCluster(t)
	c.applyNamedObjects(t, renderChart(t, "--set", "controller.nodeFailover=Advise"), "rollcall-node-mode")
	other := controlplane.ForTest(t).CreateNamespace(t, "other")
	for _, namespace := range []string{releaseNamespace, other} {
		// Another test may have left the policy that allows Presences of nodes only in the namespace of an installation.
		r := renderChart(t, "--namespace", namespace)
		const mark = "rollcall-installation"
		c.applyNamedObjects(t, renderedObjects{r.mustFind(t, "Role", mark), r.mustFind(t, "RoleBinding", mark)}, mark)
		nodes := parsePresence(t, namespace, "nodes", "{nodes: {}}")
		harness.Eventually(t, "the API server accepts the Presence", func() bool { return c.apply(t, nodes) == nil })
		t.Cleanup(func() { c.deleteObject(t, nodes) })
	}
	config := controlplane.ForTest(t).AdminConfig()
	config.Impersonate = rest.ImpersonationConfig{UserName: "system:serviceaccount:" + releaseNamespace + ":rollcall-controller"}
	presences, dryRun := dynamic.NewForConfigOrDie(config).Resource(presenceResource), []string{metav1.DryRunAll}
	patch := func(namespace, patch string) error {
		_, err := presences.Namespace(namespace).Patch(t.Context(), "nodes", types.MergePatchType, []byte(patch), metav1.PatchOptions{DryRun: dryRun})
		return err
	}
	isRefused := func(err error) bool { return err != nil && strings.Contains(err.Error(), "may only change and delete") }
	const advise = `"spec": {"nodes": {"failover": {"mode": "Advise"}}}`
	harness.Eventually(t, "the controller can set the mode without watchServices", func() bool { return patch(releaseNamespace, "{"+advise+"}") == nil })
	c.applyNamedObjects(t, renderDefaults(t, "--set", "controller.nodeFailover=Advise"), "rollcall-controller."+releaseNamespace, "rollcall-deriver."+releaseNamespace)
	harness.Eventually(t, "the controller can set the mode, but not that of another installation", func() bool {
		return isRefused(patch(other, "{"+advise+"}")) && patch(releaseNamespace, "{"+advise+"}") == nil
	})
	for _, change := range []string{
		`{"spec": {"nodes": {"failover": {"mode": "Automatic"}}}}`,
		`{"spec": {"nodes": {"failover": {"mode": "Advise", "severAfter": "0s"}}}}`,
		`{"spec": {"nodes": {"failover": {"mode": "Advise"}, "onDead": {"mode": "Taint"}}}}`,
		`{"metadata": {"labels": {"rollcall.dev/derived": "true"}}, ` + advise + `}`,
	} {
		harness.Eventually(t, "the policy refuses "+change, func() bool { return isRefused(patch(releaseNamespace, change)) })
	}
	harness.Eventually(t, "the policy refuses a deletion", func() bool {
		return isRefused(presences.Namespace(releaseNamespace).Delete(t.Context(), "nodes", metav1.DeleteOptions{DryRun: dryRun}))
	})
}
