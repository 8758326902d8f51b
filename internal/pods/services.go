package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// ServiceRoutesTo reports whether a Service has a port that targets the given port of a pod. It ignores the
// selector.
func ServiceRoutesTo(s *corev1.Service, pod *corev1.Pod, port intstr.IntOrString) bool {
	wanted, ok := PortOf(pod, port)
	return ok && slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool {
		target := p.TargetPort
		if target == (intstr.IntOrString{}) {
			target = intstr.FromInt32(p.Port)
		}
		number, ok := PortOf(pod, target)
		return ok && number == wanted
	})
}

// ServiceGivesDNSName reports whether a headless Service gives a pod a DNS name, such as db-0.db. Kubernetes
// does so if the pod's subdomain is the name of the Service, as in a StatefulSet. The name resolves only
// while the Service routes to the pod.
func ServiceGivesDNSName(s *corev1.Service, pod *corev1.Pod) bool {
	return s.Spec.ClusterIP == corev1.ClusterIPNone && pod.Spec.Hostname != "" && pod.Spec.Subdomain == s.Name
}
