package cluster

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// maxPreferredPerNamespace is how many Presences of one namespace come first because of their mode. It leaves some
// places to the other namespaces, even if those only advise.
const maxPreferredPerNamespace = v1alpha1.MaxServerPresences * 9 / 10

// PresencesBeyondLimit returns those of an installation's Presences of servers that get no place. They must be resolved.
//
// The Presences in the installation's namespace come first, because all others depend on them. Those in mode Automatic
// follow. Among equals, the namespace with the most Presences loses a place, and gives up its derived and newest one.
func PresencesBeyondLimit(all []*v1alpha1.Presence, installation string) map[types.NamespacedName]bool {
	if len(all) <= v1alpha1.MaxServerPresences {
		return nil
	}
	const ofInstallation, preferred, other = 0, 1, 2
	type claim struct {
		presence *v1alpha1.Presence
		class    int
		position int // in its namespace
	}
	claims := make([]claim, len(all))
	for i, p := range all {
		claims[i] = claim{presence: p, class: other}
		if p.Spec.Servers.Failover.Mode == v1alpha1.ModeAutomatic {
			claims[i].class = preferred
		}
	}
	byRank := func(a, b claim) int {
		if order := cmp.Or(a.class-b.class, a.position-b.position); order != 0 {
			return order
		}
		return v1alpha1.ComparePrecedence(a.presence, b.presence)
	}
	slices.SortFunc(claims, byRank)
	counts := map[string]int{}
	for i := range claims {
		c := &claims[i]
		c.position = counts[c.presence.Namespace]
		counts[c.presence.Namespace]++
		if c.presence.Namespace == installation {
			c.class = ofInstallation
		} else if c.position >= maxPreferredPerNamespace {
			c.class = other
		}
	}
	slices.SortFunc(claims, byRank)
	beyond := map[types.NamespacedName]bool{}
	for _, c := range claims[v1alpha1.MaxServerPresences:] {
		beyond[KeyOf(c.presence)] = true
	}
	return beyond
}
