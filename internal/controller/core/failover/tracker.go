// Package failover runs Failovers from the decision to their end. Each decision becomes a Failover object
// before anything else happens. Any leader can continue from the object and from the records in etcd.
//
// The package is pure: it returns what to do as effects.
package failover

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=failovers,verbs=get;list;watch;create;delete
// +kubebuilder:rbac:groups=rollcall.dev,resources=failovers/status,verbs=get;patch
// +kubebuilder:rbac:groups=events.k8s.io,resources=events,verbs=create;patch

const (
	// cacheSyncTimeout is how long a Failover that this controller has created may be missing from the
	// informer cache. After that, the controller treats it as deleted.
	cacheSyncTimeout = 10 * time.Second
	// FinishedFailoverLimit is how many finished Failovers of each Presence are kept.
	FinishedFailoverLimit = 20
)

// Tracker holds all Failovers that this controller knows, and their progress.
type Tracker struct {
	installation v1alpha1.Installation                     `snapshot:"ours"`
	objects      *cluster.ObjectCache                      `snapshot:"objects"`
	entries      map[types.NamespacedName]*trackedFailover `snapshot:"all"`
	// pendingCreations are the Failovers that are queued for creation in the API server, by server.
	pendingCreations map[string]*pendingCreation `snapshot:"creations"`
}

type trackedFailover struct {
	// object is the newest known version of the Failover. It is shared with the informer cache, so it must
	// not be modified.
	object *v1alpha1.Failover `snapshot:"object"`
	// createdAt is when this controller created the Failover. It is reset to zero once the Failover appears
	// in the informer cache.
	createdAt time.Time `snapshot:"made"`
	// firstSeenAt is when this controller first knew of the Failover.
	firstSeenAt time.Time        `snapshot:"seen"`
	runState    failoverRunState `snapshot:"life"`
}

// New returns an empty Tracker for an installation. The Presences in objects determine which Failovers belong
// to the installation.
func New(installation v1alpha1.Installation, objects *cluster.ObjectCache) *Tracker {
	return &Tracker{installation: installation, objects: objects, entries: map[types.NamespacedName]*trackedFailover{}, pendingCreations: map[string]*pendingCreation{}}
}

// Put adds or replaces a Failover that the informer has delivered. It keeps the stored object if that is
// newer.
func (t *Tracker) Put(now time.Time, fo *v1alpha1.Failover) {
	key := cluster.KeyOf(fo)
	e := t.entries[key]
	switch {
	case e == nil || e.object.UID != fo.UID:
		t.entries[key] = &trackedFailover{object: fo, firstSeenAt: now}
	case resourceVersion(fo) >= resourceVersion(e.object):
		e.object, e.createdAt = fo, time.Time{}
	default: // this controller has written a newer version
		e.createdAt = time.Time{}
	}
}

// Delete removes an object.
func (t *Tracker) Delete(fo *v1alpha1.Failover) { delete(t.entries, cluster.KeyOf(fo)) }

// resourceVersion returns the resource version as a number, to order the versions of one object.
func resourceVersion(fo *v1alpha1.Failover) uint64 {
	v, err := strconv.ParseUint(fo.ResourceVersion, 10, 64)
	if err != nil {
		return 0
	}
	return v
}

// All iterates over the Failovers of every installation, in no order.
func (t *Tracker) All(yield func(*v1alpha1.Failover) bool) {
	for _, e := range t.entries {
		if !yield(e.object) {
			return
		}
	}
}

// Exists reports whether a Failover with the given key exists, even if it belongs to another Rollcall
// installation.
func (t *Tracker) Exists(key types.NamespacedName) bool { return t.entries[key] != nil }

// OwnedFailovers returns the Failovers of this installation, sorted by name.
func (t *Tracker) OwnedFailovers(now time.Time) []*v1alpha1.Failover {
	maps.DeleteFunc(t.entries, func(_ types.NamespacedName, e *trackedFailover) bool {
		return !e.createdAt.IsZero() && now.Sub(e.createdAt) > cacheSyncTimeout
	})
	owned := make([]*v1alpha1.Failover, 0, len(t.entries))
	for _, e := range t.entries {
		if t.owns(e.object) {
			owned = append(owned, e.object)
		}
	}
	slices.SortFunc(owned, compareByName)
	return owned
}

func compareByName(a, b *v1alpha1.Failover) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}

// owns reports whether a Failover belongs to this Rollcall installation. A Failover belongs to the
// installation of its Presence. If the Presence was deleted, the Failover's own installation label decides.
func (t *Tracker) owns(fo *v1alpha1.Failover) bool {
	if p := t.objects.Presence(types.NamespacedName{Namespace: fo.Namespace, Name: fo.Spec.Presence}); p != nil {
		return t.installation.Owns(p)
	}
	return t.installation.Owns(fo)
}

// FirstSeenAt returns when this controller first knew of a Failover.
func (t *Tracker) FirstSeenAt(fo *v1alpha1.Failover) time.Time {
	if e := t.entries[cluster.KeyOf(fo)]; e != nil {
		return e.firstSeenAt
	}
	return time.Time{}
}

// PendingCreations returns the moves whose Failover is being created, sorted by server. It leaves out
// Failovers of nodes, and those with the reason Stuck.
func (t *Tracker) PendingCreations() []plan.ActiveFailover {
	all := make([]plan.ActiveFailover, 0, len(t.pendingCreations))
	for _, server := range slices.Sorted(maps.Keys(t.pendingCreations)) {
		if c := t.pendingCreations[server]; !c.object.OfNode() && !c.object.ClosesStuckConnections() {
			all = append(all, c.move)
		}
	}
	return all
}

// Prune returns effects that delete the oldest finished Failovers of each Presence. Failovers that still keep
// pods out of service aren't deleted, because they show users why the pods are out.
func (t *Tracker) Prune(owned []*v1alpha1.Failover, keepsPodsOut func(fo *v1alpha1.Failover) bool) (effects []effect.Effect) {
	finished := map[types.NamespacedName][]*v1alpha1.Failover{}
	for _, fo := range owned {
		if IsFinished(fo) && fo.Status.CompletedAt != nil {
			presence := types.NamespacedName{Namespace: fo.Namespace, Name: fo.Spec.Presence}
			finished[presence] = append(finished[presence], fo)
		}
	}
	for _, group := range finished {
		if len(group) <= FinishedFailoverLimit {
			continue
		}
		slices.SortStableFunc(group, func(a, b *v1alpha1.Failover) int { return b.Status.CompletedAt.Compare(a.Status.CompletedAt.Time) })
		for _, fo := range group[FinishedFailoverLimit:] {
			if !keepsPodsOut(fo) {
				effects = append(effects, effect.DeleteFailover{Failover: cluster.KeyOf(fo), UID: fo.UID})
			}
		}
	}
	return effects
}
