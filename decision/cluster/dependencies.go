package cluster

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// Dependency is an application that a pod connects to, such as a database.
type Dependency struct {
	// Name is for users: "postgres.shop:5432", "pod postgres-0.shop:5432", or the address.
	Name string
	// IsPerNode is true if the same address leads to a different application on each node. That is the case for a
	// link-local address, and for a Service with internalTrafficPolicy Local.
	IsPerNode bool
}

// FindDependency returns the Service or the pod that has an address. It searches all Services and pods, so call it
// only once for each hang. It names only the pods of one namespace, because the readers may not view others.
func (o *ObjectCache) FindDependency(address netip.AddrPort, namespace string) Dependency {
	ip := address.Addr().WithZone("")
	hasIP := func(text string) bool { a, err := netip.ParseAddr(text); return err == nil && a.Unmap() == ip }
	for _, services := range o.services {
		for _, s := range services {
			if hasIP(s.Spec.ClusterIP) || slices.ContainsFunc(s.Spec.ClusterIPs, hasIP) {
				policy := s.Spec.InternalTrafficPolicy
				return Dependency{Name: hostAndPort(s.Name, s.Namespace, int32(address.Port())), IsPerNode: policy != nil && *policy == corev1.ServiceInternalTrafficPolicyLocal}
			}
		}
	}
	var found *corev1.Pod
	for p := range o.Pods {
		// If two pods have the address, prefer the newer one. A pod that is being deleted still lists its address
		// after a new pod has received it.
		if !p.Spec.HostNetwork && !pods.IsFinished(p) && slices.Contains(pods.AddressesOf(p), ip) && (found == nil || isNewer(p, found)) {
			found = p
		}
	}
	if found != nil {
		if service := o.serviceForPodPort(found, address.Port()); service != "" {
			return Dependency{Name: service}
		}
		if found.Namespace == namespace {
			return Dependency{Name: "pod " + hostAndPort(found.Name, namespace, int32(address.Port()))}
		}
	}
	return Dependency{Name: netip.AddrPortFrom(ip, address.Port()).String(), IsPerNode: ip.IsLinkLocalUnicast()}
}

func isNewer(a, b *corev1.Pod) bool {
	if !a.CreationTimestamp.Equal(&b.CreationTimestamp) {
		return b.CreationTimestamp.Before(&a.CreationTimestamp)
	}
	return pods.NamespacedName(a) < pods.NamespacedName(b)
}

// serviceForPodPort names the Service that routes to a port of a pod, or returns "". The shortest name wins.
func (o *ObjectCache) serviceForPodPort(pod *corev1.Pod, port uint16) string {
	var names []string
	for s := range o.Services(pod.Namespace) {
		if len(s.Spec.Selector) == 0 || !labels.SelectorFromSet(s.Spec.Selector).Matches(labels.Set(pod.Labels)) {
			continue
		}
		for _, p := range s.Spec.Ports {
			if pods.ServiceRoutesTo(&corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{p}}}, pod, intstr.FromInt32(int32(port))) {
				names = append(names, hostAndPort(s.Name, s.Namespace, p.Port))
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	return slices.MinFunc(names, func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) })
}

func hostAndPort(name, namespace string, port int32) string {
	return fmt.Sprintf("%s.%s:%d", name, namespace, port)
}
