package pods

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// ServiceRoutesTo reports whether a Service has a port that targets the given port of a pod. It ignores the
// selector.
func ServiceRoutesTo(s *corev1.Service, pod *corev1.Pod, port intstr.IntOrString) bool {
	wanted, ok := PortOf(pod, port)
	return ok && slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool {
		number, ok := targetPortOf(p, pod)
		return ok && number == wanted
	})
}

// ServiceTargetPorts returns the TCP ports of a pod that a Service targets. It ignores the selector.
func ServiceTargetPorts(s *corev1.Service, pod *corev1.Pod) (ports []uint16) {
	for _, p := range s.Spec.Ports {
		if number, ok := TCPTargetPort(p, pod); ok {
			ports = append(ports, number)
		}
	}
	return ports
}

// TCPTargetPort returns the port of a pod that a port of a Service targets. It returns false for other protocols.
func TCPTargetPort(p corev1.ServicePort, pod *corev1.Pod) (uint16, bool) {
	number, ok := targetPortOf(p, pod)
	return number, ok && (p.Protocol == "" || p.Protocol == corev1.ProtocolTCP)
}

func targetPortOf(p corev1.ServicePort, pod *corev1.Pod) (uint16, bool) {
	if p.TargetPort == (intstr.IntOrString{}) {
		return PortOf(pod, intstr.FromInt32(p.Port))
	}
	return PortOf(pod, p.TargetPort)
}

// PortsExcept converts port numbers of the API. It leaves out the given port, and numbers that aren't ports.
func PortsExcept(numbers []int32, except uint16) (ports []uint16) {
	for _, n := range numbers {
		if n > 0 && n <= math.MaxUint16 && n != int32(except) {
			ports = append(ports, uint16(n))
		}
	}
	return ports
}

// ServiceGivesDNSName reports whether a headless Service gives a pod a DNS name, such as db-0.db. Kubernetes
// does so if the pod's subdomain is the name of the Service, as in a StatefulSet. The name resolves only
// while the Service routes to the pod.
func ServiceGivesDNSName(s *corev1.Service, pod *corev1.Pod) bool {
	return s.Spec.ClusterIP == corev1.ClusterIPNone && pod.Spec.Hostname != "" && pod.Spec.Subdomain == s.Name
}
