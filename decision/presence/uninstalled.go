package presence

import (
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// UninstalledStatus returns the status of a Presence whose installation is gone. It keeps the last known
// counts. A later installation overwrites the status.
func UninstalledStatus(p *v1alpha1.Presence, now time.Time) v1alpha1.PresenceStatus {
	status := *p.Status.DeepCopy()
	s := editStatus(&status, p, now)
	s.Reason, s.FollowsEndpoints, s.Protection = v1alpha1.ReasonNotRunning, false, nil
	switch {
	case p.Spec.Nodes != nil:
		s.Subject = v1alpha1.SubjectNodes
	case p.Spec.Servers != nil:
		s.Subject = v1alpha1.SubjectServers
	default:
		s.Subject = v1alpha1.SubjectClients
	}
	s.Conditions, s.Problems = nil, nil
	gone := problem.New(s.Reason, "Rollcall was uninstalled and no longer watches anything here. The counts are the last known.")
	replace := func(kind string, to metav1.ConditionStatus) {
		if previous := meta.FindStatusCondition(p.Status.Conditions, kind); previous != nil {
			s.Conditions = append(s.Conditions, *previous) // for its lastTransitionTime
		}
		s.report(kind, to, gone)
	}
	replace(v1alpha1.ConditionReady, metav1.ConditionFalse)
	replace(v1alpha1.ConditionHealthy, metav1.ConditionUnknown)
	if p.Spec.Clients == nil {
		replace(v1alpha1.ConditionFrozen, metav1.ConditionTrue)
	}
	return status
}
