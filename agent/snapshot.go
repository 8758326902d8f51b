package agent

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/agent/kube"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/probe/prober"
)

// clusterSnapshot is the state of the Kubernetes API at one moment, sorted by name. It is immutable.
type clusterSnapshot struct {
	nodes   []Node
	agents  []Peer
	servers []Target
}

func (s *clusterSnapshot) equal(o *clusterSnapshot) bool {
	return slices.Equal(s.nodes, o.nodes) && slices.Equal(s.agents, o.agents) && slices.Equal(s.servers, o.servers)
}

// presenceWithPods is a Presence together with the server pods that it selects.
type presenceWithPods struct {
	presence *v1alpha1.Presence
	pods     []corev1.Pod
}

// buildSnapshot builds a clusterSnapshot. groups must be sorted by the age of their Presences. If two
// Presences select the same pod, the newer Presence is ignored.
func buildSnapshot(nodes []corev1.Node, agents []corev1.Pod, groups []presenceWithPods) *clusterSnapshot {
	s := &clusterSnapshot{}
	for i := range nodes {
		s.nodes = append(s.nodes, Node{Name: nodes[i].Name, Zone: nodes[i].Labels[corev1.LabelTopologyZone], Address: nodeAddress(&nodes[i])})
	}
	for i := range agents {
		p := &agents[i]
		if address, ok := pods.AddressOf(p, intstr.FromString(GossipPort)); ok && p.Spec.NodeName != "" {
			s.agents = append(s.agents, Peer{Node: p.Spec.NodeName, GossipAddress: address, Ending: p.DeletionTimestamp != nil})
		}
	}
	claimedPods := map[string]bool{}
	for _, group := range groups {
		active := slices.DeleteFunc(slices.Clone(group.pods), func(p corev1.Pod) bool { return pods.IsFinished(&p) })
		if slices.ContainsFunc(active, func(p corev1.Pod) bool { return claimedPods[pods.NamespacedName(&p)] }) {
			continue
		}
		for i := range active {
			claimedPods[pods.NamespacedName(&active[i])] = true
			if t, ok := targetForPod(group.presence, &active[i]); ok {
				s.servers = append(s.servers, t)
			}
		}
	}
	slices.SortFunc(s.nodes, func(a, b Node) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(s.agents, func(a, b Peer) int {
		return cmp.Or(strings.Compare(a.Node, b.Node), strings.Compare(a.GossipAddress, b.GossipAddress))
	})
	slices.SortFunc(s.servers, func(a, b Target) int { return strings.Compare(a.Server, b.Server) })
	return s
}

// targetForPod returns the Target for a pod. It returns false if the pod can't be reached.
func targetForPod(p *v1alpha1.Presence, pod *corev1.Pod) (Target, bool) {
	address, ok := pods.AddressOf(pod, p.Spec.Servers.Port)
	if !ok {
		return Target{}, false
	}
	probeAddress, hasProbePort := pods.AddressOf(pod, p.Spec.Servers.ProbePort())
	if hasProbePort {
		address = probeAddress
	}
	o := p.Spec.Servers.Overload
	return Target{
		Target: prober.Target{
			Server: pods.NamespacedName(pod), Address: address, Question: encodeProbeSpec(p.Spec.Servers.Probe),
			Metrics: metricsAddress(p.Spec.Servers, pod), LacksProbePort: !hasProbePort,
			Limits: probe.Limits{
				AnswerTime: cmp.Or(o.AnswerTime.Duration, verdict.DefaultMaxAnswerTime),
				Window:     cmp.Or(o.Window.Duration, kube.DefaultWindow),
			},
			Observers: cmp.Or(int(o.Observers), verdict.DefaultObserverCount),
		},
		Node: pod.Spec.NodeName, Presence: p.Namespace + "/" + p.Name,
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

// stripAgentPod is the cache transform for agent pods. It keeps the same fields as pods.StripUnusedFields,
// and whether the pod is being deleted.
func stripAgentPod(o any) (any, error) {
	result, err := pods.StripUnusedFields(o)
	original, ok := o.(*corev1.Pod)
	if pod, stripped := result.(*corev1.Pod); ok && stripped {
		pod.DeletionTimestamp = original.DeletionTimestamp
	}
	return result, err
}

// stripNode keeps only the fields of a node that buildSnapshot needs. Every agent caches all nodes, and there
// may be thousands.
func stripNode(o any) (any, error) {
	n, ok := o.(*corev1.Node)
	if !ok {
		return o, nil
	}
	zone := n.Labels[corev1.LabelTopologyZone]
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{
			Name: n.Name, UID: n.UID, ResourceVersion: n.ResourceVersion,
			Labels: map[string]string{corev1.LabelTopologyZone: zone},
		},
		Status: corev1.NodeStatus{Addresses: n.Status.Addresses},
	}, nil
}
