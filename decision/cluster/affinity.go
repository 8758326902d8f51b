package cluster

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// SetIngress puts an Ingress into the ObjectCache. nil deletes it. It reports whether the inventory may change.
func (b *InventoryBuilder) SetIngress(namespace, name string, in *affinity.Ingress) (isWatched bool) {
	var services []affinity.Ref
	for _, version := range []*affinity.Ingress{b.objects.ingresses[namespace][name], in} {
		switch {
		case version == nil:
		case version.Effect() == affinity.Balances:
			for _, backend := range version.Backends {
				services = append(services, affinity.ServiceRef(namespace, backend.Service))
			}
		default: // its canaries lead to other Services
			services = append(services, affinity.ServiceRef(namespace, ""))
		}
	}
	if in == nil {
		delete(b.objects.ingresses[namespace], name)
	} else {
		putNamespaced(b.objects.ingresses, namespace, name, in)
	}
	b.index.forNamespace(namespace).ingressFindings = nil
	return b.noteRouting(services...)
}

// SetIngressesDenied records whether the API server refuses to list Ingresses.
func (b *InventoryBuilder) SetIngressesDenied(areDenied bool) {
	b.objects.areIngressesDenied = areDenied
	b.noteRouting(affinity.ServiceRef("", ""))
}

// SetGatewayObject is SetIngress for an object of affinity.Kinds.
func (b *InventoryBuilder) SetGatewayObject(ref affinity.Ref, object *affinity.Object) (isWatched bool) {
	return b.noteRouting(b.objects.gatewayObjects.Set(ref, object)...)
}

// SetGatewayKindDenied is SetIngressesDenied for one of affinity.Kinds.
func (b *InventoryBuilder) SetGatewayKindDenied(kind string, isDenied bool) {
	b.objects.gatewayObjects.SetDenied(kind, isDenied)
	b.noteRouting(affinity.ServiceRef("", ""))
}

// noteRouting marks the Presences of some Services as outdated. It reports whether it has marked any.
func (b *InventoryBuilder) noteRouting(services ...affinity.Ref) (isWatched bool) {
	markAll := func(entries map[string]*presenceEntry) {
		for _, e := range entries {
			b.markOutdated(e)
			isWatched = true
		}
	}
	seen := map[affinity.Ref]bool{}
	for _, ref := range services {
		switch service := b.objects.services[ref.Namespace][ref.Name]; {
		case seen[ref]:
		case ref.Namespace == "":
			for _, entries := range b.entries {
				markAll(entries)
			}
		case ref.Name == "":
			markAll(b.entries[ref.Namespace])
		case service != nil:
			isWatched = b.markPresencesOf(ref.Namespace, service) || isWatched
		}
		seen[ref] = true
	}
	return isWatched
}

// ServicesWithAffinity returns the names of those Services of a namespace that bind each client to one pod.
func (o *ObjectCache) ServicesWithAffinity(namespace string) map[string]bool {
	names, ofIngresses := map[string]bool{}, affinity.ByService(o.ingresses[namespace])
	for name, s := range o.services[namespace] {
		if o.findAffinity(s, ofIngresses[name]).Effect == affinity.Binds {
			names[name] = true
		}
	}
	return names
}

func (idx *labelIndex) findAffinity(s *corev1.Service) affinity.Finding {
	n := idx.forNamespace(s.Namespace)
	if n.ingressFindings == nil {
		n.ingressFindings = affinity.ByService(idx.objects.ingresses[s.Namespace])
	}
	return idx.objects.findAffinity(s, n.ingressFindings[s.Name])
}

// findAffinity returns what a Service, its Ingresses, its routes and their policies do to its clients.
func (o *ObjectCache) findAffinity(s *corev1.Service, ofIngresses affinity.Finding) affinity.Finding {
	if own, exists := affinity.OfService(s); exists {
		return affinity.Finding{Effect: affinity.Binds, Affinity: own, UsesALB: ofIngresses.UsesALB}
	}
	found := o.gatewayObjects.Find(affinity.ServiceRef(s.Namespace, s.Name), ofIngresses)
	if found.Effect == affinity.Balances && (o.areIngressesDenied || affinity.FindHint(s.Annotations) != "") {
		found.Effect = affinity.MayBind
	}
	return found
}

// detectAffinities records the Services that bind each client to one pod, and those that a gateway or a client
// balances. It needs the result of diversionForMode.
func (d *Diversion) detectAffinities(members []*corev1.Pod, services []*corev1.Service, port intstr.IntOrString, find func(*corev1.Service) affinity.Finding) {
	mayBind := false
	for _, s := range services {
		isSelected := func(pod *corev1.Pod) bool { return selectorMatches(s.Spec.Selector, pod.Labels, true) }
		if !slices.ContainsFunc(members, isSelected) {
			continue
		}
		d.HasHeadlessService = d.HasHeadlessService || s.Spec.ClusterIP == corev1.ClusterIPNone
		found := find(s)
		mayBind, d.UsesAWSLoadBalancer = mayBind || found.Effect >= affinity.MayBind, d.UsesAWSLoadBalancer || found.UsesALB
		if found.Effect == affinity.Balances {
			d.RoutedServices = append(d.RoutedServices, s.Name)
		}
		if found.Effect != affinity.Binds {
			continue
		}
		d.Affinities = append(d.Affinities, found.Affinity)
		if slices.ContainsFunc(members, func(pod *corev1.Pod) bool { return isSelected(pod) && pods.ServiceRoutesTo(s, pod, port) }) {
			d.SessionAffinityServices = append(d.SessionAffinityServices, s.Name)
		}
		if len(d.MembersByService()[s.Name]) > 0 {
			d.AffinityService = min(cmp.Or(d.AffinityService, s.Name), s.Name)
		}
	}
	if mayBind {
		d.RoutedServices = nil // a gateway's connection doesn't show which of the pod's Services it is for
	}
	slices.Sort(d.SessionAffinityServices)
	slices.Sort(d.RoutedServices)
	slices.SortFunc(d.Affinities, func(a, b v1alpha1.SessionAffinity) int { return cmp.Compare(a.Service, b.Service) })
}

// DescribeAffinity returns a clause that says why a Service has affinity, such as "web has sessionAffinity".
func (d *Diversion) DescribeAffinity(service string) string {
	var found v1alpha1.SessionAffinity
	if i := slices.IndexFunc(d.Affinities, func(a v1alpha1.SessionAffinity) bool { return a.Service == service }); i >= 0 {
		found = d.Affinities[i]
	}
	return service + " has " + affinity.Describe(found)
}

// affinityNote returns the sentences about affinity at the end of the condition Diverted, or "".
func (d *Diversion) affinityNote() string {
	switch {
	case d.AffinityService != "":
		return " Service " + d.Namespace + "/" + d.DescribeAffinity(d.AffinityService) + ", so a failed pod stays until its deadline (servers.failover.sever.after)."
	case d.AreIngressesDenied:
		return " The controller can't read Ingresses, so it doesn't know which clients have sticky sessions, and moves no gateway's requests. Allow it to list and watch ingresses.networking.k8s.io."
	}
	return ""
}
