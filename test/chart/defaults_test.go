package chart

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// features describes an installation by what its objects do, in a fixed order: its profile, and then "severer",
// "hostPID", "labels", "hook" and "podStatus" if it has them.
func (r renderedObjects) features(t *testing.T) string {
	t.Helper()
	found := []string{"small"}
	if r.hasObject("Deployment", "rollcall-controller") {
		found = []string{"full"}
	}
	if r.hasObject("DaemonSet", "rollcall-sever") {
		found = append(found, "severer")
		if podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-sever")).Spec.HostPID {
			found = append(found, "hostPID")
		}
	}
	args := r.controllerArgs(t)
	if slices.Contains(args, "--watch-services") {
		found = append(found, "labels")
	}
	if slices.Contains(args, "--prestop-delay=5s") {
		found = append(found, "hook")
	}
	for _, o := range r {
		if o.GetKind() == "ClusterRoleBinding" && strings.HasPrefix(o.GetName(), "rollcall-gatekeeper.") {
			found = append(found, "podStatus")
		}
	}
	return strings.Join(found, " ")
}

// allForTheLabel are the features of a new installation, in both profiles.
const allForTheLabel = " severer hostPID labels hook"

func TestANewInstallationHasWhatTheLabelNeeds(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"":             "small" + allForTheLabel,
		"profile=full": "full" + allForTheLabel,
		"profile=small,agent.sever.enabled=auto,controller.readinessGates=auto": "small" + allForTheLabel,
		"installation.default=false,crds.enabled=false":                         "small" + allForTheLabel,

		"controller.readinessGates=true": "small" + allForTheLabel + " podStatus",
		"agent.sever.enabled=false":      "small labels hook",
		"agent.sever.handover=false":     "small severer labels hook",
		"agent.sever.askKernel=false":    "small severer labels hook",
		"agent.sever.processes=":         "small severer labels hook",
		"controller.watchServices=false": "small severer hostPID",
		"controller.preStopSeconds=0":    "small severer hostPID labels",
		"admissionPolicy.enabled=false":  "small severer hostPID labels",
		"observeOnly=true":               "small severer hostPID labels",
	} {
		r := renderDefaults(t, "--set", values)
		if got := r.features(t); got != want {
			t.Errorf("with %q, the installation has %q, want %q", values, got, want)
		}
		if args := r.controllerArgs(t); strings.Contains(strings.Join(args, " "), "--node-failover") || r.hasObject("Role", "rollcall-node-mode") {
			t.Errorf("with %q, the controller sets the mode for nodes: %v", values, args)
		}
	}
}

func TestRecommendedValuesChangeNothingInANewInstallation(t *testing.T) {
	t.Parallel()
	for _, values := range []string{"", "profile=full", "agent.sever.enabled=false"} {
		if !reflect.DeepEqual(renderDefaults(t, "--values", recommendedFile, "--set", values), renderDefaults(t, "--set", values)) {
			t.Errorf("with %q, recommended.yaml changes the objects", values)
		}
	}
}

func TestValuesOfTheFullProfileChooseIt(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"server.replicas=5":                       "full",
		"server.resources.limits.memory=2Gi":      "full",
		"controller.replicas=3":                   "full",
		"controller.nodeSelector.pool=system":     "full",
		"etcd.ephemeral=true":                     "full",
		"etcd.members=5":                          "full",
		"etcd.storage.className=fast":             "full",
		"endpointSlices.webhookPort=8443":         "full",
		"server.replicas=3,controller.replicas=2": "small",
		"server.nodeSelector.pool=system":         "small",
		"etcd.endpoints={https://etcd:2379}":      "small",
		"profile=small,server.replicas=5":         "small",
	} {
		if got := renderDefaults(t, "--set", values).features(t); got != want+allForTheLabel {
			t.Errorf("with %s, the installation has %q, want the profile %s", values, got, want)
		}
	}
}

func TestTheDefaultProfileUsesAnEtcdElsewhere(t *testing.T) {
	t.Parallel()
	const endpoint = "https://etcd.example.com:2379"
	r := renderDefaults(t, "--set", "etcd.endpoints={"+endpoint+"}")
	if r.hasObject("RoleBinding", "rollcall-member") {
		t.Error("the controller may delete pods, although none has an etcd")
	}
	containers := longRunningContainers(t, r, "StatefulSet", "rollcall-server")
	if len(containers) != 2 {
		t.Errorf("the pods have %d containers, want a heartbeat server and a controller", len(containers))
	}
	for name, c := range containers {
		if !slices.Contains(c.Env, corev1.EnvVar{Name: "ROLLCALL_ETCD", Value: endpoint}) {
			t.Errorf("the %s has the environment %v", name, c.Env)
		}
	}
}
