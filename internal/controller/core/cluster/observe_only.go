package cluster

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// observedOnlyAnnotation marks the results of ObserveOnly. It exists only in the controller's memory.
const observedOnlyAnnotation = "rollcall.dev/observed-only"

// ObserveOnly returns a Presence as an installation that only observes applies it: a mode that would act only
// advises. Rollcall's own heartbeat servers keep their mode, because its agents depend on them.
func ObserveOnly(p *v1alpha1.Presence, installation string) *v1alpha1.Presence {
	if s := p.Spec.Servers; s != nil && p.Namespace == installation && s.Service == "" && s.Probe.Heartbeats() {
		return p
	}
	p = p.DeepCopy()
	advise := func(mode *v1alpha1.FailoverMode) {
		if *mode == v1alpha1.ModeAutomatic {
			*mode = v1alpha1.ModeAdvise
		}
	}
	if s := p.Spec.Servers; s != nil {
		advise(&s.Failover.Mode)
		if s.Rebalance != nil {
			advise(&s.Rebalance.Mode)
		}
	}
	if n := p.Spec.Nodes; n != nil {
		advise(&n.Failover.Mode)
		if n.OnDead.Mode == v1alpha1.OnDeadTaint {
			n.OnDead.Mode = v1alpha1.OnDeadAdvise
		}
	}
	metav1.SetMetaDataAnnotation(&p.ObjectMeta, observedOnlyAnnotation, "")
	return p
}

// IsObservedOnly reports whether a Presence is a result of ObserveOnly that can't act.
func IsObservedOnly(p *v1alpha1.Presence) bool {
	return metav1.HasAnnotation(p.ObjectMeta, observedOnlyAnnotation)
}
