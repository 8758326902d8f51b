package prestop

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/optout"
)

// IsWanted reports whether the labels of a namespace and its Services ask an installation for the hook in a new pod. An
// opt-out on the pod or on any of its Services wins.
//
// kubectl often creates a workload before its Service. So in a labelled namespace, a declared port is enough.
func IsWanted(p *corev1.Pod, ns *corev1.Namespace, services []corev1.Service, installation v1alpha1.Installation) bool {
	asks := func(own optout.Choice, ownLabels map[string]string) bool {
		return own.Within(optout.Of(ns)).IsAutomatic() &&
			installation.OwnsName(cmp.Or(ownLabels[v1alpha1.InstallationLabel], ns.Labels[v1alpha1.InstallationLabel]))
	}
	choice := optout.Of(p)
	isAsked := asks(optout.Choice{}, nil) && slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool { return len(c.Ports) > 0 })
	for i := range services {
		if s := &services[i]; selects(s, p) {
			own := optout.Of(s)
			choice, isAsked = choice.And(own), isAsked || asks(own, s.Labels)
		}
	}
	return isAsked && choice.Within(optout.Of(ns)).WantsPreStop()
}

func selects(s *corev1.Service, p *corev1.Pod) bool {
	return s.Spec.Type != corev1.ServiceTypeExternalName && len(s.Spec.Selector) > 0 &&
		labels.SelectorFromValidatedSet(s.Spec.Selector).Matches(labels.Set(p.Labels))
}
