package presence

import (
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// writeStoreUnavailable returns an effect that marks the status of a Presence as out of date because etcd is
// down. The former leader writes this status, because no leader can be elected without etcd. If only this
// controller has lost its connection to etcd, the new leader corrects the status.
func (sw *statusWriter) writeStoreUnavailable(key types.NamespacedName, object *v1alpha1.Presence, controller verdict.ControllerState, group *judge.MemberGroup) []effect.Effect {
	if controller.StoreUnavailableFor < verdict.StoreOutageLimit {
		return nil
	}
	if sw.inflightStatus == nil || sw.inflightStatus.Reason != v1alpha1.ReasonStoreAway {
		status, changed := storeUnavailableStatus(object.Status, controller, group)
		if !changed {
			sw.leaderTerm = 0
			return nil
		}
		sw.inflightStatus = &status
	}
	return []effect.Effect{effect.WritePresenceStatus{Presence: key, UID: object.UID, Status: *sw.inflightStatus}}
}

// storeUnavailableStatus returns the last known status, changed to show that etcd is down. changed is false
// if the status shows that already, or if Rollcall doesn't apply the Presence.
func storeUnavailableStatus(last v1alpha1.PresenceStatus, controller verdict.ControllerState, group *judge.MemberGroup) (s v1alpha1.PresenceStatus, changed bool) {
	ready := meta.FindStatusCondition(last.Conditions, v1alpha1.ConditionReady)
	if controller.StoreUnavailableFor < verdict.StoreOutageLimit || group.RejectReason != "" || ready == nil || ready.Reason == v1alpha1.ReasonStoreAway {
		return v1alpha1.PresenceStatus{}, false
	}
	s = *last.DeepCopy()
	s.Reason = v1alpha1.ReasonStoreAway
	set := func(kind string, status metav1.ConditionStatus) {
		meta.SetStatusCondition(&s.Conditions, metav1.Condition{
			Type: kind, Status: status, Reason: v1alpha1.ReasonStoreAway, Message: "Rollcall's etcd doesn't answer, so Rollcall moves no clients. The rest of this status is the last known.",
			ObservedGeneration: group.Presence.Generation, LastTransitionTime: cluster.APITime(controller.Now),
		})
	}
	set(v1alpha1.ConditionReady, metav1.ConditionFalse)
	if group.MemberKind != v1alpha1.SubjectClients { // Rollcall never acts on clients
		set(v1alpha1.ConditionFrozen, metav1.ConditionTrue)
	}
	return s, true
}
