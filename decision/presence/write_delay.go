package presence

import (
	"reflect"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

const (
	// slowStatusWriteInterval is how often a status is written if only messages or a few counts have changed.
	slowStatusWriteInterval = 30 * time.Second
	// fastStatusWriteInterval is the time between two status writes if a stop of failover has a new explanation, or
	// if the member counts have changed significantly. A change is significant if it is at least the number of
	// members divided by significantChangeDivisor.
	fastStatusWriteInterval  = time.Second
	significantChangeDivisor = 100
)

// writeDelay returns the minimum time between the previous status write and the write of the updated status.
// unchanged is true if the two statuses are equal.
func writeDelay(old, updated v1alpha1.PresenceStatus) (after time.Duration, unchanged bool) {
	switch {
	case sameStatus(old, updated):
		return 0, true
	case hasUrgentChange(old, updated):
		return 0, false
	case whyClientsStay(old) != whyClientsStay(updated), !slices.EqualFunc(old.TroubledPods, updated.TroubledPods, isSameTrouble):
		// Clients may be waiting, and the first message often lacks evidence that arrives a moment later.
		return fastStatusWriteInterval, false
	case changedSignificantly(old.Counts.Members, updated.Counts.Members, updated.Counts.Members) ||
		changedSignificantly(old.Counts.Alive, updated.Counts.Alive, updated.Counts.Members) ||
		changedSignificantly(old.Counts.Suspect, updated.Counts.Suspect, updated.Counts.Members):
		return fastStatusWriteInterval, false
	default:
		return slowStatusWriteInterval, false
	}
}

// hasUrgentChange reports whether two statuses differ in something that must be written at once, such as a
// member's state or a condition's reason.
func hasUrgentChange(old, updated v1alpha1.PresenceStatus) bool {
	if old.ObservedGeneration != updated.ObservedGeneration || old.Mode != updated.Mode || old.Reason != updated.Reason ||
		old.FollowsEndpoints != updated.FollowsEndpoints || old.RoomForUnready != updated.RoomForUnready ||
		len(old.Conditions) != len(updated.Conditions) || len(old.NotAlive) != len(updated.NotAlive) ||
		!equality.Semantic.DeepEqual(old.Evacuations, updated.Evacuations) || !equality.Semantic.DeepEqual(old.Sever, updated.Sever) ||
		!equality.Semantic.DeepEqual(old.Restarts, updated.Restarts) || !slices.Equal(old.OtherPorts, updated.OtherPorts) ||
		!slices.Equal(old.SessionAffinities, updated.SessionAffinities) || !slices.Equal(old.RoutedServices, updated.RoutedServices) ||
		!ptr.Equal(old.Protection, updated.Protection) ||
		problem.DueRestart(&old) != problem.DueRestart(&updated) || hangsNeedWrite(old.Hangs, updated.Hangs) {
		return true
	}
	for i, m := range updated.NotAlive {
		if previous := old.NotAlive[i]; previous.Name != m.Name || previous.State != m.State {
			return true
		}
	}
	for _, c := range updated.Conditions {
		previous := meta.FindStatusCondition(old.Conditions, c.Type)
		if previous == nil || previous.Status != c.Status || previous.Reason != c.Reason {
			return true
		}
	}
	// Write every change in the number of nodes or pods at once, because there are few of them, unlike
	// clients.
	return updated.Subject != v1alpha1.SubjectClients && old.Counts.Members != updated.Counts.Members
}

func isSameTrouble(a, b v1alpha1.TroubledPod) bool {
	return a.Name == b.Name && a.Symptom == b.Symptom && a.OutOfService == b.OutOfService && ptr.Equal(a.WaitsFor, b.WaitsFor) &&
		a.Dependency == b.Dependency && (!b.OutOfService || isSameAccount(a.Clients, b.Clients))
}

// isSameAccount ignores how many clients wait, because that changes all the time.
func isSameAccount(a, b v1alpha1.ClientAccount) bool {
	return a.Moved == b.Moved && a.Fate == b.Fate && a.Message == b.Message
}

// whyClientsStay returns the message of the condition Frozen, or "" if failover isn't stopped and no pod is in trouble.
func whyClientsStay(s v1alpha1.PresenceStatus) string {
	if c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen); c != nil && (c.Status == metav1.ConditionTrue || len(s.TroubledPods) > 0) {
		return c.Message
	}
	return ""
}

func changedSignificantly(old, updated, total int32) bool {
	d := updated - old
	if d < 0 {
		d = -d
	}
	return d > 0 && d*significantChangeDivisor >= total
}

// sameStatus reports whether two statuses are semantically equal. It tries reflect.DeepEqual first, because that is
// several times faster, and most statuses are unchanged.
func sameStatus(a, b v1alpha1.PresenceStatus) bool {
	return reflect.DeepEqual(&a, &b) || equality.Semantic.DeepEqual(a, b)
}
