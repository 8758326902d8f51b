package cluster

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// maxPodProblemBytes is the maximum length of a pod's waiting or scheduling error when a status message
// quotes it.
const maxPodProblemBytes = 300

// notRunningReason returns why a pod doesn't run, according to the kubelet or the scheduler. It returns "" if
// the pod runs, or if neither has given a reason.
func notRunningReason(p *corev1.Pod) string {
	for _, c := range p.Status.ContainerStatuses {
		if w := c.State.Waiting; w != nil && w.Reason != "" && w.Reason != "ContainerCreating" && w.Reason != "PodInitializing" {
			return strings.TrimSuffix(w.Reason+": "+w.Message, ": ")
		}
	}
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return strings.TrimSuffix(c.Reason+": "+c.Message, ": ")
		}
	}
	return ""
}

// nodeOf returns the node of a pod. If the pod isn't scheduled yet, it returns the node that its
// DaemonSet has chosen.
func nodeOf(p *corev1.Pod) string {
	if p.Spec.NodeName != "" || p.Spec.Affinity == nil || p.Spec.Affinity.NodeAffinity == nil ||
		p.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return p.Spec.NodeName
	}
	for _, term := range p.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		for _, f := range term.MatchFields {
			if f.Key == metav1.ObjectNameField && len(f.Values) == 1 {
				return f.Values[0]
			}
		}
	}
	return ""
}

// NodesWithSeverer returns the nodes for which the installation in a namespace has a severer pod, running or not.
func (o *ObjectCache) NodesWithSeverer(installation string) map[string]bool {
	nodes := map[string]bool{}
	for _, p := range o.pods[installation] {
		if pods.IsSeverer(p) {
			nodes[nodeOf(p)] = true
		}
	}
	return nodes
}

// agentProblems returns a message for each node without a working agent: what is wrong, and how to find out
// more.
func agentProblems(nodes map[string]Node, namespace string, all map[string]*corev1.Pod) map[string]string {
	problems, hasAgentPod := map[string]string{}, map[string]bool{}
	for _, p := range all {
		if !pods.IsAgent(p) {
			continue
		}
		node := nodeOf(p)
		hasAgentPod[node] = true
		if why := notRunningReason(p); why != "" {
			if len(why) > maxPodProblemBytes {
				why = strings.ToValidUTF8(why[:maxPodProblemBytes], "") + "…"
			}
			problems[node] = fmt.Sprintf("Its agent, pod %s/%s, doesn't run: %s. Run: kubectl describe pod %s -n %s", namespace, p.Name, strings.TrimSuffix(why, "."), p.Name, namespace)
		}
	}
	for name, n := range nodes {
		if hasAgentPod[name] {
			continue
		}
		taints := ""
		if len(n.blockingTaints) > 0 {
			taints = fmt.Sprintf(" Does the agents' DaemonSet tolerate its taints (%s)?", strings.Join(n.blockingTaints, ", "))
		}
		problems[name] = fmt.Sprintf("It has no agent pod.%s Run: kubectl describe daemonset -n %s -l %s=%s", taints, namespace, pods.ComponentLabel, pods.AgentComponent)
	}
	return problems
}
