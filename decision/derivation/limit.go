package derivation

import (
	"maps"
	"math"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// places shares v1alpha1.MaxServerPresences among the namespaces, in the same way as the core does. It also counts the
// derived Presences that don't exist yet, so that they can displace others.
type places struct {
	claims map[string][]*v1alpha1.Presence // by namespace
	stale  map[string]bool                 // the namespaces that have changed since their claims were set
	beyond map[types.NamespacedName]bool   // the claims without a place
}

// notCreatedYet sorts a new Presence behind the existing ones.
var notCreatedYet = metav1.Unix(math.MaxUint32, 0)

// sharePlaces decides which Presences get a place. It reads all changed namespaces, not only the one that is being
// planned. Otherwise a new leader would create Presences, and delete them again when it plans the next namespace.
func (p *Planner) sharePlaces() {
	differs := false
	for name := range p.places.stale {
		claims := p.claimsOf(p.namespaces[name])
		differs = differs || !slices.EqualFunc(claims, p.places.claims[name], func(a, b *v1alpha1.Presence) bool {
			return v1alpha1.ComparePrecedence(a, b) == 0 && a.Spec.Servers.Failover.Mode == b.Spec.Servers.Failover.Mode
		})
		p.places.claims[name] = claims
		if len(claims) == 0 {
			delete(p.places.claims, name)
		}
	}
	clear(p.places.stale)
	if !differs {
		return
	}
	before := p.places.beyond
	p.places.beyond = cluster.PresencesBeyondLimit(slices.Concat(slices.Collect(maps.Values(p.places.claims))...), p.cfg.Installation.Namespace)
	for _, keys := range []map[types.NamespacedName]bool{before, p.places.beyond} {
		for key := range keys {
			if before[key] != p.places.beyond[key] {
				p.changed[key.Namespace] = true
			}
		}
	}
}

// claimsOf returns the Presences that a namespace would have without the limit. ns can be nil.
func (p *Planner) claimsOf(ns *namespace) (all []*v1alpha1.Presence) {
	if ns == nil {
		return nil
	}
	for _, presence := range ns.presences {
		if p.cfg.Installation.Owns(presence) && (!IsManaged(presence) || p.waitsForLabels(ns)) {
			all = append(all, presence.Resolved())
		}
	}
	for _, c := range p.rankedCandidates(ns, ns.pods.selectCohorts(p.selectors(ns))) {
		if c.getsPresence {
			claim := newPresence(c.Service, "", c.mode)
			claim.CreationTimestamp = notCreatedYet
			if c.existing != nil {
				claim.CreationTimestamp = c.existing.CreationTimestamp
			}
			all = append(all, claim)
		}
	}
	slices.SortFunc(all, v1alpha1.ComparePrecedence)
	return all
}
