package failover

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/policy"
)

// LateCauseWindow is how long after its creation a finished Failover can still get a cause, or its impact.
const LateCauseWindow = time.Minute

// Owned holds the Failovers of this installation. Each list is sorted by CompareByName. An Owned is immutable, and
// all decisions share the same one until a Failover changes. Thousands of finished Failovers therefore cost no time
// while nothing changes.
type Owned struct {
	OfPods, OfNodes []*v1alpha1.Failover
	// Recent has each Failover of OfPods that is unfinished, or younger than LateCauseWindow. It may also have
	// older ones, because the list is only rebuilt when a Failover changes.
	Recent []*v1alpha1.Failover
	// ByPresence groups OfPods by the Presence of their pods.
	ByPresence map[types.NamespacedName][]*v1alpha1.Failover

	// aboveLimit are the oldest finished Failovers of each Presence that has more than FinishedFailoverLimit.
	aboveLimit []*v1alpha1.Failover
	// awaitsInformer is true if this controller has created a Failover that the informer hasn't delivered yet. Such
	// a Failover is dropped after cacheSyncTimeout, so this Owned can't be reused.
	awaitsInformer bool
}

// Owned returns the Failovers of this installation.
func (t *Tracker) Owned(now time.Time) *Owned {
	if t.owned != nil && !t.owned.awaitsInformer {
		return t.owned
	}
	maps.DeleteFunc(t.entries, func(_ types.NamespacedName, e *trackedFailover) bool {
		return !e.createdAt.IsZero() && now.Sub(e.createdAt) > cacheSyncTimeout
	})
	o := &Owned{ByPresence: map[types.NamespacedName][]*v1alpha1.Failover{}}
	for _, e := range t.entries {
		o.awaitsInformer = o.awaitsInformer || !e.createdAt.IsZero()
		switch {
		case !t.owns(e.object):
		case e.object.OfNode():
			o.OfNodes = append(o.OfNodes, e.object)
		default:
			o.OfPods = append(o.OfPods, e.object)
		}
	}
	slices.SortFunc(o.OfPods, CompareByName)
	slices.SortFunc(o.OfNodes, CompareByName)
	for _, fo := range o.OfPods {
		o.ByPresence[presenceOf(fo)] = append(o.ByPresence[presenceOf(fo)], fo)
		if !IsFinished(fo) || now.Sub(fo.CreationTimestamp.Time) <= LateCauseWindow {
			o.Recent = append(o.Recent, fo)
		}
	}
	o.aboveLimit = slices.Concat(oldestFinished(o.OfPods), oldestFinished(o.OfNodes))
	t.owned = o
	return o
}

// ForgetOwned makes the next call of Owned look at all Failovers. Call it when a Presence has changed, because
// its Failovers may now belong to another installation.
func (t *Tracker) ForgetOwned() { t.owned = nil }

// CompareByName orders Failovers by namespace and name.
func CompareByName(a, b *v1alpha1.Failover) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}

func presenceOf(fo *v1alpha1.Failover) types.NamespacedName {
	return types.NamespacedName{Namespace: fo.Namespace, Name: fo.Spec.Presence}
}

// oldestFinished returns the finished Failovers of each Presence, except for the newest FinishedFailoverLimit.
func oldestFinished(all []*v1alpha1.Failover) (oldest []*v1alpha1.Failover) {
	finished := map[types.NamespacedName][]*v1alpha1.Failover{}
	for _, fo := range all {
		if IsFinished(fo) && fo.Status.CompletedAt != nil {
			finished[presenceOf(fo)] = append(finished[presenceOf(fo)], fo)
		}
	}
	for _, group := range finished {
		if len(group) > FinishedFailoverLimit {
			slices.SortStableFunc(group, func(a, b *v1alpha1.Failover) int { return b.Status.CompletedAt.Compare(a.Status.CompletedAt.Time) })
			oldest = append(oldest, group[FinishedFailoverLimit:]...)
		}
	}
	return oldest
}

// Prune returns effects that delete the oldest finished Failovers of each Presence. Failovers that still keep
// pods out of service aren't deleted, because they show users why the pods are out. Neither are those that have
// recently closed sessions, because policy.MayMoveSessions counts them.
func (o *Owned) Prune(now time.Time, keepsPodsOut func(fo *v1alpha1.Failover) bool) (effects []effect.Effect) {
	for _, fo := range o.aboveLimit {
		if !keepsPodsOut(fo) && now.Sub(sessionMoveOf(fo).LastClosedAt) >= policy.SessionMoveMemory {
			effects = append(effects, effect.DeleteFailover{Failover: cluster.KeyOf(fo), UID: fo.UID})
		}
	}
	return effects
}
