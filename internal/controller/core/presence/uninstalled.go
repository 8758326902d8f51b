package presence

import (
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
)

// UninstalledStatus returns the status of a Presence whose installation is gone. It keeps the last known
// counts. A later installation overwrites the status.
func UninstalledStatus(p *v1alpha1.Presence, now time.Time) v1alpha1.PresenceStatus {
	s := *p.Status.DeepCopy()
	s.Reason = v1alpha1.ReasonNotRunning
	switch {
	case p.Spec.Nodes != nil:
		s.Subject = v1alpha1.SubjectNodes
	case p.Spec.Servers != nil:
		s.Subject = v1alpha1.SubjectServers
	default:
		s.Subject = v1alpha1.SubjectClients
	}
	conditions := map[string]metav1.ConditionStatus{
		v1alpha1.ConditionReady: metav1.ConditionFalse, v1alpha1.ConditionHealthy: metav1.ConditionUnknown,
	}
	if p.Spec.Clients == nil {
		conditions[v1alpha1.ConditionFrozen] = metav1.ConditionTrue
	}
	s.Conditions = nil
	for _, kind := range []string{v1alpha1.ConditionReady, v1alpha1.ConditionHealthy, v1alpha1.ConditionFrozen} {
		status, ok := conditions[kind]
		if !ok {
			continue
		}
		if previous := meta.FindStatusCondition(p.Status.Conditions, kind); previous != nil {
			s.Conditions = append(s.Conditions, *previous)
		}
		meta.SetStatusCondition(&s.Conditions, metav1.Condition{
			Type: kind, Status: status, Reason: v1alpha1.ReasonNotRunning,
			Message:            "Rollcall was uninstalled and no longer watches anything here. The counts are the last known. To have it watch again, install Rollcall. Otherwise delete this Presence.",
			ObservedGeneration: p.Generation, LastTransitionTime: cluster.APITime(now),
		})
	}
	return s
}
