package chart

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/restmapper"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

// testCluster holds clients for a real API server.
type testCluster struct {
	dynamicClient dynamic.Interface
	clientset     kubernetes.Interface
	mapper        meta.RESTMapper
}

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	config := controlplane.ForTest(t).AdminConfig()
	dynamicClient, err := dynamic.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	clientset, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	d, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	return &testCluster{dynamicClient, clientset, restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(d))}
}

// helmRunner returns a function that runs Helm in the given namespace. It skips the CRDs and the default
// installation, which a cluster has only once, because other tests share the cluster.
func (c *testCluster) helmRunner(t *testing.T, namespace string) func(args ...string) (out string) {
	return func(args ...string) string {
		t.Helper()
		args = append(args, "--namespace", namespace, "--kubeconfig", controlplane.ForTest(t).AdminKubeconfig())
		if args[0] != "uninstall" {
			args = append(args, "--set", "crds.enabled=false,installation.default=false")
		}
		out, err := requireHelm(t).Run(t.Context(), args...)
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return out
	}
}

// createRestrictedNamespace creates a namespace that accepts only pods of the security level "restricted".
func (c *testCluster) createRestrictedNamespace(t *testing.T, name string) {
	t.Helper()
	n := &corev1.Namespace{Name: name, Labels: map[string]string{"pod-security.kubernetes.io/enforce": "restricted"}}
	if _, err := c.clientset.CoreV1().Namespaces().Create(t.Context(), n, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}
}

// apply sends an object as `kubectl apply --server-side --validate=strict` does. It skips the test if the API server is
// too old for the object.
func (c *testCluster) apply(t *testing.T, o *unstructured.Unstructured, dryRun ...string) error {
	t.Helper()
	if strings.HasPrefix(o.GetKind(), "MutatingAdmissionPolicy") {
		controlplane.ForTest(t).RequireKubernetes(t, "1.36")
	}
	gvk := o.GroupVersionKind()
	mapping, err := c.mapper.RESTMapping(gvk.GroupKind(), gvk.Version)
	if err != nil {
		return err
	}
	raw, err := json.Marshal(o)
	if err != nil {
		return err
	}
	force := true
	options := metav1.PatchOptions{FieldManager: "test", FieldValidation: metav1.FieldValidationStrict, Force: &force, DryRun: dryRun}
	var resource dynamic.ResourceInterface = c.dynamicClient.Resource(mapping.Resource)
	if mapping.Scope.Name() == meta.RESTScopeNameNamespace {
		resource = c.dynamicClient.Resource(mapping.Resource).Namespace(o.GetNamespace())
	}
	_, err = resource.Patch(t.Context(), o.GetName(), types.ApplyPatchType, raw, options)
	return err
}

// valueSets are Helm values that together render every line of the templates.
var valueSets = map[string]string{
	"the base values":       `{}`,
	"a new installation":    `{profile: auto, agent: {sever: {enabled: auto, handover: auto}}, controller: {watchServices: auto, preStopSeconds: auto}}`,
	"to try it out":         `{etcd: {ephemeral: true}, server: {replicas: 1}, controller: {replicas: 1}}`,
	"small with one pod":    `{profile: small, small: {replicas: 1}, controller: {readinessGates: true}, endpointSlices: {admission: Policy}, admissionPolicy: {readinessGates: true}}`,
	"small with three pods": `{profile: small, small: {replicas: 3}, server: {http: {enabled: true}, udp: {enabled: true}}}`,
	"with derived settings": `controller: {watchServices: true, derivedSettings: {followEndpoints: {}}, nodeFailover: Automatic}`,
	"an etcd elsewhere":     `{etcd: {endpoints: ["https://a.example.com:2379", "https://b.example.com:2379"], tls: {secretName: mine}}}`,
	"outside by load balancers": `
image: {digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef", pullSecrets: [{name: registry}]}
server:
  service: {type: LoadBalancer, loadBalancerClass: example.com/lb, loadBalancerSourceRanges: [10.0.0.0/8], annotations: {a: b}}
  perPod: {type: LoadBalancer, host: "$(POD_NAME).mqtt.example.com", annotations: {external-dns.alpha.kubernetes.io/hostname: "{{ .pod }}.mqtt.example.com"}}
  extraFlags: {faults: true, log-level: debug}
`,
	"outside by node ports": `{server: {service: {type: NodePort, nodePort: 31883}, perPod: {type: NodePort, nodePortBase: 31890}}}`,
	"every listener": `
server:
  webSocket: {enabled: true}
  http: {enabled: true}
  udp: {enabled: true}
  allowedOrigins: [https://app.example.com]
  tls: {secretName: mine, rsa: true}
  service: {type: LoadBalancer, ipFamilyPolicy: PreferDualStack, ipFamilies: [IPv4]}
  balanced: {enabled: true, trusted: [10.0.0.0/24, "2001:db8::/64"]}
  perPod: {type: NodePort}
`,
	"every listener without TLS by load balancers": `
server:
  webSocket: {enabled: true}
  http: {enabled: true}
  tls: {enabled: false}
  balanced: {enabled: true, trusted: [10.0.0.0/24], preservesClientAddress: true}
  perPod: {type: LoadBalancer, host: "$(POD_NAME).mqtt.example.com"}
`,
	"all that can be set": `
fullnameOverride: watch
clusterDomain: k8s.example
controller: &part
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{key: dedicated, operator: Exists}]
  affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: In, values: [linux]}]}]}}}
  podAnnotations: {a: b}
  priorityClassName: system-cluster-critical
server: *part
etcd: {<<: *part, members: 5, quota: 2Gi, storage: {size: 5Gi, className: fast}}
agent: {nodeSelector: {kubernetes.io/os: linux}, podAnnotations: {a: b}, maxUnavailable: 10%}
access:
  anonymous: true
  clientCertificates: {secretName: devices}
  jwt: {issuer: "https://id.example.com", audience: rollcall, keys: "https://id.example.com/keys", groupsClaim: groups}
certificates: {serverNames: [mqtt.example.com, 192.0.2.1]}
networkPolicies: {clients: [{namespaceSelector: {}}], http: [{ipBlock: {cidr: 10.0.0.0/8}}]}
monitoring: {dashboard: {enabled: true}}
crds: {keep: false}
`,
	"as little as can be": `
rbac: {aggregate: false}
admissionPolicy: {enabled: false}
server: {tls: {enabled: false}}
priorityClass: {create: false}
podDisruptionBudgets: {enabled: false}
networkPolicies: {enabled: false}
crds: {enabled: false}
etcd: {defragmentation: {enabled: false}}
`,
}

