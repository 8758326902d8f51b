package control

import (
	"maps"

	"github.com/rollcall-dev/rollcall/internal/store"
)

// Known returns everything that effects can change, as inputs. A simulation that carries out the
// effects from now on begins with this state.
func (c *Core) Known() (all []Input) {
	for p := range c.objects.Presences {
		all = append(all, Object{Presence: p})
	}
	for p := range c.objects.Pods {
		all = append(all, Object{Pod: p})
	}
	for s := range c.endpoints.All {
		all = append(all, Slice{Slice: s})
	}
	for fo := range c.failovers.All {
		all = append(all, Object{Failover: fo})
	}
	return append(all,
		Servers{Update: everything(c.book.Records())},
		Directives{Update: everything(c.book.Directives())},
		Assignments{Update: everything(c.book.Assignments())},
		Due{Update: everything(c.book.Due())},
		Penalties{Update: everything(c.book.Penalties())},
		Observations{Update: store.Update[store.ObservationKey, store.Observation]{Reset: true, Put: c.book.Reports()}},
	)
}

func everything[V any](records map[string]V) store.Update[string, V] {
	return store.Update[string, V]{Reset: true, Put: maps.Clone(records)}
}

// Installation returns the namespace of this installation.
func (c *Core) Installation() string { return c.cfg.Installation.Namespace }

// Leads tells whether this controller leads.
func (c *Core) Leads() bool { return c.term != 0 }

// Abandon forgets the effects in progress. Those that are still needed begin again.
func (c *Core) Abandon() { c.agenda = agenda{} }
