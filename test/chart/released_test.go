package chart

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/test/testsize"
)

// operatorAPIArgs tell Helm that the cluster has the Prometheus operator and cert-manager. Some values need
// these operators.
var operatorAPIArgs = []string{"--api-versions", "monitoring.coreos.com/v1", "--api-versions", "cert-manager.io/v1"}

// nonDefaultValues are Helm values that set each value of the released charts at least once to something
// other than its default. Never remove a value, because users have it in their values files.
var nonDefaultValues = map[string]string{
	"inside the cluster": `
nameOverride: rc
clusterDomain: k8s.example
image: {repository: registry.example/rollcall, tag: dev, pullPolicy: Always, pullSecrets: [{name: login}]}
logLevel: debug
logFormat: text
installation: {default: false}
crds: {keep: false}
controller:
  replicas: 3
  taintNodes: true
  evictServers: true
  readinessGates: true
  resources: {requests: {cpu: 51m, memory: 97Mi}, limits: {memory: 513Mi}}
  extraFlags: {controller-flag: a}
  nodeSelector: {pool: controllers}
  tolerations: [{key: for-controllers, operator: Exists}]
  affinity: {podAntiAffinity: {x: of-controllers}}
  podAnnotations: {of: controllers}
  priorityClassName: controllers-first
server:
  replicas: 5
  capacity: 5000
  udp: {enabled: true, advertise: "$(POD_NAME).udp.example.com:8884"}
  http: {enabled: true, advertise: "$(POD_NAME).http.example.com:8443"}
  balanced: {enabled: true, trusted: [10.0.1.0/24], annotations: {of: balanced}, loadBalancerClass: example.com/balanced, loadBalancerSourceRanges: [10.1.0.0/16]}
  limits: {connections: 6001, connectionsPerAddress: 6002, sessionsPerPresence: 6003}
  connectRate: 100
  perPod: {type: NodePort, nodePortBase: 31990, host: "$(NODE_NAME).example.com", annotations: {of: pods}}
  terminationGracePeriodSeconds: 123
  service: {type: NodePort, nodePort: 31883, annotations: {of: service}}
  resources: {requests: {cpu: 251m, memory: 257Mi}, limits: {memory: 2Gi}}
  extraFlags: {server-flag: a}
  nodeSelector: {pool: servers}
  tolerations: [{key: for-servers, operator: Exists}]
  affinity: {podAntiAffinity: {x: of-servers}}
  podAnnotations: {of: servers}
  priorityClassName: servers-first
agent:
  gossip: {hostNetwork: true, port: 7000, httpPort: 17000}
  resources: {requests: {cpu: 101m, memory: 33Mi}, limits: {memory: 129Mi}}
  extraFlags: {agent-flag: a}
  nodeSelector: {pool: agents}
  tolerations: [{key: for-agents, operator: Exists}]
  maxUnavailable: 10%
  podAnnotations: {of: agents}
  priorityClassName: agents-first
  sever:
    enabled: true
    networkNamespaces: /var/run/netns
    cgroups: /cgroups
    countRequests: false
    proxyDelay: 17s
    resources: {requests: {cpu: 11m, memory: 34Mi}, limits: {memory: 130Mi}}
    extraFlags: {sever-flag: a}
    podAnnotations: {of: severers}
access:
  audience: watch
  anonymous: true
  clientCertificates: {secretName: devices}
  jwt: {issuer: "https://a.example.com", audience: cars, keys: "https://a.example.com/keys", claim: email, groupsClaim: groups}
etcd:
  members: 5
  initialClusterState: existing
  image: {repository: registry.example/etcd, tag: v3.6.0, pullPolicy: Always}
  storage: {size: 20Gi, className: fast}
  quota: 2Gi
  compaction: 5m
  defragmentation: {schedule: 1 2 3 4 5}
  resources: {requests: {cpu: 102m, memory: 258Mi}, limits: {memory: 5Gi}}
  nodeSelector: {pool: etcd}
  tolerations: [{key: for-etcd, operator: Exists}]
  affinity: {podAntiAffinity: {x: of-etcd}}
  podAnnotations: {of: etcd}
  priorityClassName: etcd-first
certificates: {provider: job, serverNames: [mqtt.example.com], schedule: 5 4 3 2 1}
priorityClass: {value: 1000}
networkPolicies: {clients: [{ipBlock: {cidr: 10.2.0.0/16}}], http: [{ipBlock: {cidr: 10.3.0.0/16}}]}
monitoring:
  runbooks: https://example.com/runbooks
  labels: {of: monitoring}
  interval: 59s
  dashboard: {enabled: true, labels: {grafana_dashboard: other}}
tests: {timeout: 30}
`,
	"as little as possible": `
fullnameOverride: watch
image: {digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
crds: {enabled: false}
server:
  tls: {enabled: false}
  advertise: "$(POD_NAME).mqtt.example.com:1883"
  service: {type: LoadBalancer, loadBalancerClass: example.com/service, loadBalancerSourceRanges: [10.4.0.0/16]}
agent: {sever: {enabled: true, askKernel: false}}
etcd: {ephemeral: true, image: {digest: "sha256:1123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}, defragmentation: {enabled: false}}
rbac: {aggregate: false}
admissionPolicy: {enabled: false}
priorityClass: {create: false}
podDisruptionBudgets: {enabled: false}
networkPolicies: {enabled: false}
monitoring: {podMonitors: false, serviceMonitor: false, rules: false}
`,
	"small, for browsers": `
profile: small
small:
  replicas: 3
  resources:
    server: {requests: {cpu: 103m, memory: 65Mi}, limits: {memory: 514Mi}}
    controller: {requests: {cpu: 52m, memory: 66Mi}, limits: {memory: 515Mi}}
    etcd: {requests: {cpu: 53m, memory: 67Mi}, limits: {memory: 3Gi}}
openshift: true
image: {registry: mirror.example/all}
controller: {nodeCondition: true, recording: {time: 7m, memory: 7Mi}}
server:
  tls: {secretName: for-browsers, rsa: true}
  webSocket: {enabled: true, advertise: "$(POD_NAME).ws.example.com:443"}
  allowedOrigins: [https://app.example.com]
  balanced: {enabled: true, trusted: [10.0.1.0/24], preservesClientAddress: true}
  service: {type: LoadBalancer, ipFamilyPolicy: PreferDualStack, ipFamilies: [IPv6], externalTrafficPolicy: Local}
agent: {affinity: {nodeAffinity: {x: of-agents}}}
access: {idSuffixes: false}
admissionPolicy: {readinessGates: true}
`,
	"with a webhook, and all Services": `
endpointSlices: {admission: Webhook, webhookPort: 8444}
observeOnly: true
controller: {watchServices: true}
agent: {sever: {enabled: true, handover: true, nodeNamespaces: /proc/2/ns, processes: /host/proc, seLinuxType: super_t}}
priorityClass: {preemptionPolicy: PreemptLowerPriority}
`,
	"with settings for labelled Services": `
controller: {watchServices: true, derivedSettings: {failover: {maxLoad: 80}}, preStopSeconds: 7, nodeFailover: Advise, readers: [monitoring]}
`,
	"with an etcd elsewhere": `
etcd: {endpoints: ["https://a.example.com:2379"], tls: {secretName: mine}}
`,
}