func TestAPIServerAcceptsRenderedChart(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	c.installCRDs(t, prometheusCRDs)
	c.installCRDs(t, certManagerCRDs)
	// Most objects are the same with all values. The API server checks each variant once.
	accepted := map[string]bool{}
	for name, values := range valueSets {
		for _, provider := range []string{"job", "certManager"} {
			t.Run(name+" with certificates by "+provider, func(t *testing.T) {
				if provider != "job" && name != "a new installation" {
					testsize.RequireFull(t)
				}
				for _, o := range renderChart(t, "--values", writeValuesFile(t, values), "--set", "certificates.provider="+provider,
					"--api-versions", "monitoring.coreos.com/v1", "--api-versions", "cert-manager.io/v1") {
					content, err := o.MarshalJSON()
					if err == nil && !accepted[string(content)] {
						err = c.apply(t, o, metav1.DryRunAll)
					}
					if err != nil {
						t.Errorf("%s: %v", objectKey(o), err)
					}
					accepted[string(content)] = err == nil
				}
			})
		}
	}
}

// The API server accepts the pods of each workload in a namespace with the security level
// "restricted".
func TestPodsMeetRestrictedSecurityStandard(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	for _, o := range append(renderChart(t), renderChart(t, "--set", "profile=small,agent.sever.enabled=false")...) {
		template := podTemplate(t, o)
		if template == nil {
			continue
		}
		pod := &corev1.Pod{Name: "pod", Labels: template.Labels, Spec: template.Spec}
		pod.Spec.PriorityClassName = "" // this test doesn't create the PriorityClass
		if pod.Spec.RestartPolicy == "" {
			pod.Spec.RestartPolicy = corev1.RestartPolicyAlways
		}
		// The StatefulSet controller adds the volume of a claim template, and there is none here.
		if o.GetKind() == "StatefulSet" && o.GetName() == "rollcall-etcd" {
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "data", EmptyDir: &corev1.EmptyDirVolumeSource{}})
		}
		if _, err := c.clientset.CoreV1().Pods(releaseNamespace).Create(t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}); err != nil {
			t.Errorf("%s %s: %v", o.GetKind(), o.GetName(), err)
		}
	}
}

func TestNodePresencesNeedInstallationNamespace(t *testing.T) {
	c := newTestCluster(t)
	c.createRestrictedNamespace(t, releaseNamespace)
	c.createRestrictedNamespace(t, "tenant")
	r := renderChart(t)
	for _, o := range []*unstructured.Unstructured{
		r.mustFind(t, "Role", "rollcall-installation"), r.mustFind(t, "RoleBinding", "rollcall-installation"),
		r.mustFind(t, "ValidatingAdmissionPolicy", "rollcall-nodes."+releaseNamespace), r.mustFind(t, "ValidatingAdmissionPolicyBinding", "rollcall-nodes."+releaseNamespace),
	} {
		if err := c.apply(t, o); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.deleteObject(t, o) })
	}
	create := func(namespace string, spec map[string]any) error {
		_, err := c.dynamicClient.Resource(presenceResource).Namespace(namespace).Create(t.Context(), &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "rollcall.dev/v1alpha1", "kind": "Presence", "metadata": map[string]any{"name": "try"}, "spec": spec,
		}}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err
	}
	nodes := map[string]any{"nodes": map[string]any{}}
	clients := map[string]any{"clients": map[string]any{}}

	const want = "spec.nodes is for the namespace of a Rollcall installation only, and tenant has none"
	harness.Eventually(t, "the API server applies the policy", func() bool { return apierrors.IsForbidden(create("tenant", nodes)) })
	if err := create("tenant", nodes); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("a tenant's Presence of nodes: got %v, want %q", err, want)
	}
	if err := create("tenant", clients); err != nil {
		t.Errorf("a tenant's Presence of clients: %v", err)
	}
	harness.Eventually(t, "the API server knows the permission of the installation", func() bool { return create(releaseNamespace, nodes) == nil })
}

var presenceResource = schema.GroupVersionResource{Group: "rollcall.dev", Version: "v1alpha1", Resource: "presences"}

// deleteObject deletes an object that apply has created, because all tests share the API server.
func (c *testCluster) deleteObject(t *testing.T, o *unstructured.Unstructured) {
	t.Helper()
	gvk := o.GroupVersionKind()
	mapping, err := c.mapper.RESTMapping(gvk.GroupKind(), gvk.Version)
	if err != nil {
		t.Error(err)
		return
	}
	err = c.dynamicClient.Resource(mapping.Resource).Namespace(o.GetNamespace()).Delete(context.WithoutCancel(t.Context()), o.GetName(), metav1.DeleteOptions{})
	if err != nil {
		t.Error(err)
	}
}
