package chart

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func TestSevererIsInstalledOnlyIfEnabled(t *testing.T) {
	t.Parallel()
	for _, o := range renderChart(t) {
		if strings.HasPrefix(o.GetName(), "rollcall-sever") && !strings.HasPrefix(o.GetName(), "rollcall-server") {
			t.Errorf("the severer is off, but there is a %s %s", o.GetKind(), o.GetName())
		}
	}
	r := renderChart(t, "--set", "agent.sever.enabled=true")
	for _, kind := range []string{"DaemonSet", "ServiceAccount", "NetworkPolicy"} {
		r.mustFind(t, kind, "rollcall-sever")
	}
	for _, kind := range []string{"ClusterRole", "ClusterRoleBinding", "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"} {
		r.mustFind(t, kind, "rollcall-sever."+releaseNamespace)
	}
}

func TestSevererHasMinimalPrivileges(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "agent.sever.enabled=true", "--set", "agent.sever.extraFlags.log-level=debug")
	spec := podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-sever")).Spec
	if spec.HostNetwork || spec.HostPID || spec.HostIPC || spec.ServiceAccountName != "rollcall-sever" || len(spec.Containers) != 1 {
		t.Errorf("got the pod %+v for the severer", spec)
	}
	c := spec.Containers[0]
	s := c.SecurityContext
	if s.Privileged != nil && *s.Privileged || *s.AllowPrivilegeEscalation || !*s.ReadOnlyRootFilesystem {
		t.Errorf("the severer has the security context %+v", s)
	}
	if !slices.Equal(s.Capabilities.Drop, []corev1.Capability{"ALL"}) || !slices.Equal(s.Capabilities.Add, []corev1.Capability{"NET_ADMIN", "SYS_ADMIN", "SYS_PTRACE", "DAC_READ_SEARCH", "NET_RAW"}) {
		t.Errorf("the severer has the capabilities %+v", s.Capabilities)
	}
	var volumes []string
	for _, v := range spec.Volumes {
		volumes = append(volumes, v.Name)
		if v.HostPath != nil && !slices.Contains([]string{"/run/netns", "/sys/fs/cgroup", "/proc/1/ns", "/proc"}, v.HostPath.Path) {
			t.Errorf("the severer mounts %s of the host", v.HostPath.Path)
		}
	}
	slices.Sort(volumes)
	if !slices.Equal(volumes, []string{"cgroups", "netns", "node-ns", "proc", "tls", "token"}) {
		t.Errorf("the severer has the volumes %v", volumes)
	}
	for _, m := range c.VolumeMounts {
		// A runtime refuses propagation from a private mount, so only the mount that needs it asks for it.
		isPropagated := m.MountPropagation != nil && *m.MountPropagation == corev1.MountPropagationHostToContainer
		if !m.ReadOnly || isPropagated != (m.Name == "netns") {
			t.Errorf("the severer has the mount %+v", m)
		}
	}
	if flagValue(t, c.Args[slices.Index(c.Args, "--log-format=json"):], "log-level") != "debug" {
		t.Errorf("the severer has the flags %q", c.Args)
	}
	agent := podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-agent")).Spec
	if len(agent.Containers[0].SecurityContext.Capabilities.Add) > 0 || slices.ContainsFunc(agent.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil }) {
		t.Error("the agent is privileged too")
	}
}

func TestSevererNeedsLessWithoutTheNodesNamespacesAndProcesses(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "agent.sever.enabled=true", "--set", "agent.sever.nodeNamespaces=,agent.sever.processes=,agent.sever.countRequests=false")
	c := podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-sever")).Spec.Containers[0]
	if s := c.SecurityContext; s.AppArmorProfile != nil || len(s.Capabilities.Add) != 2 || slices.Contains(c.Args, "--count-requests") || slices.Contains(c.Args, "--node-netns=/host/ns/net") || slices.Contains(c.Args, "--proc=/host/proc") {
		t.Errorf("the severer has the security context %+v and the flags %q", s, c.Args)
	}
}

// SELinux denies ordinary containers to close sockets, also outside OpenShift.
func TestSevererHasAnSELinuxTypeThatMayCloseConnections(t *testing.T) {
	t.Parallel()
	for set, want := range map[string]string{"": "spc_t", ",agent.sever.seLinuxType=super_t": "super_t", ",agent.sever.seLinuxType=": ""} {
		r, got := renderChart(t, "--set", "agent.sever.enabled=true"+set), ""
		if o := podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-sever")).Spec.Containers[0].SecurityContext.SELinuxOptions; o != nil {
			got = o.Type
		}
		if got != want {
			t.Errorf("with %q, the severer has the type %q, want %q", set, got, want)
		}
	}
}