// releasedDefaults returns the default values of the released charts, by file.
func releasedDefaults(t *testing.T) map[string]map[string]any {
	t.Helper()
	files, err := filepath.Glob("../../charts/released/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no released values: %v", err)
	}
	all := map[string]map[string]any{}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		var values map[string]any
		if err := yaml.Unmarshal(text, &values); err != nil {
			t.Fatal(err)
		}
		all[name] = values
	}
	return all
}

// reuseValuesRenderer returns a function that renders today's chart with the default values of a released one,
// as `helm upgrade --reuse-values` does.
func reuseValuesRenderer(t *testing.T, valuesPath string) func(args ...string) (string, error) {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(requireHelm(t).ChartDir())); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(valuesPath)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "values.yaml"), text, 0o600); err != nil {
		t.Fatal(err)
	}
	return func(args ...string) (string, error) {
		baseArgs := append([]string{"template", "rollcall", dir, "--namespace", releaseNamespace}, operatorAPIArgs...)
		return requireHelm(t).Run(t.Context(), append(baseArgs, args...)...)
	}
}

// If this fails with a nil pointer, run `make chart`: it writes files/defaults.yaml.
func TestReuseValuesAddsNewDefaults(t *testing.T) {
	testsize.RequireFull(t)
	t.Parallel()
	for name := range releasedDefaults(t) {
		got, err := reuseValuesRenderer(t, name)()
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		// The released derivedSettings are empty, and an empty map doesn't replace today's.
		want, err := requireHelm(t).Template(t.Context(), append(operatorAPIArgs, "--values", name, "--set", "controller.derivedSettings=null")...)
		if err != nil {
			t.Fatal(err)
		}
		if got != want {
			t.Errorf("%s: --reuse-values renders something else than the same values on top of today's defaults", name)
		}
	}
}

func TestEveryReleasedValueStillWorks(t *testing.T) {
	testsize.RequireFull(t)
	t.Parallel()
	changed := map[string]any{} // values, by path, that differ from a default
	for name, text := range nonDefaultValues {
		var values map[string]any
		if err := yaml.UnmarshalStrict([]byte(text), &values); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		maps.Copy(changed, flattenValues("", values))
		for chart := range releasedDefaults(t) {
			out, err := reuseValuesRenderer(t, chart)("--values", writeValuesFile(t, text))
			if err != nil {
				t.Errorf("%s, %s: %v", chart, name, err)
				continue
			}
			for path, value := range flattenValues("", values) {
				// The name of the profile appears in no rendered object.
				if s, ok := value.(string); ok && path != "profile" && !strings.Contains(out, s) {
					t.Errorf("%s, %s: %s=%s changes nothing", chart, name, path, s)
				}
			}
		}
	}
	for chart, values := range releasedDefaults(t) {
		for path, value := range flattenValues("", values) {
			isCovered := slices.ContainsFunc(slices.Collect(maps.Keys(changed)), func(p string) bool {
				return (p == path || strings.HasPrefix(p, path+".")) && fmt.Sprint(changed[p]) != fmt.Sprint(value)
			})
			if !isCovered {
				t.Errorf("%s has the new value %s: add it to nonDefaultValues, with another value than its default", chart, path)
			}
		}
	}
}

// flattenValues returns the leaves of nested Helm values, by their dotted path.
func flattenValues(prefix string, values map[string]any) map[string]any {
	all := map[string]any{}
	for key, value := range values {
		if section, ok := value.(map[string]any); ok && len(section) > 0 {
			maps.Copy(all, flattenValues(prefix+key+".", section))
			continue
		}
		all[prefix+key] = value
	}
	return all
}
