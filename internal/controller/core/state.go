package core

import (
	"maps"
)

// StateAsInputs returns the part of the Core's state that effects can change, as inputs. A simulation that
// carries out the effects from now on begins with this state.
func (c *Core) StateAsInputs() (all []Input) {
	for p := range c.objects.Presences {
		all = append(all, ObjectUpdate{Presence: p})
	}
	for p := range c.objects.Pods {
		all = append(all, ObjectUpdate{Pod: p})
	}
	for s := range c.endpoints.All {
		all = append(all, EndpointSliceUpdate{Slice: s})
	}
	for fo := range c.failovers.All {
		all = append(all, ObjectUpdate{Failover: fo})
	}
	return append(all,
		fullUpdate(c.evidence.ServerRecords()),
		fullUpdate(c.evidence.Directives()),
		fullUpdate(c.evidence.Assignments()),
		fullUpdate(c.evidence.PendingFailbacks()),
		fullUpdate(c.evidence.Penalties()),
		ObservationUpdate{Reset: true, Put: c.evidence.AllObservations()},
	)
}

func fullUpdate[V any](records map[string]V) StoreUpdate[string, V] {
	return StoreUpdate[string, V]{Reset: true, Put: maps.Clone(records)}
}

// Installation returns the namespace of this installation.
func (c *Core) Installation() string { return c.cfg.Installation.Namespace }

// IsLeader reports whether this controller leads.
func (c *Core) IsLeader() bool { return c.term != 0 }

// ForgetEffects forgets the effects in progress. Those that are still needed begin again.
func (c *Core) ForgetEffects() { c.effects = effectTracker{} }
