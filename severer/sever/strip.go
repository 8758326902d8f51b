package sever

import (
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

// strip is the transform of the severer's caches. It keeps only what this package and package routes read.
func strip(o any) (any, error) {
	switch o := o.(type) {
	case *corev1.Service:
		return stripService(o), nil
	case *discoveryv1.EndpointSlice:
		return stripSlice(o), nil
	case *v1alpha1.Failover:
		return StripFailover(o), nil
	}
	return o, nil
}

// cacheKeyOf returns the metadata that a cache needs.
func cacheKeyOf(o metav1.Object) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: o.GetNamespace(), Name: o.GetName(), ResourceVersion: o.GetResourceVersion()}
}

// StripFailover keeps the orders. Each severer caches the Failovers of all nodes, and a failed zone has thousands.
func StripFailover(fo *v1alpha1.Failover) *v1alpha1.Failover {
	stripped := &v1alpha1.Failover{ObjectMeta: cacheKeyOf(fo), Spec: fo.Spec}
	stripped.UID, stripped.Spec.Evidence, stripped.Spec.Targets = fo.UID, "", nil
	stripped.Status = v1alpha1.FailoverStatus{Sever: fo.Status.Sever, Severed: fo.Status.Severed, Handover: fo.Status.Handover}
	if fo.Status.Node != nil {
		stripped.Status.Node = &v1alpha1.NodeFailoverStatus{Sweep: fo.Status.Node.Sweep}
	}
	for _, kind := range []string{v1alpha1.ConditionProcessing, v1alpha1.ConditionSevering} {
		if c := meta.FindStatusCondition(fo.Status.Conditions, kind); c != nil {
			stripped.Status.Conditions = append(stripped.Status.Conditions, metav1.Condition{Type: c.Type, Status: c.Status, Reason: c.Reason})
		}
	}
	return stripped
}

func stripService(s *corev1.Service) *corev1.Service {
	stripped := &corev1.Service{ObjectMeta: cacheKeyOf(s), Spec: corev1.ServiceSpec{
		Selector: s.Spec.Selector, Ports: s.Spec.Ports, SessionAffinity: s.Spec.SessionAffinity,
		ClusterIP: s.Spec.ClusterIP, ClusterIPs: s.Spec.ClusterIPs, ExternalIPs: s.Spec.ExternalIPs,
		ExternalTrafficPolicy: s.Spec.ExternalTrafficPolicy, InternalTrafficPolicy: s.Spec.InternalTrafficPolicy,
		PublishNotReadyAddresses: s.Spec.PublishNotReadyAddresses,
	}}
	stripped.Status.LoadBalancer = s.Status.LoadBalancer
	if key := affinity.FindAnnotation(s.Annotations); key != "" {
		stripped.Annotations = map[string]string{key: s.Annotations[key]}
	}
	return stripped
}

func stripSlice(s *discoveryv1.EndpointSlice) *discoveryv1.EndpointSlice {
	stripped := &discoveryv1.EndpointSlice{ObjectMeta: cacheKeyOf(s), Ports: s.Ports, Endpoints: make([]discoveryv1.Endpoint, len(s.Endpoints))}
	stripped.Labels = map[string]string{discoveryv1.LabelServiceName: routes.ServiceNameOf(s)}
	for i, e := range s.Endpoints {
		stripped.Endpoints[i] = discoveryv1.Endpoint{Addresses: e.Addresses, Conditions: e.Conditions, NodeName: e.NodeName, Zone: e.Zone, Hints: e.Hints}
		if e.TargetRef != nil {
			stripped.Endpoints[i].TargetRef = &corev1.ObjectReference{UID: e.TargetRef.UID}
		}
	}
	return stripped
}
