package ui

import (
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

// isUsualForDerived reports whether a Presence is derived, and works as well as its user can expect. A cluster
// has hundreds of them, which must not fill the list of issues. In the mode Advise, one only has to notice
// hangs. The report of hangs says whether something would have kept Rollcall from acting.
func isUsualForDerived(p *v1alpha1.Presence) bool {
	if cluster.DerivedFrom(p) == "" {
		return false
	}
	usual := []string{v1alpha1.ReasonModeAdvise, v1alpha1.ReasonObserveOnly, v1alpha1.ReasonKernelOnly, v1alpha1.ReasonOnlyServer, v1alpha1.ReasonNoHeadroom}
	return isDerivedWithoutPods(p) || p.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic && slices.Contains(usual, p.Status.Reason)
}

// isDerivedWithoutPods reports whether a derived Presence has nothing to watch, because its Service has no pods,
// or because another Presence watches them.
func isDerivedWithoutPods(p *v1alpha1.Presence) bool {
	if !p.IsDerived() {
		return false
	}
	accepted, healthy := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionAccepted), meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionHealthy)
	return accepted != nil && (accepted.Reason == v1alpha1.ReasonConflict || accepted.Reason == v1alpha1.ReasonServiceUnusable) ||
		healthy != nil && healthy.Reason == v1alpha1.ReasonNoMembers
}
