// Package fake carries out the controller's effects where there is no etcd and no Kubernetes API: in the
// simulators and in tests. It returns what watches would show. Each effect succeeds at once, so the caller adds
// delays and failures. Driver runs a core against these fakes in tests.
package fake

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Etcd is an in-memory fake of the etcd records that the controller writes. Its maps are keyed by pod
// ("namespace/pod").
type Etcd struct {
	Directives       map[string]record.Directive
	PendingFailbacks map[string]record.PendingFailback
	Penalties        map[string]record.FlapPenalty
	Assignments      map[string]record.FallbackProbeAssignment
}

// NewEtcd returns an empty Etcd.
func NewEtcd() *Etcd {
	return &Etcd{
		Directives: map[string]record.Directive{}, PendingFailbacks: map[string]record.PendingFailback{}, Penalties: map[string]record.FlapPenalty{},
		Assignments: map[string]record.FallbackProbeAssignment{},
	}
}

// Apply carries out an effect on the fake etcd, and returns the resulting watch updates. It returns no
// updates if the effect doesn't change etcd.
func (e *Etcd) Apply(now time.Time, eff effect.Effect) (changes []core.Input) {
	switch eff := eff.(type) {
	case effect.PutDirective:
		if eff.IsUpdate && e.Directives[eff.Pod].Failover != eff.Directive.Failover {
			return nil
		}
		return []core.Input{putRecord(e.Directives, eff.Pod, eff.Directive)}
	case effect.DeleteDirective:
		return e.withdrawDirective(now, eff)
	case effect.PutCheckpoint:
		if eff.FlapPenalty != nil {
			changes = append(changes, putRecord(e.Penalties, eff.Pod, *eff.FlapPenalty))
		}
		if eff.FallbackAssignment != nil {
			changes = append(changes, putRecord(e.Assignments, eff.Pod, *eff.FallbackAssignment))
		}
	case effect.DeleteCheckpoint:
		switch eff.Kind {
		case effect.CheckpointPendingFailback:
			return []core.Input{deleteRecord(e.PendingFailbacks, eff.Pod)}
		case effect.CheckpointFlapPenalty:
			return []core.Input{deleteRecord(e.Penalties, eff.Pod)}
		case effect.CheckpointFallbackAssignment:
			return []core.Input{deleteRecord(e.Assignments, eff.Pod)}
		}
	}
	return changes
}

// withdrawDirective deletes the directive of a Failover. If the directive took the pod out of service,
// withdrawDirective also records that clients should be moved back to the pod.
func (e *Etcd) withdrawDirective(now time.Time, eff effect.DeleteDirective) []core.Input {
	d, known := e.Directives[eff.Pod]
	if !known || d.Failover != eff.FailoverName {
		return nil
	}
	changes := []core.Input{deleteRecord(e.Directives, eff.Pod)}
	if d.Drain {
		changes = append(changes, putRecord(e.PendingFailbacks, eff.Pod, record.PendingFailback{Failover: eff.FailoverName, RecoveredAt: now}))
	}
	return changes
}

func putRecord[V any](records map[string]V, key string, value V) core.StoreUpdate[string, V] {
	records[key] = value
	return core.StoreUpdate[string, V]{Put: map[string]V{key: value}}
}

func deleteRecord[V any](records map[string]V, key string) core.StoreUpdate[string, V] {
	delete(records, key)
	return core.StoreUpdate[string, V]{Deleted: []string{key}}
}
