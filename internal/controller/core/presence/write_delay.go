package presence

import (
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// slowStatusWriteInterval is how often a status is written if only messages or a few counts have changed.
	slowStatusWriteInterval = 30 * time.Second
	// fastStatusWriteInterval is how often a status is written if counts have changed by at least
	// 1/significantChangeDivisor of the members.
	fastStatusWriteInterval  = time.Second
	significantChangeDivisor = 100
)

// writeDelay returns how long after the last write to write a new status. unchanged is true if there is
// nothing to write.
func writeDelay(old, updated v1alpha1.PresenceStatus) (after time.Duration, unchanged bool) {
	switch {
	case sameStatus(old, updated):
		return 0, true
	case hasUrgentChange(old, updated):
		return 0, false
	case changedSignificantly(old.Counts.Members, updated.Counts.Members, updated.Counts.Members) ||
		changedSignificantly(old.Counts.Alive, updated.Counts.Alive, updated.Counts.Members) ||
		changedSignificantly(old.Counts.Suspect, updated.Counts.Suspect, updated.Counts.Members):
		return fastStatusWriteInterval, false
	default:
		return slowStatusWriteInterval, false
	}
}

// hasUrgentChange reports whether a state or a condition differs.
func hasUrgentChange(old, updated v1alpha1.PresenceStatus) bool {
	if old.ObservedGeneration != updated.ObservedGeneration || old.Mode != updated.Mode || old.Reason != updated.Reason ||
		len(old.Conditions) != len(updated.Conditions) || len(old.NotAlive) != len(updated.NotAlive) ||
		!equality.Semantic.DeepEqual(old.Evacuations, updated.Evacuations) || !equality.Semantic.DeepEqual(old.Sever, updated.Sever) {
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
	// Nodes and servers are few, so every change of their number is urgent.
	return updated.Subject != v1alpha1.SubjectClients && old.Counts.Members != updated.Counts.Members
}

func changedSignificantly(old, updated, total int32) bool {
	d := updated - old
	if d < 0 {
		d = -d
	}
	return d > 0 && d*significantChangeDivisor >= total
}

func sameStatus(a, b v1alpha1.PresenceStatus) bool { return equality.Semantic.DeepEqual(a, b) }