// The severer sends kernel reports to the heartbeat servers. If you switch the reports off, it gets
// no token for the servers.
func TestSevererGetsServerTokenOnlyForKernelReports(t *testing.T) {
	t.Parallel()
	canReport := func(r renderedObjects) bool {
		subjects, _, err := unstructured.NestedSlice(r.mustFind(t, "RoleBinding", "rollcall-reporter").Object, "subjects")
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc(subjects, func(s any) bool { return s.(map[string]any)["name"] == "rollcall-sever" })
	}
	with := renderChart(t, "--set", "agent.sever.enabled=true")
	c := podTemplate(t, with.mustFind(t, "DaemonSet", "rollcall-sever")).Spec.Containers[0]
	if flagValue(t, c.Args, "servers") == "" || flagValue(t, c.Args, "token-file") != "/var/run/secrets/rollcall/token" || flagValue(t, c.Args, "tls-ca") == "" {
		t.Errorf("the severer has the flags %q", c.Args)
	}
	if !canReport(with) {
		t.Error("the severer has no permission to report")
	}
	without := renderChart(t, "--set", "agent.sever.enabled=true", "--set", "agent.sever.askKernel=false", "--set", "agent.sever.nodeNamespaces=,agent.sever.processes=")
	spec := podTemplate(t, without.mustFind(t, "DaemonSet", "rollcall-sever")).Spec
	hasOnlyChannelToken := len(spec.Volumes) == 2 && len(spec.Volumes[0].Projected.Sources) == 1 && spec.Volumes[0].Projected.Sources[0].ServiceAccountToken.Audience == "rollcall-routes"
	if !hasOnlyChannelToken || len(spec.Containers[0].VolumeMounts) != 2 || slices.ContainsFunc(spec.Containers[0].Args, func(a string) bool { return strings.HasPrefix(a, "--servers") }) {
		t.Errorf("with askKernel=false, the severer has the volumes %+v and the flags %q", spec.Volumes, spec.Containers[0].Args)
	}
	if slices.ContainsFunc(spec.Containers[0].Args, func(a string) bool { return strings.HasPrefix(a, "--cgroups") }) {
		t.Errorf("with askKernel=false, the severer still reads cgroups: %q", spec.Containers[0].Args)
	}
	if canReport(renderChart(t)) || canReport(without) {
		t.Error("a severer that is off, or has askKernel=false, has the permission to report")
	}
}

// The severer reads cgroups from the directory that the chart sets, or not at all.
func TestSevererMountsConfiguredCgroups(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		set      string
		hostPath string // empty if no directory is mounted
	}{{"agent.sever.askKernel=true", "/sys/fs/cgroup"}, {"agent.sever.cgroups=/cgroups", "/cgroups"}, {"agent.sever.cgroups=", ""}} {
		spec := podTemplate(t, renderChart(t, "--set", "agent.sever.enabled=true", "--set", tt.set).mustFind(t, "DaemonSet", "rollcall-sever")).Spec
		c, hostPath, mount := spec.Containers[0], "", ""
		for _, v := range spec.Volumes {
			if v.Name == "cgroups" {
				hostPath = v.HostPath.Path
			}
		}
		for _, m := range c.VolumeMounts {
			if m.Name == "cgroups" {
				mount = m.MountPath
			}
		}
		if hostPath != tt.hostPath || (mount == "") != (tt.hostPath == "") {
			t.Errorf("with %s, the severer mounts %q at %q", tt.set, hostPath, mount)
		}
		readsCgroups := slices.Contains(c.Args, "--cgroups="+mount)
		if readsCgroups != (tt.hostPath != "") {
			t.Errorf("with %s, the severer has the flags %q", tt.set, c.Args)
		}
	}
}

