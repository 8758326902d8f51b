package cluster

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Traffic describes the connections to servers.port. Only the status depends on it.
type Traffic struct {
	Protocol pods.Protocol
	// DeclaresWebSockets is true if a Service says so in its appProtocol.
	DeclaresWebSockets bool
	// KeepsEndingPods is true if a Service keeps the clients of a pod that terminates.
	KeepsEndingPods bool
}

// trafficOf looks at the newest pod, because a rollout makes the others like it.
func trafficOf(spec *v1alpha1.ServersSpec, members []*corev1.Pod, services []*corev1.Service) (t Traffic) {
	if len(members) == 0 {
		return t
	}
	pod := slices.MaxFunc(members, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	port, _ := pods.PortOf(pod, spec.Port)
	for _, s := range services {
		if !selectorMatches(s.Spec.Selector, pod.Labels, true) {
			continue
		}
		isIgnored := spec.FollowEndpoints != nil && spec.FollowEndpoints.IgnoreOtherServices && s.Name != spec.Service
		for _, p := range s.Spec.Ports {
			if target, ok := pods.TCPTargetPort(p, pod); !ok || target != port {
				continue
			}
			t.KeepsEndingPods = t.KeepsEndingPods || !isIgnored && (s.Spec.PublishNotReadyAddresses || pods.ServiceGivesDNSName(s, pod))
			t.DeclaresWebSockets = t.DeclaresWebSockets || pods.DeclaresWebSockets(p)
			// The Services have no order. PlainHTTP sorts first and wins, because a load balancer may end the TLS of another port.
			guess := pods.GuessProtocol(p, port)
			t.Protocol = min(cmp.Or(t.Protocol, guess), cmp.Or(guess, t.Protocol))
		}
	}
	if probed, _ := pods.PortOf(pod, spec.ProbePort()); probed == port {
		t.Protocol = cmp.Or(protocolOfProbe(&spec.Probe), t.Protocol)
	}
	if UsesIstioAmbient(pod) || slices.ContainsFunc(pod.Spec.Containers, pods.IsMeshProxy) || slices.ContainsFunc(pod.Spec.InitContainers, pods.IsMeshProxy) {
		t.Protocol = pods.Mesh
	}
	return t
}

func protocolOfProbe(p *v1alpha1.ProbeSpec) pods.Protocol {
	switch {
	case p.HTTP != nil && p.HTTP.TLS != nil, p.GRPC != nil && p.GRPC.TLS != nil, p.TCP != nil && p.TCP.TLS != nil && p.TCP.Preset == "":
		return pods.TLS
	case p.HTTP != nil, p.GRPC != nil:
		return pods.PlainHTTP
	case p.TCP != nil && p.TCP.Preset != "":
		return pods.NotHTTP
	}
	return pods.UnknownProtocol
}
