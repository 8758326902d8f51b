package presence

import (
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// standbyReportDelay is how long etcd must be down before a standby reports that in the statuses. Usually the
// former leader reports it sooner. The standby's report is needed if the leader has failed together with etcd.
const standbyReportDelay = 3 * verdict.StoreOutageLimit

// claimStoreOutageReport reports whether a standby must now write that etcd is down. It returns true only once for each
// outage of etcd. If only this standby has lost its connection, the leader corrects the statuses, and the standby
// must not overwrite them all again.
func (rec *Reconciler) claimStoreOutageReport(unavailableFor time.Duration) bool {
	wasReported := rec.hasReportedOutage
	rec.hasReportedOutage = unavailableFor >= standbyReportDelay
	return rec.hasReportedOutage && !wasReported
}

// writeStoreUnavailable returns an effect that marks the status of a Presence as out of date because etcd is
// down. No leader writes this status, because none can be elected without etcd. If only this controller has
// lost its connection to etcd, the leader corrects the status.
func (sw *statusWriter) writeStoreUnavailable(key types.NamespacedName, object *v1alpha1.Presence, controller verdict.ControllerState, group *assess.MemberGroup) []effect.Effect {
	if controller.StoreUnavailableFor < verdict.StoreOutageLimit {
		return nil
	}
	if sw.inflightStatus == nil || sw.inflightStatus.Reason != v1alpha1.ReasonStoreAway {
		status, changed := storeUnavailableStatus(object.Status, controller, group)
		if !changed {
			sw.leaderTerm, sw.reportsOutage = 0, false
			return nil
		}
		sw.inflightStatus = &status
	}
	return []effect.Effect{effect.WritePresenceStatus{Presence: key, UID: object.UID, Status: *sw.inflightStatus}}
}

// storeUnavailableStatus returns the last known status, changed to show that etcd is down. changed is false
// if the status shows that already, or if Rollcall doesn't apply the Presence.
func storeUnavailableStatus(last v1alpha1.PresenceStatus, controller verdict.ControllerState, group *assess.MemberGroup) (status v1alpha1.PresenceStatus, changed bool) {
	ready := meta.FindStatusCondition(last.Conditions, v1alpha1.ConditionReady)
	if controller.StoreUnavailableFor < verdict.StoreOutageLimit || group.RejectReason != "" || ready == nil || ready.Reason == v1alpha1.ReasonStoreAway {
		return v1alpha1.PresenceStatus{}, false
	}
	status = *last.DeepCopy()
	s := editStatus(&status, group.Presence, controller.Now)
	s.Reason = v1alpha1.ReasonStoreAway
	away := problem.New(s.Reason, "Rollcall's etcd doesn't answer, so Rollcall moves no clients. After a minute, pods return to service. "+
		"The rest of this status is the last known.")
	s.report(v1alpha1.ConditionReady, metav1.ConditionFalse, away)
	if group.MemberKind != v1alpha1.SubjectClients { // Rollcall never acts on clients
		s.report(v1alpha1.ConditionFrozen, metav1.ConditionTrue, away)
	}
	s.setHealthyUnknownIfCannotAct(last.Conditions, group.Presence)
	return status, true
}
