package chart

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
)

// kubectl presence and the agents use these labels and ports to find pods.
func TestPodsHaveExpectedLabelsAndPorts(t *testing.T) {
	t.Parallel()
	r := renderChart(t)
	for _, c := range []struct {
		kind, name, component, port string
	}{
		{"Deployment", "rollcall-controller", "controller", "http"},
		{"StatefulSet", "rollcall-server", "server", "mqtt"},
		{"DaemonSet", "rollcall-agent", "agent", "gossip"},
		{"StatefulSet", "rollcall-etcd", "etcd", "client"},
	} {
		template := podTemplate(t, r.mustFind(t, c.kind, c.name))
		want := labels.Set{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/instance": "rollcall", "app.kubernetes.io/component": c.component}
		if !want.AsSelector().Matches(labels.Set(template.Labels)) {
			t.Errorf("%s has labels %v, want %v", c.name, template.Labels, want)
		}
		if accepting := template.Labels["rollcall.dev/accepting"]; (accepting == "true") != (c.component == "server") {
			t.Errorf("%s: rollcall.dev/accepting is %q", c.name, accepting)
		}
		if !slices.ContainsFunc(template.Spec.Containers[0].Ports, func(p corev1.ContainerPort) bool { return p.Name == c.port }) {
			t.Errorf("%s has no port called %s", c.name, c.port)
		}
	}
}

func TestEachSelectorMatchesOneWorkload(t *testing.T) {
	t.Parallel()
	for _, profile := range []string{"full", "small"} {
		checkSelectorsMatchOneWorkload(t, renderDefaults(t, "--set", "server.perPod.type=NodePort,profile="+profile))
	}
}

func checkSelectorsMatchOneWorkload(t *testing.T, r renderedObjects) {
	t.Helper()
	for _, o := range r {
		var raw map[string]string
		switch o.GetKind() {
		case "Service":
			raw, _, _ = unstructured.NestedStringMap(o.Object, "spec", "selector")
			delete(raw, "statefulset.kubernetes.io/pod-name")
		case "NetworkPolicy":
			raw, _, _ = unstructured.NestedStringMap(o.Object, "spec", "podSelector", "matchLabels")
		case "PodDisruptionBudget", "Deployment", "StatefulSet", "DaemonSet":
			raw, _, _ = unstructured.NestedStringMap(o.Object, "spec", "selector", "matchLabels")
		default:
			continue
		}
		var picked []string
		for _, w := range r {
			template := podTemplate(t, w)
			if template != nil && labels.SelectorFromSet(raw).Matches(labels.Set(template.Labels)) {
				picked = append(picked, w.GetKind()+" "+w.GetName())
			}
		}
		if len(picked) != 1 {
			t.Errorf("%s %s selects %v, want one part", o.GetKind(), o.GetName(), picked)
		}
	}
}

// Kubernetes adds variables such as ROLLCALL_PORT for a Service called rollcall. Rollcall would read
// them as settings.
func TestPodsDisableServiceLinks(t *testing.T) {
	t.Parallel()
	for _, o := range renderChart(t) {
		template := podTemplate(t, o)
		if template == nil {
			continue
		}
		if links := template.Spec.EnableServiceLinks; links == nil || *links {
			t.Errorf("%s %s has service links", o.GetKind(), o.GetName())
		}
	}
}

func TestInstallationsShareOnlyCRDs(t *testing.T) {
	t.Parallel()
	names := map[string]bool{}
	for _, o := range renderDefaults(t) {
		names[objectKey(o)] = true
	}
	for _, args := range [][]string{
		{"template", "rollcall", "--namespace", "elsewhere"},
		{"template", "other", "--namespace", "other"},
	} {
		args = slices.Insert(args, 2, requireHelm(t).ChartDir())
		out, err := requireHelm(t).Run(t.Context(), append(args, "--set", "crds.enabled=false,installation.default=false")...)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range parseManifests(t, out) {
			if names[objectKey(o)] {
				t.Errorf("%s is in both installations", objectKey(o))
			}
			names[objectKey(o)] = true
		}
	}
}

func objectKey(o *unstructured.Unstructured) string {
	return strings.Join([]string{o.GetKind(), o.GetNamespace(), o.GetName()}, " ")
}

// The certificates for connections to heartbeat servers give no access to etcd.
func TestOnlyEtcdClientsMountItsCertificate(t *testing.T) {
	t.Parallel()
	for _, o := range renderChart(t) {
		template := podTemplate(t, o)
		if template == nil {
			continue
		}
		isEtcdClient := slices.Contains([]string{"rollcall-controller", "rollcall-server", "rollcall-etcd-defragmentation"}, o.GetName())
		hasCertificate := slices.ContainsFunc(template.Spec.Volumes, func(v corev1.Volume) bool {
			return v.Secret != nil && v.Secret.SecretName == "rollcall-etcd-client"
		})
		if hasCertificate != isEtcdClient {
			t.Errorf("%s %s has etcd's client certificate: %v", o.GetKind(), o.GetName(), hasCertificate)
		}
		for _, v := range template.Spec.Volumes {
			if v.Secret != nil && strings.HasSuffix(v.Secret.SecretName, "ca-key") {
				t.Errorf("%s %s has the private key of a certificate authority", o.GetKind(), o.GetName())
			}
		}
	}
}

func TestCertificateJobCanAccessOnlyItsSecrets(t *testing.T) {
	t.Parallel()
	role := renderChart(t).mustFind(t, "Role", "rollcall-certificates")
	rules, _, _ := unstructured.NestedSlice(role.Object, "rules")
	for _, r := range rules {
		names, _, _ := unstructured.NestedStringSlice(r.(map[string]any), "resourceNames")
		verbs, _, _ := unstructured.NestedStringSlice(r.(map[string]any), "verbs")
		if len(names) == 0 && !slices.Equal(verbs, []string{"create"}) {
			t.Errorf("the Job for certificates may %v any Secret", verbs)
		}
	}
}

func TestAdvertisedAddressMatchesServerCertificate(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, values, advertise, certificate string }{
		{"inside the cluster", `{}`, "$(POD_NAME).rollcall-server.rollcall-system.svc.cluster.local:8883", "*.rollcall-server.rollcall-system.svc.cluster.local"},
		{"in a cluster with another domain", `clusterDomain: k8s.example`, "$(POD_NAME).rollcall-server.rollcall-system.svc.k8s.example:8883", "*.rollcall-server.rollcall-system.svc.k8s.example"},
		{"by node ports", `server: {perPod: {type: NodePort}}`, "[$(HOST_IP)]:3188$(POD_INDEX)", ""},
		{"by node ports with host names", `server: {perPod: {type: NodePort, host: "$(NODE_NAME).nodes.example.com"}}`, "$(NODE_NAME).nodes.example.com:3188$(POD_INDEX)", "*.nodes.example.com"},
		{"by load balancers", `server: {perPod: {type: LoadBalancer, host: "$(POD_NAME).mqtt.example.com"}}`, "$(POD_NAME).mqtt.example.com:8883", "*.mqtt.example.com"},
		{"by an address that the user sets", `server: {advertise: "mqtt-$(POD_INDEX).example.com:8883"}`, "mqtt-$(POD_INDEX).example.com:8883", "*.example.com"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := renderChart(t, "--values", writeValuesFile(t, c.values))
			if got := flagValue(t, r.containerArgs(t, "StatefulSet", "rollcall-server"), "advertise"); got != c.advertise {
				t.Errorf("a server advertises %s, want %s", got, c.advertise)
			}
			names := strings.Split(flagValue(t, r.containerArgs(t, "CronJob", "rollcall-certificates"), "server-names"), ",")
			if c.certificate != "" && !slices.Contains(names, c.certificate) {
				t.Errorf("the certificate is for %v, want %s", names, c.certificate)
			}
		})
	}
}

