package cluster

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Nearly all proxies and load balancers follow the conditions in EndpointSlices. These marks show the
// exceptions.
const (
	// ambientAnnotation is "enabled" on pods in Istio's ambient mode, which reads the readiness of pods.
	ambientAnnotation = "ambient.istio.io/redirection"
	// awsGatePrefix begins the readiness gates of the AWS Load Balancer Controller. Before v2.14, that
	// controller reads Endpoints by default. It registers a Service's pods if nlbTargets or albTargets is "ip".
	awsGatePrefix = "target-health."
	nlbTargets    = "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type"
	albTargets    = "alb.ingress.kubernetes.io/target-type"
)

func isAWSGate(g corev1.PodReadinessGate) bool {
	return strings.HasPrefix(string(g.ConditionType), awsGatePrefix)
}

// noteProxies notes what may route the clients of a Service to a pod although its endpoint isn't ready.
func (d *Diversion) noteProxies(s *corev1.Service, pod *corev1.Pod) {
	if d.Mode != v1alpha1.DivertEndpointSlice {
		return
	}
	d.Ambient = d.Ambient || pod.Annotations[ambientAnnotation] == "enabled"
	d.AWS = d.AWS || s.Annotations[nlbTargets] == "ip" || s.Annotations[albTargets] == "ip" || slices.ContainsFunc(pod.Spec.ReadinessGates, isAWSGate)
	if isNodeLocal(s) && !slices.Contains(d.NodeLocal, s.Name) {
		d.NodeLocal = append(d.NodeLocal, s.Name)
	}
}

// isNodeLocal tells whether a Service sends clients only to the pods on their own node.
func isNodeLocal(s *corev1.Service) bool {
	return s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal
}
