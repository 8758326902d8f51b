package core

import (
	"maps"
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
		everything(c.book.ServerRecords()),
		everything(c.book.Directives()),
		everything(c.book.Assignments()),
		everything(c.book.PendingFailbacks()),
		everything(c.book.Penalties()),
		Observations{Reset: true, Put: c.book.AllObservations()},
	)
}

func everything[V any](records map[string]V) StoreUpdate[string, V] {
	return StoreUpdate[string, V]{Reset: true, Put: maps.Clone(records)}
}

// Installation returns the namespace of this installation.
func (c *Core) Installation() string { return c.cfg.Installation.Namespace }

// Leads tells whether this controller leads.
func (c *Core) Leads() bool { return c.term != 0 }

// Abandon forgets the effects in progress. Those that are still needed begin again.
func (c *Core) Abandon() { c.agenda = agenda{} }