func TestEtcdCanBePersistentEphemeralOrExternal(t *testing.T) {
	t.Parallel()
	persistent := renderChart(t)
	endpoints := persistent.envValue(t, "StatefulSet", "rollcall-server", "ROLLCALL_ETCD")
	if strings.Count(endpoints, "https://rollcall-etcd-") != 3 {
		t.Errorf("servers use the etcd endpoints %s", endpoints)
	}
	if n, _, _ := unstructured.NestedNumberAsFloat64(persistent.mustFind(t, "StatefulSet", "rollcall-etcd").Object, "spec", "replicas"); n != 3 {
		t.Errorf("etcd has %v members, want 3", n)
	}

	ephemeral := renderChart(t, "--set", "etcd.ephemeral=true")
	set := ephemeral.mustFind(t, "StatefulSet", "rollcall-etcd").Object
	if n, _, _ := unstructured.NestedNumberAsFloat64(set, "spec", "replicas"); n != 1 {
		t.Errorf("the ephemeral etcd has %v members, want 1", n)
	}
	if _, ok, _ := unstructured.NestedSlice(set, "spec", "volumeClaimTemplates"); ok {
		t.Error("an ephemeral member has a volume")
	}

	external := renderChart(t, "--set", "etcd.endpoints={https://etcd.example.com:2379}", "--set", "etcd.tls.secretName=mine")
	for _, kind := range []string{"StatefulSet", "Service", "ServiceAccount", "PodDisruptionBudget", "NetworkPolicy"} {
		if external.hasObject(kind, "rollcall-etcd") {
			t.Errorf("with etcd.endpoints set, there is still a %s for the chart's etcd", kind)
		}
	}
	if got := external.envValue(t, "Deployment", "rollcall-controller", "ROLLCALL_ETCD"); got != "https://etcd.example.com:2379" {
		t.Errorf("controllers use the etcd endpoints %s, want the user's", got)
	}
	if slices.ContainsFunc(external.containerArgs(t, "CronJob", "rollcall-certificates"), func(a string) bool { return strings.HasPrefix(a, "--etcd-names") }) {
		t.Error("certificates are created for the user's etcd")
	}
}