// With agent.sever.enabled, the API server accepts all rendered objects. The severer may write
// only the field severed and the condition Severing in the status of a Failover.
func TestSevererCanWriteOnlyItsFailoverStatus(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	r := renderChart(t, "--set", "agent.sever.enabled=true")
	for _, o := range r {
		if err := c.apply(t, o, metav1.DryRunAll); err != nil {
			t.Errorf("%s: %v", objectKey(o), err)
		}
	}
	for _, kind := range []string{"ClusterRole", "ClusterRoleBinding", "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"} {
		o := r.mustFind(t, kind, "rollcall-sever."+releaseNamespace)
		if err := c.apply(t, o); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.deleteObject(t, o) })
	}
	failovers := schema.GroupVersionResource{Group: "rollcall.dev", Version: "v1alpha1", Resource: "failovers"}
	fo, err := c.dynamicClient.Resource(failovers).Namespace(releaseNamespace).Create(t.Context(), &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "rollcall.dev/v1alpha1", "kind": "Failover", "metadata": map[string]any{"generateName": "severed-"},
		"spec": map[string]any{"presence": "servers", "server": "server-2"},
	}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.deleteObject(t, fo) })
	config := rest.CopyConfig(controlplane.ForTest(t).AdminConfig())
	config.Impersonate = rest.ImpersonationConfig{
		UserName: "system:serviceaccount:" + releaseNamespace + ":rollcall-sever",
		Groups:   []string{"system:serviceaccounts", "system:serviceaccounts:" + releaseNamespace, "system:authenticated"},
	}
	severer, err := dynamic.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	applyStatus := func(api dynamic.Interface, manager string, status map[string]any) error {
		_, err := api.Resource(failovers).Namespace(releaseNamespace).ApplyStatus(t.Context(), fo.GetName(), &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "rollcall.dev/v1alpha1", "kind": "Failover", "metadata": map[string]any{"name": fo.GetName()}, "status": status,
		}}, metav1.ApplyOptions{FieldManager: manager, Force: true})
		return err
	}
	condition := func(kind string) []any {
		return []any{map[string]any{"type": kind, "status": "True", "reason": "Test", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}}
	}
	const refusalMessage = "the severer may write"
	moved := int64(0)
	harness.Eventually(t, "the API server applies the policy", func() bool {
		moved++ // use a new value each time, because the policy accepts a status that changes nothing
		err := applyStatus(severer, "another", map[string]any{"moved": moved})
		return err != nil && strings.Contains(err.Error(), refusalMessage)
	})
	if err := applyStatus(severer, "rollcall-sever", map[string]any{"conditions": condition("Processing")}); err == nil || !strings.Contains(err.Error(), refusalMessage) {
		t.Errorf("the severer writes a condition of the controller: got error %v", err)
	}
	severerStatus := map[string]any{
		"severed":    map[string]any{"node": "n", "connections": int64(3), "remaining": int64(0)},
		"conditions": condition("Severing"),
	}
	if err := applyStatus(severer, "rollcall-sever", severerStatus); err != nil {
		t.Errorf("the severer writes its own fields first: %v", err)
	}
	controllerStatus := map[string]any{"moved": int64(5), "conditions": condition("Processing"), "sever": map[string]any{
		"installation": releaseNamespace, "node": "n", "podUID": "u", "port": "mqtt", "clientsPerSecond": int64(5), "renewedAt": "2026-01-01T00:00:00.000000Z",
	}}
	if err := applyStatus(c.dynamicClient, "rollcall-controller", controllerStatus); err != nil {
		t.Fatalf("the controller writes its fields: %v", err)
	}
	severerStatus["severed"].(map[string]any)["connections"] = int64(4)
	if err := applyStatus(severer, "rollcall-sever", severerStatus); err != nil {
		t.Errorf("the severer writes its own fields after the controller: %v", err)
	}
	current, err := c.dynamicClient.Resource(failovers).Namespace(releaseNamespace).Get(t.Context(), fo.GetName(), metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	connections, _, _ := unstructured.NestedInt64(current.Object, "status", "severed", "connections")
	moved, _, _ = unstructured.NestedInt64(current.Object, "status", "moved")
	conditions, _, _ := unstructured.NestedSlice(current.Object, "status", "conditions")
	if connections != 4 || moved != 5 || len(conditions) != 2 {
		t.Errorf("in the end, got status %v, want the fields of both", current.Object["status"])
	}
}

func TestTheValueHandoverGrantsItsPrivileges(t *testing.T) {
	t.Parallel()
	spec := podTemplate(t, renderDefaults(t).mustFind(t, "DaemonSet", "rollcall-sever")).Spec
	if c := spec.Containers[0]; !spec.HostPID || !slices.Contains(c.Args, "--handover") || !slices.Equal(c.SecurityContext.Capabilities.Add[4:], []corev1.Capability{"NET_RAW", "NET_BIND_SERVICE"}) {
		t.Errorf("got the pod %+v for the severer", spec)
	}
}

func TestASevererThatPausesServersRequestsMoreCPU(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"agent.sever.handover=false":                                       "10m",
		"agent.sever.handover=true":                                        "100m",
		"agent.sever.handover=true,agent.sever.resources.limits.cpu=50m":   "10m",
		"agent.sever.handover=true,agent.sever.resources.requests.cpu=20m": "20m",
		"agent.sever.handover=true,agent.sever.resources=null":             "0",
	} {
		spec := podTemplate(t, renderDefaults(t, "--set", values).mustFind(t, "DaemonSet", "rollcall-sever")).Spec
		if got := spec.Containers[0].Resources.Requests.Cpu().String(); got != want {
			t.Errorf("With %s, the severer requests %s, want %s", values, got, want)
		}
	}
}

func TestThePolicyForSeverersNamesEachFieldOfTheController(t *testing.T) {
	t.Parallel()
	policy := fmt.Sprint(renderChart(t, "--set", "agent.sever.enabled=true").mustFind(t, "ValidatingAdmissionPolicy", "rollcall-sever."+releaseNamespace).Object["spec"])
	for field := range reflect.TypeFor[v1alpha1.FailoverStatus]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "severed" && name != "conditions" && !strings.Contains(policy, "object.status.?"+name+" == ") {
			t.Errorf("A severer may write status.%s", name)
		}
	}
}
