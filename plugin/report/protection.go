package report

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/optout"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// Protections is the output of kubectl presence check for a namespace.
type Protections struct {
	// Namespace is empty for all namespaces.
	Namespace string `json:"namespace"`
	// Services are sorted by name.
	Services []ServiceProtection `json:"services"`
	// Warnings say why the report may be incomplete or out of date.
	Warnings []string `json:"warnings,omitempty"`
}

// ServiceProtection has either the fields of a Presence's status.protection, or WhyUnknown.
type ServiceProtection struct {
	// Namespace is only set in a report on all namespaces.
	Namespace string `json:"namespace,omitempty"`
	Service   string `json:"service"`
	Presence  string `json:"presence,omitempty"`
	*v1alpha1.Protection
	WhyUnknown string `json:"whyUnknown,omitempty"`
}

func (s *ServiceProtection) title() string { return path.Join(s.Namespace, s.Service) }

// namespaceObjects is what the report is made from. The role view may read all of it.
type namespaceObjects struct {
	namespace corev1.Namespace
	presences v1alpha1.PresenceList
	services  corev1.ServiceList
	pods      corev1.PodList
	// podsByLabel has the pods with each key and value. podsOf fills it.
	podsByLabel map[[2]string][]*corev1.Pod
}

// ForProtections says what holds for each Service in the client's namespace, or only for the one with this name. An
// empty namespace means all.
func ForProtections(ctx context.Context, c *cluster.Client, in cluster.Installation, service string) (*Protections, error) {
	var all namespaceObjects
	err := c.ListInNamespace(ctx, "Presences", c.Namespace, &all.presences)
	if err == nil {
		err = c.ListInNamespace(ctx, "Services", c.Namespace, &all.services)
	}
	if err == nil && len(all.services.Items) == 0 {
		err = c.CheckNamespace(ctx, c.Namespace)
	}
	if err == nil {
		err = c.ListInNamespace(ctx, "pods", c.Namespace, &all.pods)
	}
	if err != nil {
		return nil, err
	}
	if service != "" && !slices.ContainsFunc(all.services.Items, func(s corev1.Service) bool { return s.Name == service }) {
		return nil, output.Failuref("there is no Service %.63q in namespace %s. To list all: kubectl presence check -n %s", service, c.Namespace, c.Namespace)
	}
	r := &Protections{Namespace: c.Namespace, Services: []ServiceProtection{}}
	byNamespace := all.splitByNamespace()
	if err := readNamespaces(ctx, c, byNamespace); err != nil {
		r.Warnings = append(r.Warnings, "Can't tell whether the namespace has the label "+v1alpha1.ModeLabel+": "+err.Error())
	}
	if len(all.presences.Items) > 0 && in.ForPresence(&all.presences.Items[0]).LacksController(ctx, c) {
		r.Warnings = append(r.Warnings, "No controller runs, so nothing of this holds now.")
	}
	for _, name := range slices.Sorted(maps.Keys(byNamespace)) {
		r.describe(byNamespace[name], service)
	}
	return r, nil
}

// splitByNamespace leaves out the namespaces without a Service.
func (o *namespaceObjects) splitByNamespace() map[string]*namespaceObjects {
	parts := map[string]*namespaceObjects{}
	for _, s := range o.services.Items {
		if parts[s.Namespace] == nil {
			parts[s.Namespace] = &namespaceObjects{}
		}
		parts[s.Namespace].services.Items = append(parts[s.Namespace].services.Items, s)
	}
	for _, p := range o.presences.Items {
		if part := parts[p.Namespace]; part != nil {
			part.presences.Items = append(part.presences.Items, p)
		}
	}
	for _, p := range o.pods.Items {
		if part := parts[p.Namespace]; part != nil {
			part.pods.Items = append(part.pods.Items, p)
		}
	}
	return parts
}

// readNamespaces adds the Namespace objects. The role view may get its own, but not list them.
func readNamespaces(ctx context.Context, c *cluster.Client, parts map[string]*namespaceObjects) error {
	if part := parts[c.Namespace]; part != nil {
		return c.Get(ctx, client.ObjectKey{Name: c.Namespace}, &part.namespace)
	} else if len(parts) == 0 {
		return nil
	}
	var list corev1.NamespaceList
	err := c.List(ctx, &list)
	for _, n := range list.Items {
		if part := parts[n.Name]; part != nil {
			part.namespace = n
		}
	}
	return err
}

