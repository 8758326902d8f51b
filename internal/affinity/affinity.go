// Package affinity finds out whether a Service, or an ingress or a gateway in front of it, binds each client to one pod.
// Such a client loses its session if it reaches another pod. It also finds the Services that a gateway plainly balances.
//
// The package doesn't know which ingress controllers run, or whether another setting overrides an annotation. In doubt,
// a Service has affinity, because Rollcall then only does less.
package affinity

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// OfService returns the affinity that a Service itself asks for.
func OfService(s *corev1.Service) (_ v1alpha1.SessionAffinity, exists bool) {
	if s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		return v1alpha1.SessionAffinity{Service: s.Name}, true
	}
	if key := FindAnnotation(s.Annotations); key != "" {
		return v1alpha1.SessionAffinity{Service: s.Name, Annotation: key}, true
	}
	return v1alpha1.SessionAffinity{}, false
}

// Describe returns the words that follow "Service web has" in a message.
func Describe(a v1alpha1.SessionAffinity) string {
	switch {
	case a.GatewayObject != "":
		return "session affinity through " + a.GatewayObject
	case a.Ingress != "":
		return "session affinity through the annotation " + a.Annotation + " of Ingress " + a.Ingress
	case a.Annotation != "":
		return "session affinity through its annotation " + a.Annotation
	}
	return "sessionAffinity"
}
