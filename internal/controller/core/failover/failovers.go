// Package failover carries Failovers from the decision to the end. Each decision becomes a
// Failover object before anything else happens. Any leader can go on from the object and from
// what is in etcd.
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
	// unseen is how long an object that this controller has created may be missing in its
	// cache. If it is missing for longer, somebody has deleted it.
	unseen = 10 * time.Second
	// History is how many finished Failovers of each Presence are kept.
	History = 20
)

// Failovers are all Failovers that this controller knows.
type Failovers struct {
	ours    v1alpha1.Installation           `snapshot:"ours"`
	objects *cluster.ObjectCache            `snapshot:"objects"`
	all     map[types.NamespacedName]*entry `snapshot:"all"`
	// creations are the decisions whose Failover objects don't exist yet, by server.
	creations map[string]*creation `snapshot:"creations"`
}

// entry is one Failover.
type entry struct {
	// object is the newest known version. It is shared with the cache, so it is replaced and
	// never changed.
	object *v1alpha1.Failover `snapshot:"object"`
	// made is when this controller created the object. It is zero once the cache has shown it.
	made time.Time `snapshot:"made"`
	// seen is when this controller first knew of it.
	seen time.Time `snapshot:"seen"`
	life life      `snapshot:"life"`
}

// New makes an empty collection for an installation. The Presences in objects say which
// Failovers belong to it.
func New(ours v1alpha1.Installation, objects *cluster.ObjectCache) *Failovers {
	return &Failovers{ours: ours, objects: objects, all: map[types.NamespacedName]*entry{}, creations: map[string]*creation{}}
}

// Put adds or replaces an object that the cache shows.
func (f *Failovers) Put(now time.Time, fo *v1alpha1.Failover) {
	key := cluster.KeyOf(fo)
	e := f.all[key]
	switch {
	case e == nil || e.object.UID != fo.UID:
		f.all[key] = &entry{object: fo, seen: now}
	case version(fo) >= version(e.object):
		e.object, e.made = fo, time.Time{}
	default: // this controller has written a newer version
		e.made = time.Time{}
	}
}

// Delete removes an object.
func (f *Failovers) Delete(fo *v1alpha1.Failover) { delete(f.all, cluster.KeyOf(fo)) }

// version orders the versions of one object.
func version(fo *v1alpha1.Failover) uint64 {
	v, err := strconv.ParseUint(fo.ResourceVersion, 10, 64)
	if err != nil {
		return 0
	}
	return v
}

// All are the Failovers of every installation, in no order.
func (f *Failovers) All(yield func(*v1alpha1.Failover) bool) {
	for _, e := range f.all {
		if !yield(e.object) {
			return
		}
	}
}

// Exists tells whether there is a Failover, of this installation or another.
func (f *Failovers) Exists(key types.NamespacedName) bool { return f.all[key] != nil }

// Ours are the Failovers of this installation, by name.
func (f *Failovers) Ours(now time.Time) []*v1alpha1.Failover {
	maps.DeleteFunc(f.all, func(_ types.NamespacedName, e *entry) bool { return !e.made.IsZero() && now.Sub(e.made) > unseen })
	ours := make([]*v1alpha1.Failover, 0, len(f.all))
	for _, e := range f.all {
		if f.owns(e.object) {
			ours = append(ours, e.object)
		}
	}
	slices.SortFunc(ours, byName)
	return ours
}

func byName(a, b *v1alpha1.Failover) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}

// owns tells whether a Failover belongs to this installation. Its Presence decides, or the
// Failover's own label if the Presence is gone.
func (f *Failovers) owns(fo *v1alpha1.Failover) bool {
	if p := f.objects.Presence(types.NamespacedName{Namespace: fo.Namespace, Name: fo.Spec.Presence}); p != nil {
		return f.ours.Owns(p)
	}
	return f.ours.Owns(fo)
}

// Seen is when this controller first knew of a Failover.
func (f *Failovers) Seen(fo *v1alpha1.Failover) time.Time {
	if e := f.all[cluster.KeyOf(fo)]; e != nil {
		return e.seen
	}
	return time.Time{}
}

// Creating are the Failovers of pods that are being created, in the order of their servers.
func (f *Failovers) Creating() []plan.ActiveFailover {
	all := make([]plan.ActiveFailover, 0, len(f.creations))
	for _, server := range slices.Sorted(maps.Keys(f.creations)) {
		if c := f.creations[server]; !c.object.OfNode() {
			all = append(all, c.active)
		}
	}
	return all
}

// Prune returns effects that delete the oldest finished Failovers of each Presence. Those that
// still keep pods out of service stay: they say why.
func (f *Failovers) Prune(ours []*v1alpha1.Failover, holdsPods func(fo *v1alpha1.Failover) bool) (effects []effect.Effect) {
	finished := map[types.NamespacedName][]*v1alpha1.Failover{}
	for _, fo := range ours {
		if Finished(fo) && fo.Status.CompletedAt != nil {
			presence := types.NamespacedName{Namespace: fo.Namespace, Name: fo.Spec.Presence}
			finished[presence] = append(finished[presence], fo)
		}
	}
	for _, some := range finished {
		if len(some) <= History {
			continue
		}
		slices.SortStableFunc(some, func(a, b *v1alpha1.Failover) int { return b.Status.CompletedAt.Compare(a.Status.CompletedAt.Time) })
		for _, fo := range some[History:] {
			if !holdsPods(fo) {
				effects = append(effects, effect.DeleteFailover{Failover: cluster.KeyOf(fo), UID: fo.UID})
			}
		}
	}
	return effects
}