func TestCRDsAreKeptOnUninstall(t *testing.T) {
	t.Parallel()
	const crd, policy = "presences.rollcall.dev", "helm.sh/resource-policy"
	kind := "CustomResourceDefinition"
	if got := renderChart(t).mustFind(t, kind, crd).GetAnnotations()[policy]; got != "keep" {
		t.Errorf("by default, the CRD has the resource policy %q", got)
	}
	if got := renderChart(t, "--set", "crds.keep=false").mustFind(t, kind, crd).GetAnnotations()[policy]; got != "" {
		t.Errorf("with crds.keep=false, the CRD has the resource policy %q, want none", got)
	}
	if renderChart(t, "--set", "crds.enabled=false").hasObject(kind, crd) {
		t.Error("the CRDs are rendered with crds.enabled=false")
	}
}

// Helm reads the numbers in a values file as floating-point numbers.
func TestExtraFlagsKeepNumberFormat(t *testing.T) {
	t.Parallel()
	values := filepath.Join(t.TempDir(), "values.yaml")
	if err := os.WriteFile(values, []byte(`server: {extraFlags: {a: 8000000, b: 0.25, c: true, d: 10s, e: 3}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	args := renderChart(t, "--values", values).containerArgs(t, "StatefulSet", "rollcall-server")
	for name, want := range map[string]string{"a": "8000000", "b": "0.25", "c": "true", "d": "10s", "e": "3"} {
		if got := flagValue(t, args, name); got != want {
			t.Errorf("--%s=%s, want %s", name, got, want)
		}
	}
}

func TestPodsRunOnLinux(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "server.nodeSelector.disk=fast")
	for _, o := range r {
		template := podTemplate(t, o)
		if template != nil && template.Spec.NodeSelector[corev1.LabelOSStable] != "linux" {
			t.Errorf("%s %s runs on nodes with %v", o.GetKind(), o.GetName(), template.Spec.NodeSelector)
		}
	}
	if s := podTemplate(t, r.mustFind(t, "StatefulSet", "rollcall-server")).Spec.NodeSelector; s["disk"] != "fast" {
		t.Errorf("the node selector lacks the user's label: %v", s)
	}
}

func TestGracePeriodDependsOnCapacityAndConnectRate(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]int64{
		"": 80, "server.capacity=1000000": 530, "server.connectRate=500": 230, "server.terminationGracePeriodSeconds=7": 7,
	} {
		r := renderChart(t, "--set", args)
		if got := podTemplate(t, r.mustFind(t, "StatefulSet", "rollcall-server")).Spec.TerminationGracePeriodSeconds; *got != want {
			t.Errorf("%s: %d s, want %d s", args, *got, want)
		}
	}
}

func TestAgentsRunOnEveryNode(t *testing.T) {
	t.Parallel()
	template := podTemplate(t, renderChart(t).mustFind(t, "DaemonSet", "rollcall-agent"))
	if !slices.Contains(template.Spec.Tolerations, corev1.Toleration{Operator: corev1.TolerationOpExists}) {
		t.Errorf("agents have the tolerations %v", template.Spec.Tolerations)
	}
	r := template.Spec.Containers[0].Resources
	if r.Requests.Cpu().IsZero() || !r.Limits.Cpu().IsZero() {
		t.Errorf("agents request %v of CPU with the limit %v", r.Requests.Cpu(), r.Limits.Cpu())
	}
}

func TestOperatorResourcesNeedInstalledOperators(t *testing.T) {
	t.Parallel()
	bare := renderChart(t)
	full := renderChart(t, "--api-versions", "monitoring.coreos.com/v1", "--api-versions", "cert-manager.io/v1")
	for _, c := range []struct{ kind, name string }{
		{"PodMonitor", "rollcall-server"}, {"PodMonitor", "rollcall-agent"}, {"PodMonitor", "rollcall-controller"},
		{"ServiceMonitor", "rollcall-etcd"}, {"PrometheusRule", "rollcall-alerts"},
		{"Certificate", "rollcall-server-tls"}, {"Certificate", "rollcall-etcd-client"}, {"Issuer", "rollcall-ca"},
	} {
		if bare.hasObject(c.kind, c.name) {
			t.Errorf("%s %s is rendered without its operator", c.kind, c.name)
		}
		if !full.hasObject(c.kind, c.name) {
			t.Errorf("%s %s isn't rendered with its operator", c.kind, c.name)
		}
	}
	args := full.containerArgs(t, "CronJob", "rollcall-certificates")
	if !slices.Contains(args, "--gossip-only") {
		t.Errorf("with cert-manager, the Job still creates certificates: %v", args)
	}
	off := renderChart(t, "--api-versions", "monitoring.coreos.com/v1", "--set", "monitoring.podMonitors=false")
	if off.hasObject("PodMonitor", "rollcall-server") {
		t.Error("PodMonitors are rendered with monitoring.podMonitors=false")
	}
}

// cert-manager doesn't delete the Secrets of its Certificates. The Job makes each Certificate the
// owner of its Secret, so that Kubernetes deletes both.
func TestCertificateJobCanUpdateCertManagerSecrets(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--api-versions", "cert-manager.io/v1")
	issued := strings.Split(flagValue(t, r.containerArgs(t, "CronJob", "rollcall-certificates"), "issued"), ",")
	rules, _, _ := unstructured.NestedSlice(r.mustFind(t, "Role", "rollcall-certificates").Object, "rules")
	var changeable, readable []string
	for _, rule := range rules {
		resources, _, _ := unstructured.NestedStringSlice(rule.(map[string]any), "resources")
		names, _, _ := unstructured.NestedStringSlice(rule.(map[string]any), "resourceNames")
		if verbs, _, _ := unstructured.NestedStringSlice(rule.(map[string]any), "verbs"); slices.Contains(resources, "certificates") {
			readable = append(readable, names...)
		} else if slices.Contains(verbs, "update") {
			changeable = append(changeable, names...)
		}
	}
	for _, o := range r {
		if o.GetKind() != "Certificate" {
			continue
		}
		secret, _, _ := unstructured.NestedString(o.Object, "spec", "secretName")
		if !slices.Contains(issued, secret) || !slices.Contains(changeable, secret) || !slices.Contains(readable, o.GetName()) {
			t.Errorf("Certificate %s doesn't become the owner of Secret %s", o.GetName(), secret)
		}
	}
}

// config/default is the rendered chart, for users of kustomize.
func TestConfigDefaultMatchesChart(t *testing.T) {
	t.Parallel()
	raw, err := os.ReadFile("../../config/default/rollcall.yaml")
	if err != nil {
		t.Fatal(err)
	}
	inConfigDefault := map[string]bool{}
	for _, o := range parseManifests(t, string(raw)) {
		inConfigDefault[objectKey(o)] = true
	}
	for _, o := range renderDefaults(t) {
		if !inConfigDefault[objectKey(o)] {
			t.Errorf("%s is not in config/default", objectKey(o))
		}
	}
}
