// Package presence decides what the status of each Presence says, and when to write it. A status is
// written at once if a state or a condition changes, or if somebody has overwritten it. Changed
// counts wait.
package presence

import (
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/core/nodes"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences,verbs=get;list;watch
// +kubebuilder:rbac:groups=rollcall.dev,resources=presences/status,verbs=get;patch
// +kubebuilder:rbac:groups=events.k8s.io,resources=events,verbs=create;patch

// State is what a decision depends on.
type State struct {
	Result  *judge.Result
	Term    int64 // zero: this controller doesn't lead
	Objects *cluster.ObjectCache
	Nodes   *nodes.Reconciler
	// MayNotEvict tells that the controller isn't allowed to evict pods.
	MayNotEvict bool
}

// Keeper remembers the statuses that this controller has written.
type Keeper struct {
	all  map[types.NamespacedName]*page `snapshot:"all"`
	told *judge.Result                  `snapshot:"told"` // the last result that Events were made from
}

// page is the status of one Presence.
type page struct {
	written `snapshot:"written"`
	crowd   `snapshot:"crowd"`
	// writing is the status that is being written, and leading the term in which the write began.
	// by is the program that has overwritten the last status.
	writing *v1alpha1.PresenceStatus `snapshot:"writing"`
	leading int64                    `snapshot:"leading"`
	by      string                   `snapshot:"by"`
}

// written is the status that this controller wrote last, in one term.
type written struct {
	uid    types.UID               `snapshot:"uid"`
	term   int64                   `snapshot:"term"` // zero: it has written none
	status v1alpha1.PresenceStatus `snapshot:"status"`
	at     time.Time               `snapshot:"at"`
	// version is the resource version of the object after the write. It is empty if that isn't
	// known.
	version string  `snapshot:"version"`
	repairs repairs `snapshot:"repairs"`
	// moving tells that clients were changing servers, so that the counts weren't exact.
	moving bool `snapshot:"moving"`
}

// Decide returns the statuses to write and the Events to send, and when to decide again.
func (k *Keeper) Decide(s State) (effects []effect.Effect, next time.Time) {
	if k.all == nil {
		k.all = map[types.NamespacedName]*page{}
	}
	for key := range k.all {
		if s.Result.Groups[key] == nil {
			delete(k.all, key)
		}
	}
	for key, pop := range s.Result.Groups {
		object := s.Objects.Presence(key)
		if object == nil {
			continue
		}
		g := k.all[key]
		if s.Term == 0 {
			if g != nil && g.term != 0 {
				effects = append(effects, g.blind(key, object, s.Result.World, pop)...)
			}
			continue
		}
		if g == nil {
			g = &page{}
			k.all[key] = g
		}
		write, due := g.decide(s, key, object, pop)
		if write {
			effects = append(effects, effect.WritePresenceStatus{Presence: key, UID: object.UID, Status: *g.writing, OverwrittenBy: g.by})
		}
		next = timing.Earliest(next, due)
		if k.told != nil && s.Result.World.WarmedUp {
			effects = append(effects, changes(k.told, s.Result, pop)...)
		}
	}
	k.told = nil
	if s.Term != 0 {
		k.told = s.Result
	}
	return effects, next
}

// decide tells whether to write the status in g.writing now, or else when to decide again.
func (g *page) decide(s State, key types.NamespacedName, object *v1alpha1.Presence, pop *judge.MemberGroup) (write bool, next time.Time) {
	now, known := s.Result.World.Now, g.uid == object.UID && g.term == s.Term
	if !known {
		g.written = written{}
	}
	last := g.status
	switch {
	case g.writing != nil:
		last = *g.writing
	case !known:
		last = object.Status
	}
	status := g.say(s, key, last, pop)
	after, never := due(last, status)
	g.remember(now, pop, status.Counts, !never)
	if g.writing != nil {
		if !never && after == 0 { // a state or a condition has changed
			g.writing = &status
		}
		return true, time.Time{}
	}
	if known {
		if g.moving && pop.ClientCounts.RecentlyMoved == 0 {
			after = min(after, promptly) // now the counts are exact
		}
		wait := after - now.Sub(g.at)
		if after > 0 && !g.differs.IsZero() {
			wait = max(wait, calm-now.Sub(g.differs))
		}
		by, spoilt := g.spoilt(object)
		switch pause := g.repairs.wait(now); {
		case !spoilt && never:
			return false, time.Time{}
		case spoilt && pause <= 0:
			g.repairs, wait = g.repairs.made(now), 0
			g.by = by
		case spoilt && (never || pause < wait):
			wait = pause
		}
		if wait > 0 {
			return false, now.Add(wait)
		}
	}
	g.writing, g.leading, g.at, g.moving = &status, s.Term, now, pop.ClientCounts.RecentlyMoved > 0
	return true, time.Time{}
}

// say returns the new status. last is the previous one.
func (g *page) say(s State, key types.NamespacedName, last v1alpha1.PresenceStatus, pop *judge.MemberGroup) v1alpha1.PresenceStatus {
	status := Status(last, s.Result, pop)
	if pop.Subject == v1alpha1.SubjectNodes && pop.RejectReason == "" {
		all, reason, blocked := s.Nodes.EvacuationStatus(s.Result.World.Now, key)
		evacuated(&status, last.Evacuations, all, blocked, s.Result)
		if reason != "" && meta.IsStatusConditionTrue(status.Conditions, v1alpha1.ConditionReady) {
			status.Reason = reason
		}
	}
	if pop.Subject == v1alpha1.SubjectServers && pop.Presence.Spec.Servers.Failover.Restart != nil && s.MayNotEvict && status.Reason == "" {
		status.Reason = v1alpha1.ReasonMayNotEvict
	}
	if pop.Subject == v1alpha1.SubjectClients && g.settled > 0 {
		status.Counts = once(status.Counts, g.settled, pop.ClientCounts.RecentlyMoved)
	}
	return status
}

// Wrote applies the result of WritePresence.
func (k *Keeper) Wrote(of effect.WritePresenceStatus, r effect.Result) {
	g := k.all[of.Presence]
	if g == nil || g.writing == nil {
		return
	}
	if sameStatus(*g.writing, of.Status) {
		g.writing, g.by = nil, ""
	}
	switch {
	case r.Failed():
	case of.Status.Reason == v1alpha1.ReasonStoreAway: // the next leader writes the whole status
		delete(k.all, of.Presence)
	default:
		g.uid, g.term, g.status, g.version = of.UID, g.leading, of.Status, r.ResourceVersion
	}
}

// Own tells whether the newest version of a Presence is the one that this controller has written.
func (k *Keeper) Own(p *v1alpha1.Presence) bool {
	g := k.all[types.NamespacedName{Namespace: p.Namespace, Name: p.Name}]
	return g != nil && (g.version == p.ResourceVersion || g.writing != nil)
}
