package presence

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/effect"
)

const (
	// If another program keeps overwriting a status, each repair waits twice as long as the one before, from
	// minRepairBackoff to maxRepairBackoff. Otherwise the two programs would keep each other busy.
	minRepairBackoff = time.Second
	maxRepairBackoff = 5 * time.Minute
	// repairBackoffResetAfter is how long a status must go without being repaired before the backoff between
	// repairs is reset.
	repairBackoffResetAfter = 2 * maxRepairBackoff
)

// statusRepairBackoff is the exponential backoff for rewriting a status that another program keeps
// overwriting.
type statusRepairBackoff struct {
	repairCount  int
	lastRepairAt time.Time
}

// remainingDelay returns how long to wait before an overwritten status may be rewritten. A result of 0 or
// less means that it may be rewritten now.
func (r statusRepairBackoff) remainingDelay(now time.Time) time.Duration {
	if r.repairCount == 0 || now.Sub(r.lastRepairAt) >= repairBackoffResetAfter {
		return 0
	}
	backoff := maxRepairBackoff
	if shift := r.repairCount - 1; shift < 9 { // avoid an overflow: after nine doublings, the backoff exceeds maxRepairBackoff anyway
		backoff = min(minRepairBackoff<<shift, maxRepairBackoff)
	}
	return r.lastRepairAt.Add(backoff).Sub(now)
}

// afterRepair returns the updated backoff state after an overwritten status has been rewritten at the given
// time.
func (r statusRepairBackoff) afterRepair(now time.Time) statusRepairBackoff {
	if now.Sub(r.lastRepairAt) >= repairBackoffResetAfter {
		r.repairCount = 0
	}
	return statusRepairBackoff{repairCount: r.repairCount + 1, lastRepairAt: now}
}

// wasOverwritten reports whether another program has overwritten the status. manager is that program,
// according to the managed fields.
func (w lastStatusWrite) wasOverwritten(p *v1alpha1.Presence) (manager string, overwritten bool) {
	if p.UID != w.uid || w.resourceVersion == "" {
		return "", false
	}
	if order, err := resourceversion.CompareResourceVersion(p.ResourceVersion, w.resourceVersion); err != nil || order <= 0 {
		return "", false
	}
	if containsStatus(p.Status, w.status) {
		return "", false
	}
	var last time.Time
	manager = "somebody"
	for _, f := range p.ManagedFields {
		if f.Subresource == "status" && f.Manager != effect.FieldManager && f.Time != nil && f.Time.After(last) {
			manager, last = f.Manager, f.Time.Time
		}
	}
	return manager, true
}

// containsStatus reports whether a status still contains everything that was written. Other programs may have
// added conditions of their own.
func containsStatus(actual, written v1alpha1.PresenceStatus) bool {
	return actual.ObservedGeneration == written.ObservedGeneration && actual.Subject == written.Subject &&
		actual.Mode == written.Mode && actual.Reason == written.Reason && equality.Semantic.DeepEqual(actual.Counts, written.Counts) &&
		equality.Semantic.DeepEqual(actual.Evacuations, written.Evacuations) && equality.Semantic.DeepEqual(actual.Sever, written.Sever) &&
		equality.Semantic.DeepEqual(actual.Restarts, written.Restarts) && slices.Equal(actual.OtherPorts, written.OtherPorts) &&
		equality.Semantic.DeepEqual(actual.Hangs, written.Hangs) && slices.Equal(actual.Problems, written.Problems) &&
		slices.Equal(actual.SessionAffinities, written.SessionAffinities) && slices.Equal(actual.RoutedServices, written.RoutedServices) &&
		!slices.ContainsFunc(written.Conditions, func(c metav1.Condition) bool {
			n := meta.FindStatusCondition(actual.Conditions, c.Type)
			return n == nil || n.Status != c.Status || n.Reason != c.Reason || n.Message != c.Message ||
				n.ObservedGeneration != c.ObservedGeneration || n.LastTransitionTime.Unix() != c.LastTransitionTime.Unix()
		}) &&
		!slices.ContainsFunc(written.NotAlive, func(m v1alpha1.MemberStatus) bool {
			return !slices.ContainsFunc(actual.NotAlive, func(n v1alpha1.MemberStatus) bool {
				return n.Name == m.Name && n.State == m.State && n.Message == m.Message &&
					n.Since.UnixMicro() == m.Since.UnixMicro() // the API stores only microseconds
			})
		})
}
