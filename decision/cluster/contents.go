package cluster

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/affinity"
)

// Contents is a copy of what an ObjectCache holds.
type Contents struct {
	// Objects are the Presences, nodes, pods and Services, and the namespaces with a choice, in no order.
	Objects            []metav1.Object
	Ingresses          map[types.NamespacedName]*affinity.Ingress
	AreIngressesDenied bool
	GatewayObjects     map[affinity.Ref]*affinity.Object
	DeniedGatewayKinds map[string]bool
}

// Contents returns a copy that another goroutine may read.
func (o *ObjectCache) Contents() Contents {
	all := Contents{Ingresses: map[types.NamespacedName]*affinity.Ingress{}, AreIngressesDenied: o.areIngressesDenied}
	all.GatewayObjects, all.DeniedGatewayKinds = o.gatewayObjects.Contents()
	all.Objects = NamespacesWith(o.optedOutNamespaces, o.namespaceModes)
	all.Objects = AppendObjects(all.Objects, o.presences)
	all.Objects = AppendObjects(all.Objects, o.nodes)
	for _, byName := range o.pods {
		all.Objects = AppendObjects(all.Objects, byName)
	}
	for _, byName := range o.services {
		all.Objects = AppendObjects(all.Objects, byName)
	}
	for namespace, byName := range o.ingresses {
		for name, ingress := range byName {
			all.Ingresses[types.NamespacedName{Namespace: namespace, Name: name}] = ingress
		}
	}
	return all
}

// AppendObjects appends the values of a map to a list.
func AppendObjects[K comparable, V metav1.Object](to []metav1.Object, from map[K]V) []metav1.Object {
	for _, object := range from {
		to = append(to, object)
	}
	return to
}

// NamespacesWith returns namespaces whose labels make the given choices. Both maps are keyed by namespace.
func NamespacesWith(optedOut map[string]bool, modes map[string]v1alpha1.FailoverMode) []metav1.Object {
	all := map[string]*corev1.Namespace{}
	setLabel := func(name, key, value string) {
		if all[name] == nil {
			all[name] = &corev1.Namespace{Name: name}
		}
		metav1.SetMetaDataLabel(&all[name].ObjectMeta, key, value)
	}
	for name := range optedOut {
		setLabel(name, v1alpha1.FailoverLabel, string(v1alpha1.ModeOff))
	}
	for name, mode := range modes {
		setLabel(name, v1alpha1.ModeLabel, string(mode))
	}
	return AppendObjects(nil, all)
}
