package agent

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// clusterSnapshot is the state of the Kubernetes API at one moment, sorted by name. It is immutable.
type clusterSnapshot struct {
	nodes   []Node
	agents  []Peer
	targets []Target
}

func (s *clusterSnapshot) equal(o *clusterSnapshot) bool {
	return slices.Equal(s.nodes, o.nodes) && slices.Equal(s.agents, o.agents) && slices.Equal(s.targets, o.targets)
}

// presenceWithPods is a Presence together with the pods that it selects.
type presenceWithPods struct {
	presence *v1alpha1.Presence
	pods     []corev1.Pod
}

// nodesOf converts nodes, and sorts them by name.
func nodesOf(nodes []corev1.Node) (all []Node) {
	for i := range nodes {
		all = append(all, Node{Name: nodes[i].Name, Zone: nodes[i].Labels[corev1.LabelTopologyZone], Address: nodeAddress(&nodes[i])})
	}
	slices.SortFunc(all, func(a, b Node) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// peersOf returns the agents that can be reached, sorted by node.
func peersOf(agents []corev1.Pod) (all []Peer) {
	for i := range agents {
		p := &agents[i]
		if address, ok := pods.AddressOf(p, intstr.FromString(GossipPort)); ok && p.Spec.NodeName != "" {
			all = append(all, Peer{Node: p.Spec.NodeName, GossipAddress: address, Ending: p.DeletionTimestamp != nil})
		}
	}
	slices.SortFunc(all, func(a, b Peer) int {
		return cmp.Or(strings.Compare(a.Node, b.Node), strings.Compare(a.GossipAddress, b.GossipAddress))
	})
	return all
}

// targetsOf returns the pods of Presences. groups must be sorted by the precedence of their Presences. If two
// Presences select the same pod, the second one is ignored.
func targetsOf(groups []presenceWithPods) (all []Target) {
	claimedPods := map[string]bool{}
	for _, group := range groups {
		active := slices.DeleteFunc(slices.Clone(group.pods), func(p corev1.Pod) bool { return pods.IsFinished(&p) })
		if slices.ContainsFunc(active, func(p corev1.Pod) bool { return claimedPods[pods.NamespacedName(&p)] }) {
			continue
		}
		for i := range active {
			claimedPods[pods.NamespacedName(&active[i])] = true
			pod, isReachable := pods.ProbeTargetOf(&active[i], group.presence.Name)
			if t, ok := targetForPod(group.presence, &pod); ok && isReachable {
				all = append(all, t)
			}
		}
	}
	return all
}

// sortTargets sorts targets by name, and returns them.
func sortTargets(all []Target) []Target {
	slices.SortFunc(all, func(a, b Target) int { return strings.Compare(a.Pod, b.Pod) })
	return all
}

// targetForPod returns the Target for a pod. It returns false if the pod lacks the port that clients use, or
// gets no probes.
func targetForPod(p *v1alpha1.Presence, pod *pods.ProbeTarget) (Target, bool) {
	address, ok := pod.Address(p.Spec.Servers.Port)
	if !ok || p.Spec.Servers.Probe.Kernel != nil {
		return Target{}, false
	}
	probeAddress, hasProbePort := pod.Address(p.Spec.Servers.ProbePort())
	if hasProbePort {
		address = probeAddress
	}
	o := p.Spec.Servers.Overload
	return Target{
		Pod: pod.NamespacedName(), PodUID: string(pod.UID), Address: address, ProbeSpec: encodeProbeSpec(p.Spec.Servers.Probe),
		MetricsAddress: metricsAddress(p.Spec.Servers, pod), LacksProbePort: !hasProbePort,
		Limits: probe.Limits{
			MaxAnswerTime:  cmp.Or(o.AnswerTime.Duration, verdict.DefaultMaxAnswerTime),
			OverloadWindow: cmp.Or(o.Window.Duration, kube.DefaultWindow),
		},
		ObserverCount: cmp.Or(int(o.Observers), verdict.DefaultObserverCount),
		RareInterval:  rareProbeInterval(p), Suspicion: suspicionOf(p, pod.Name),
		Node: pod.Node, Presence: p.Namespace + "/" + p.Name,
		assignedTurn: metricsScrapeTurn{pod.ObserverIndex, pod.ObserverCount},
	}, true
}

// nodeAddress returns the IP address of a node, preferably the internal one.
func nodeAddress(n *corev1.Node) string {
	for _, kind := range []corev1.NodeAddressType{corev1.NodeInternalIP, corev1.NodeExternalIP} {
		for _, a := range n.Status.Addresses {
			if a.Type == kind {
				return a.Address
			}
		}
	}
	return ""
}

// stripPod is the cache transform for pods. It keeps the same fields as pods.StripUnusedFields,
// and whether the pod is being deleted.
func stripPod(o any) (any, error) {
	result, err := pods.StripUnusedFields(o)
	original, ok := o.(*corev1.Pod)
	if pod, stripped := result.(*corev1.Pod); ok && stripped {
		pod.DeletionTimestamp = original.DeletionTimestamp
	}
	return result, err
}

// stripNode keeps only the fields of a node that nodesOf needs. Every agent caches all nodes, and there
// may be thousands.
func stripNode(o any) (any, error) {
	n, ok := o.(*corev1.Node)
	if !ok {
		return o, nil
	}
	zone := n.Labels[corev1.LabelTopologyZone]
	return &corev1.Node{
		Name: n.Name, UID: n.UID, ResourceVersion: n.ResourceVersion,
		Labels: map[string]string{corev1.LabelTopologyZone: zone},
		Status: corev1.NodeStatus{Addresses: n.Status.Addresses},
	}, nil
}
