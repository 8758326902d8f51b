package e2e

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const denyAllManifest = `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-all, namespace: ` + stuckPolicyNamespace + `}
spec: {podSelector: {}, policyTypes: [Ingress]}
`

// blockingRules drop all packets from the given addresses. They imitate denyAllManifest, which the lab doesn't enforce.
const blockingRules = `add table ip deny; add chain ip deny inbound { type filter hook input priority filter; }; add rule ip deny inbound ip saddr { %s } drop`

func policyCase() stuckCase {
	return stuckCase{"policy", "a NetworkPolicy blocks the agents (imitated with nftables)", "Node", func(r *stuckRun) {
		r.namespace = stuckPolicyNamespace
		r.must(r.applyManifest(r.ctx, denyAllManifest))
		rules := fmt.Sprintf(blockingRules, strings.Join(r.rollcallAddresses(), ", "))
		program := fmt.Sprintf("%s %s && %s", r.programs.executablePath("nft"), shellQuote(rules), r.programs.nodeWorkersCommand(1))
		r.protect(r.deploy("", workload{Program: program, NetAdmin: true}), presenceWith(httpProbeSettings, automaticFailoverSettings))
		r.waitForGroup()
		r.awaitStatus("the REASON ProbeBlocked, and a message that names NetworkPolicy", 2*stuckStatusTimeout, func(s *v1alpha1.PresenceStatus) bool {
			return s.Reason == v1alpha1.ReasonProbeBlocked && slices.ContainsFunc(s.Conditions, func(c metav1.Condition) bool { return strings.Contains(c.Message, "NetworkPolic") })
		})
		r.say("`%s`", v1alpha1.ReasonProbeBlocked)
		r.expectPolicyForAgents()
		mustSleep(r.t, hangRecoveryLimit) // A wrong Failover needs time to appear.
		failovers, err := r.listFailovers(r.ctx)
		r.must(err)
		if len(failovers) > 0 {
			r.t.Errorf("there are %d Failovers, although the pods work", len(failovers))
		}
		r.must(r.protected.checkPodsInService(r.ctx))
	}}
}

// rollcallAddresses returns the addresses of Rollcall's pods.
func (r *stuckRun) rollcallAddresses() (all []string) {
	r.t.Helper()
	pods, err := r.kube.CoreV1().Pods(rollcallNamespace).List(r.ctx, metav1.ListOptions{FieldSelector: "status.phase=Running"})
	r.must(err)
	for i := range pods.Items {
		all = append(all, pods.Items[i].Status.PodIP)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// expectPolicyForAgents checks that the plugin prints a valid NetworkPolicy, which lets the agents reach the servers.
func (r *stuckRun) expectPolicyForAgents() {
	r.t.Helper()
	var notes bytes.Buffer
	plugin := exec.CommandContext(r.ctx, filepath.Join(r.repoRoot, "bin", "kubectl-presence"), "network-policy", r.name, "-n", r.namespace)
	plugin.Stderr = &notes
	out, err := plugin.Output()
	r.t.Logf("kubectl presence network-policy %s -n %s\n%s%s", r.name, r.namespace, &notes, out)
	r.must(err)
	_, err = r.runCommand(r.ctx, string(out), r.kubectl, "apply", "--dry-run=server", "-f", "-")
	r.must(err)
	var policy networkingv1.NetworkPolicy
	r.must(yaml.UnmarshalStrict(out, &policy))
	if server := r.awaitPods(r.protected)[0]; policy.Namespace != r.namespace || !r.selects(&policy.Spec.PodSelector, server.Labels) {
		r.t.Errorf("the NetworkPolicy doesn't apply to %s/%s", r.namespace, server.Name)
	}
	namespace, err := r.kube.CoreV1().Namespaces().Get(r.ctx, rollcallNamespace, metav1.GetOptions{})
	r.must(err)
	agents, err := r.componentPods(r.ctx, "agent")
	r.must(err)
	var peers []networkingv1.NetworkPolicyPeer
	for _, rule := range policy.Spec.Ingress {
		peers = append(peers, rule.From...)
	}
	if i := slices.IndexFunc(agents, func(agent corev1.Pod) bool {
		return !slices.ContainsFunc(peers, func(peer networkingv1.NetworkPolicyPeer) bool {
			return r.selects(peer.NamespaceSelector, namespace.Labels) && (peer.PodSelector == nil || r.selects(peer.PodSelector, agent.Labels))
		})
	}); i >= 0 {
		r.t.Errorf("the NetworkPolicy doesn't select the agent %s, which has the labels %v", agents[i].Name, agents[i].Labels)
	}
}

// selects reports whether a selector matches the labels. nil matches nothing.
func (r *stuckRun) selects(selector *metav1.LabelSelector, set labels.Set) bool {
	r.t.Helper()
	parsed, err := metav1.LabelSelectorAsSelector(selector)
	r.must(err)
	return parsed.Matches(set)
}
