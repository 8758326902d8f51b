package report

import (
	"context"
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
	Namespace string `json:"namespace"`
	// Services are sorted by name.
	Services []ServiceProtection `json:"services"`
	// Warnings say why the report may be incomplete or out of date.
	Warnings []string `json:"warnings,omitempty"`
}

// ServiceProtection has either the fields of a Presence's status.protection, or WhyUnknown.
type ServiceProtection struct {
	Service  string `json:"service"`
	Presence string `json:"presence,omitempty"`
	*v1alpha1.Protection
	WhyUnknown string `json:"whyUnknown,omitempty"`
}

// namespaceObjects is what the report is made from. The role view may read all of it.
type namespaceObjects struct {
	namespace corev1.Namespace
	presences v1alpha1.PresenceList
	services  corev1.ServiceList
	pods      corev1.PodList
}

// ForProtections says what holds for each Service in the client's namespace, or only for the one with this name.
func ForProtections(ctx context.Context, c *cluster.Client, in cluster.Installation, service string) (*Protections, error) {
	var o namespaceObjects
	if err := c.ListInNamespace(ctx, "Presences", c.Namespace, &o.presences); err != nil {
		return nil, err
	}
	if err := c.ListInNamespace(ctx, "Services", c.Namespace, &o.services); err != nil {
		return nil, err
	}
	if err := c.ListInNamespace(ctx, "pods", c.Namespace, &o.pods); err != nil {
		return nil, err
	}
	if service != "" && !slices.ContainsFunc(o.services.Items, func(s corev1.Service) bool { return s.Name == service }) {
		return nil, output.Failuref("there is no Service %.63q in namespace %s. To list all: kubectl presence check -n %s", service, c.Namespace, c.Namespace)
	}
	r := &Protections{Namespace: c.Namespace}
	if len(o.services.Items) > 0 {
		if err := c.Get(ctx, client.ObjectKey{Name: c.Namespace}, &o.namespace); err != nil {
			r.Warnings = append(r.Warnings, "Can't tell whether the namespace has the label "+v1alpha1.ModeLabel+": "+err.Error())
		}
	}
	if len(o.presences.Items) > 0 && in.ForPresence(&o.presences.Items[0]).LacksController(ctx, c) {
		r.Warnings = append(r.Warnings, "No controller runs, so nothing of this holds now.")
	}
	r.describe(&o, service)
	return r, nil
}

func (r *Protections) describe(o *namespaceObjects, only string) {
	presences := cluster.PodPresences(&o.presences)
	r.Services = make([]ServiceProtection, 0, len(o.services.Items))
	for i := range o.services.Items {
		s := &o.services.Items[i]
		if only != "" && s.Name != only {
			continue
		}
		row := ServiceProtection{Service: s.Name}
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
				r.Warnings = append(r.Warnings, "Service "+s.Name+" has the label, but its Presence only advises. If this lasts, the Service's Events say why.")
			}
		}
		r.Services = append(r.Services, row)
	}
	slices.SortFunc(r.Services, func(a, b ServiceProtection) int { return strings.Compare(a.Service, b.Service) })
}

const whyNoPresence = "no Presence"

func (o *namespaceObjects) hasPodLabelledOff(members []*corev1.Pod) bool {
	return slices.ContainsFunc(o.services.Items, func(s corev1.Service) bool {
		return optout.Of(&s).Mode == v1alpha1.ModeOff && slices.ContainsFunc(o.podsOf(&s), func(p *corev1.Pod) bool { return slices.Contains(members, p) })
	})
}

// podsOf includes the pods that are out of service.
func (o *namespaceObjects) podsOf(s *corev1.Service) (members []*corev1.Pod) {
	set := labels.Merge(s.Spec.Selector, nil)
	delete(set, v1alpha1.AcceptingLabel)
	selector := labels.SelectorFromValidatedSet(set)
	for i := range o.pods.Items {
		if p := &o.pods.Items[i]; len(set) > 0 && p.DeletionTimestamp == nil && !pods.IsFinished(p) && selector.Matches(labels.Set(p.Labels)) {
			members = append(members, p)
		}
	}
	return members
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
