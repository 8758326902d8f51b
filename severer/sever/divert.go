package sever

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

// This file checks that a client that loses its connection would reach another pod.

// checkOutOfService checks that Rollcall has taken a pod out of service.
func checkOutOfService(pod *corev1.Pod, order *v1alpha1.SeverOrder) error {
	switch order.Divert {
	case v1alpha1.DivertEndpointSlice: // this mode changes nothing in the pod, so there is nothing to check
	case v1alpha1.DivertReadinessGate:
		if v1alpha1.GateOf(pod) != corev1.ConditionFalse {
			return cannotSever(v1alpha1.ReasonNotDiverted, "The pod's condition "+v1alpha1.AcceptingGate+" isn't False yet, so clients would reconnect to the pod.")
		}
	default:
		if pod.Labels[v1alpha1.AcceptingLabel] != "false" {
			return cannotSever(v1alpha1.ReasonNotDiverted, "The pod's label "+v1alpha1.AcceptingLabel+` isn't "false" yet, so clients would reconnect to the pod.`)
		}
	}
	return nil
}

// checkNoServiceRoutesToPod checks that disconnected clients would reconnect to other pods. At least one
// Service must exclude the pod while it is out of service, and none of those Services may still route to it.
func checkNoServiceRoutesToPod(pod *corev1.Pod, services []routes.Service, order *v1alpha1.SeverOrder) error {
	mode := order.Divert
	// Ignore Services that serve other ports or give the pod its DNS name, because they may keep routing to the pod.
	if mode == v1alpha1.DivertEndpointSlice {
		services = slices.DeleteFunc(slices.Clone(services), func(s routes.Service) bool {
			return !pods.ServiceRoutesTo(s.Service, pod, order.Port) || pods.ServiceGivesDNSName(s.Service, pod)
		})
	}
	services = servicesThatExcludePod(pod, services, mode)
	if len(services) == 0 {
		if usesReadyCondition(mode) {
			return cannotSever(v1alpha1.ReasonNotDiverted, "No Service stops routing to the pod while it isn't ready, so clients would reconnect to it.")
		}
		p := problem.Newf(v1alpha1.ReasonNotDiverted, "No Service of the pod selects %s, so clients would reconnect to the pod.", v1alpha1.AcceptingLabel)
		return cannotSeverError{p.WithFix("Run for the Service that they use: kubectl presence adopt SERVICE -n " + pod.Namespace)}
	}
	for _, s := range services {
		if stillRoutesTo(s, pod, mode) {
			return cannotSever(v1alpha1.ReasonNotDiverted, "Service "+pod.Namespace+"/"+s.Name+" still routes to the pod.")
		}
	}
	return nil
}

// routeKey names a route. port is the pod's.
type routeKey struct {
	service string
	port    uint16
}

func keyOf(r *routes.Route) routeKey { return routeKey{r.Service, r.Port} }

// findObstacles returns why the clients of some routes must stay, with one sentence for each such route. A route must
// have another ready pod, and must not lead to this one any more. For the main port, checkNoServiceRoutesToPod has
// checked the latter.
func findObstacles(pod *corev1.Pod, services []routes.Service, otherPorts []uint16, order *v1alpha1.SeverOrder) map[routeKey]string {
	obstacles := map[routeKey]string{}
	for _, s := range services {
		if len(s.Spec.Selector) > 0 && !routes.Selects(s.Service, pod) {
			continue
		}
		name := s.Namespace + "/" + s.Name
		isRouted := s.Spec.ClusterIP != corev1.ClusterIPNone && stillRoutesTo(s, pod, order.Divert)
		for _, r := range s.Routes(pod) {
			switch {
			case isRouted && slices.Contains(otherPorts, r.Port):
				obstacles[keyOf(&r)] = fmt.Sprintf("Service %s still routes to port %d of the pod, so its clients would reconnect to the pod.", name, r.Port)
			case r.Port != 0 && !hasOtherPod(s, &r) && !isForHeartbeatServer(order):
				obstacles[keyOf(&r)] = fmt.Sprintf("Service %s has no other ready pod, so the clients of port %d would have nowhere to go.", name, r.Port)
			}
		}
	}
	return obstacles
}

// hasOtherPod reports whether a route would send the pod's clients to another pod. With internalTrafficPolicy Local, that
// pod must be on the same node. With externalTrafficPolicy Local, the load balancer chooses another node.
func hasOtherPod(s routes.Service, r *routes.Route) bool {
	staysOnNode := ptr.Deref(s.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal
	for _, peer := range r.Peers {
		if peer.IsReady && (peer.IsOnSameNode || !staysOnNode) {
			return true
		}
	}
	return false
}

// usesReadyCondition reports whether mode takes a pod out of service by marking its endpoints as not ready,
// instead of removing them from the EndpointSlices.
func usesReadyCondition(mode v1alpha1.DivertMode) bool {
	return mode == v1alpha1.DivertEndpointSlice || mode == v1alpha1.DivertReadinessGate
}

// servicesThatExcludePod returns the Services that stop routing to a pod while it is out of service. Depending on mode,
// a Service excludes the pod because of the pod's label, or because its endpoints aren't ready.
func servicesThatExcludePod(pod *corev1.Pod, services []routes.Service, mode v1alpha1.DivertMode) []routes.Service {
	diverts := func(s *corev1.Service) bool { return s.Spec.Selector[v1alpha1.AcceptingLabel] == "true" }
	accepting := maps.Clone(pod.Labels)
	if usesReadyCondition(mode) {
		diverts = func(s *corev1.Service) bool { return len(s.Spec.Selector) > 0 && !s.Spec.PublishNotReadyAddresses }
	} else {
		accepting[v1alpha1.AcceptingLabel] = "true"
	}
	return slices.DeleteFunc(slices.Clone(services), func(s routes.Service) bool {
		return !diverts(s.Service) || !labels.SelectorFromSet(s.Spec.Selector).Matches(labels.Set(accepting))
	})
}

// stillRoutesTo reports whether any endpoint of a Service routes to a pod. If mode uses the Ready condition, endpoints
// that aren't ready are ignored. An endpoint without that condition is ready.
func stillRoutesTo(s routes.Service, pod *corev1.Pod, mode v1alpha1.DivertMode) bool {
	isListed, isRouted := s.Find(pod)
	return isRouted || isListed && !usesReadyCondition(mode)
}
