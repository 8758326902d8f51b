package cluster

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Nearly all proxies and load balancers follow the conditions in EndpointSlices. These annotations and
// readiness gates identify the exceptions.
const (
	// istioAmbientAnnotation has the value "enabled" on pods in Istio's ambient mode. That mode routes by the
	// readiness of pods and ignores EndpointSlices.
	istioAmbientAnnotation = "ambient.istio.io/redirection"
	// awsReadinessGatePrefix is the prefix of the readiness gates that the AWS Load Balancer Controller adds
	// to pods. Before v2.14, that controller reads Endpoints instead of EndpointSlices by default. It routes
	// directly to a Service's pods if nlbTargetTypeAnnotation or albTargetTypeAnnotation is "ip".
	awsReadinessGatePrefix  = "target-health."
	nlbTargetTypeAnnotation = "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type"
	albTargetTypeAnnotation = "alb.ingress.kubernetes.io/target-type"
	// negStatusAnnotation is on the Services for which GKE keeps network endpoint groups.
	negStatusAnnotation = "cloud.google.com/neg-status"
)

// UsesIstioAmbient reports whether a pod is in Istio's ambient mode.
func UsesIstioAmbient(pod *corev1.Pod) bool {
	return pod.Annotations[istioAmbientAnnotation] == "enabled"
}

func isAWSReadinessGate(g corev1.PodReadinessGate) bool {
	return strings.HasPrefix(string(g.ConditionType), awsReadinessGatePrefix)
}

// detectBypassingProxies records the proxies and load balancers that may route the clients of a Service to a
// pod although its endpoint isn't ready.
func (d *Diversion) detectBypassingProxies(s *corev1.Service, pod *corev1.Pod) {
	d.UsesAWSLoadBalancer = d.UsesAWSLoadBalancer || s.Annotations[nlbTargetTypeAnnotation] == "ip" || s.Annotations[albTargetTypeAnnotation] == "ip" || slices.ContainsFunc(pod.Spec.ReadinessGates, isAWSReadinessGate)
	d.UsesGKELoadBalancer = d.UsesGKELoadBalancer || s.Annotations[negStatusAnnotation] != ""
	if d.DivertMode != v1alpha1.DivertEndpointSlice {
		return
	}
	d.UsesIstioAmbient = d.UsesIstioAmbient || UsesIstioAmbient(pod)
	if isNodeLocal(s) && !slices.Contains(d.NodeLocalServices, s.Name) {
		d.NodeLocalServices = append(d.NodeLocalServices, s.Name)
	}
}

// detectTopologyAwareRouting records whether a Service keeps its clients close to where they run.
func (d *Diversion) detectTopologyAwareRouting(s *corev1.Service) {
	if pods.HasLocalTrafficPolicy(s) {
		d.LocalPolicyService = min(cmp.Or(d.LocalPolicyService, s.Name), s.Name)
	}
	distribution := ptr.Deref(s.Spec.TrafficDistribution, "")
	mode := cmp.Or(s.Annotations[corev1.DeprecatedAnnotationTopologyAwareHints], s.Annotations[corev1.AnnotationTopologyMode])
	if distribution == "" && !strings.EqualFold(mode, "auto") {
		return
	}
	d.TopologyAwareService = min(cmp.Or(d.TopologyAwareService, s.Name), s.Name)
	d.PrefersSameNode = d.PrefersSameNode || distribution == corev1.ServiceTrafficDistributionPreferSameNode
}

// isNodeLocal reports whether a Service has internalTrafficPolicy Local, and so routes a client only to pods
// on the client's node.
func isNodeLocal(s *corev1.Service) bool {
	return s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal
}