// describe adds the Services of one namespace.
func (r *Protections) describe(o *namespaceObjects, only string) {
	slices.SortFunc(o.services.Items, func(a, b corev1.Service) int { return strings.Compare(a.Name, b.Name) })
	presences := cluster.PodPresences(&o.presences)
	for i := range o.services.Items {
		s := &o.services.Items[i]
		if only != "" && s.Name != only {
			continue
		}
		row := ServiceProtection{Service: s.Name}
		if r.Namespace == "" {
			row.Namespace = s.Namespace
		}
		members := o.podsOf(s)
		mode := optout.Of(s).Within(optout.Of(&o.namespace)).Mode
		switch p := presenceOfService(presences, s, members); {
		case len(s.Spec.Selector) == 0 || s.Spec.Type == corev1.ServiceTypeExternalName:
			row.WhyUnknown = "no selector"
		case len(members) == 0:
			row.WhyUnknown = "no pods"
		case p == nil && mode == v1alpha1.ModeOff:
			row.WhyUnknown = "labelled Off"
		case p == nil && o.hasPodLabelledOff(members):
			row.WhyUnknown = "shares pods with a Service labelled Off"
		case p == nil:
			row.WhyUnknown = whyNoPresence
		default:
			row.Presence, row.WhyUnknown = p.Name, whyNoProtection(p, s)
			if row.WhyUnknown == "" {
				row.Protection = p.Status.Protection
			}
			if row.Protection != nil && p.IsDerived() && mode == v1alpha1.ModeAutomatic && p.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic {
				r.Warnings = append(r.Warnings, "Service "+row.title()+" has the label, but its Presence only advises. If this lasts, the Service's Events say why.")
			}
		}
		r.Services = append(r.Services, row)
	}
}

const whyNoPresence = "no Presence"

func (o *namespaceObjects) hasPodLabelledOff(members []*corev1.Pod) bool {
	return slices.ContainsFunc(o.services.Items, func(s corev1.Service) bool {
		return optout.Of(&s).Mode == v1alpha1.ModeOff && slices.ContainsFunc(o.podsOf(&s), func(p *corev1.Pod) bool { return slices.Contains(members, p) })
	})
}

// podsOf includes the pods that are out of service.
func (o *namespaceObjects) podsOf(s *corev1.Service) (members []*corev1.Pod) {
	if o.podsByLabel == nil {
		o.indexPods()
	}
	set := labels.Merge(s.Spec.Selector, nil)
	delete(set, v1alpha1.AcceptingLabel)
	var candidates [][]*corev1.Pod
	for key, value := range set {
		candidates = append(candidates, o.podsByLabel[[2]string{key, value}])
	}
	if len(candidates) == 0 {
		return nil
	}
	selector := labels.SelectorFromValidatedSet(set)
	for _, p := range slices.MinFunc(candidates, func(a, b []*corev1.Pod) int { return len(a) - len(b) }) {
		if selector.Matches(labels.Set(p.Labels)) {
			members = append(members, p)
		}
	}
	return members
}

func (o *namespaceObjects) indexPods() {
	o.podsByLabel = map[[2]string][]*corev1.Pod{}
	for i := range o.pods.Items {
		if p := &o.pods.Items[i]; p.DeletionTimestamp == nil && !pods.IsFinished(p) {
			for key, value := range p.Labels {
				o.podsByLabel[[2]string{key, value}] = append(o.podsByLabel[[2]string{key, value}], p)
			}
		}
	}
}

// presenceOfService returns the Presence that names a Service, or else one that has its pods, or nil.
func presenceOfService(presences []v1alpha1.Presence, s *corev1.Service, members []*corev1.Pod) *v1alpha1.Presence {
	for i := range presences {
		if p := &presences[i]; p.Spec.Servers.Service == s.Name && cluster.IsPresenceAccepted(p) {
			return p
		}
	}
	for _, pod := range members {
		if p := cluster.PresenceForPod(presences, pod); p != nil {
			return p
		}
	}
	return nil
}

// whyNoProtection returns "" if the status of a Presence says what holds for a Service now.
func whyNoProtection(p *v1alpha1.Presence, s *corev1.Service) string {
	servers := p.Spec.Servers
	switch {
	case !cluster.IsPresenceAccepted(p):
		return "its Presence is rejected (" + p.Status.Reason + ")"
	case servers.Service != "" && servers.Service != s.Name:
		return "shares pods with " + servers.Service
	case servers.Probe.Heartbeats():
		return "heartbeat servers"
	case servers.Failover.Mode == v1alpha1.ModeOff:
		return "its Presence has the mode Off"
	case meta.IsStatusConditionFalse(p.Status.Conditions, v1alpha1.ConditionReady):
		return "its Presence isn't ready (" + p.Status.Reason + ")"
	case p.Status.Protection == nil || p.Status.ObservedGeneration < p.Generation:
		return whyNoStatus
	}
	return ""
}

const whyNoStatus = "no status yet"
