package cluster

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// observedOnlyAnnotation marks the results of ObserveOnly. It exists only in the controller's memory.
const observedOnlyAnnotation = "rollcall.dev/observed-only"

// ObserveOnly returns a copy of a Presence for an installation that only observes. In the copy, each mode that
// would act is Advise. It returns the Presence of Rollcall's own heartbeat servers unchanged, because the agents
// depend on these pods.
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

// IsObservedOnly reports whether a Presence is a copy that ObserveOnly has made, so that none of its modes acts.
func IsObservedOnly(p *v1alpha1.Presence) bool {
	return metav1.HasAnnotation(p.ObjectMeta, observedOnlyAnnotation)
}
