package core

import (
	"maps"
)

// StateAsInputs returns the Kubernetes objects and etcd records that effects can change, as a list of inputs.
// A replay reads from them how things stood when the recording began.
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
		resetUpdateFrom(c.evidence.ServerRecords()),
		resetUpdateFrom(c.evidence.Directives()),
		resetUpdateFrom(c.evidence.FallbackAssignments()),
		resetUpdateFrom(c.evidence.PendingFailbacks()),
		resetUpdateFrom(c.evidence.FlapPenalties()),
		ObservationUpdate{Reset: true, Put: c.evidence.AllObservations()},
	)
}

func resetUpdateFrom[V any](records map[string]V) StoreUpdate[string, V] {
	return StoreUpdate[string, V]{Reset: true, Put: maps.Clone(records)}
}
