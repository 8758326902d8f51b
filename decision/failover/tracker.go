// Package failover runs Failovers from the decision to their end. Each decision becomes a Failover object
// before its steps begin. Any leader can continue from the object and from the records in etcd.
//
// The package is pure: it returns what to do as effects.
package failover

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/plan"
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
	installation v1alpha1.Installation
	objects      *cluster.ObjectCache
	entries      map[types.NamespacedName]*trackedFailover
	// pendingCreations are the Failovers that are queued for creation in the API server, by pod.
	pendingCreations map[string]*pendingCreation
	batch            batchRenewal
	// owned caches the last result of Owned. Set it to nil whenever an entry is added or removed, or its object
	// changes.
	owned *Owned
}

type trackedFailover struct {
	// object is the newest known version of the Failover. It is shared with the informer cache, so it must
	// not be modified.
	object *v1alpha1.Failover
	// createdAt is when this controller created the Failover. It is reset to zero once the Failover appears
	// in the informer cache.
	createdAt time.Time
	// firstSeenAt is when this controller first knew of the Failover.
	firstSeenAt time.Time
	runState    failoverRunState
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
	t.owned = nil
	switch {
	case e == nil || e.object.UID != fo.UID:
		t.entries[key] = &trackedFailover{object: fo, firstSeenAt: now}
	case resourceVersion(fo) >= resourceVersion(e.object):
		e.object, e.createdAt = fo, time.Time{}
	default: // this controller has written a newer version
		e.createdAt = time.Time{}
	}
}

// Delete removes a Failover that was deleted in the API server.
func (t *Tracker) Delete(fo *v1alpha1.Failover) {
	delete(t.entries, cluster.KeyOf(fo))
	t.owned = nil
}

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

// owns reports whether a Failover belongs to this Rollcall installation. A Failover belongs to the
// installation of its Presence. If the Presence was deleted, the Failover's own installation label decides.
func (t *Tracker) owns(fo *v1alpha1.Failover) bool {
	if p := t.objects.Presence(presenceOf(fo)); p != nil {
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

// WithLatestStatus returns a Failover with the status of its last step, which the API server may not have yet. Call it
// only after a step in the current term.
func (t *Tracker) WithLatestStatus(fo *v1alpha1.Failover) *v1alpha1.Failover {
	return withStatus(fo, t.entries[cluster.KeyOf(fo)].runState.status)
}

// PendingCreations returns the moves whose Failover is being created, sorted by pod. It leaves out
// Failovers of nodes, and those with the reason Stuck.
func (t *Tracker) PendingCreations() []plan.ActiveFailover {
	all := make([]plan.ActiveFailover, 0, len(t.pendingCreations))
	for _, pod := range slices.Sorted(maps.Keys(t.pendingCreations)) {
		if move, isPending := t.PendingCreation(pod); isPending {
			all = append(all, move)
		}
	}
	return all
}

// PendingCreation returns the entry of PendingCreations for one pod.
func (t *Tracker) PendingCreation(pod string) (_ plan.ActiveFailover, isPending bool) {
	c := t.pendingCreations[pod]
	if c == nil || c.object.OfNode() || c.object.ClosesStuckConnections() {
		return plan.ActiveFailover{}, false
	}
	return c.move, true
}
