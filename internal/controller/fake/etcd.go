// Package fake carries out the controller's effects where there is no etcd and no Kubernetes API: in the
// simulator, and when a recording is replayed with other settings. It returns what watches would show. Each effect
// succeeds at once, so the caller adds delays and failures.
package fake

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Etcd holds what controllers write to etcd, by server ("namespace/pod").
type Etcd struct {
	Directives  map[string]record.Directive
	Due         map[string]record.PendingFailback
	Penalties   map[string]record.FlapPenalty
	Assignments map[string]record.FallbackAssignment
}

// NewEtcd returns an empty Etcd.
func NewEtcd() *Etcd {
	return &Etcd{
		Directives: map[string]record.Directive{}, Due: map[string]record.PendingFailback{}, Penalties: map[string]record.FlapPenalty{},
		Assignments: map[string]record.FallbackAssignment{},
	}
}

// Adopt stores records that exist already.
func (e *Etcd) Adopt(in core.Input) {
	switch in := in.(type) {
	case core.Directives:
		maps.Copy(e.Directives, in.Put)
	case core.Due:
		maps.Copy(e.Due, in.Put)
	case core.Penalties:
		maps.Copy(e.Penalties, in.Put)
	case core.Assignments:
		maps.Copy(e.Assignments, in.Put)
	}
}

// Do carries out an effect. It returns no changes if the effect changes nothing here.
func (e *Etcd) Do(now time.Time, of effect.Effect) (changes []core.Input) {
	switch of := of.(type) {
	case effect.Direct:
		return []core.Input{put(e.Directives, of.Server, of.Directive)}
	case effect.Withdraw:
		return e.withdraw(now, of)
	case effect.Keep:
		if of.Penalty != nil {
			changes = append(changes, put(e.Penalties, of.Server, *of.Penalty))
		}
		if of.Assignment != nil {
			changes = append(changes, put(e.Assignments, of.Server, *of.Assignment))
		}
	case effect.Forget:
		switch of.What {
		case effect.Due:
			return []core.Input{remove(e.Due, of.Server)}
		case effect.Penalty:
			return []core.Input{remove(e.Penalties, of.Server)}
		case effect.Assignment:
			return []core.Input{remove(e.Assignments, of.Server)}
		}
	}
	return changes
}

// withdraw deletes the directive of a Failover. If it took the server out of service, the server should get
// clients back now.
func (e *Etcd) withdraw(now time.Time, of effect.Withdraw) []core.Input {
	d, known := e.Directives[of.Server]
	if !known || d.Failover != of.Failover {
		return nil
	}
	changes := []core.Input{remove(e.Directives, of.Server)}
	if d.Drain {
		changes = append(changes, put(e.Due, of.Server, record.PendingFailback{Failover: of.Failover, RecoveredAt: now}))
	}
	return changes
}

func put[V any](into map[string]V, key string, value V) core.StoreUpdate[string, V] {
	into[key] = value
	return core.StoreUpdate[string, V]{Put: map[string]V{key: value}}
}

func remove[V any](from map[string]V, key string) core.StoreUpdate[string, V] {
	delete(from, key)
	return core.StoreUpdate[string, V]{Deleted: []string{key}}
}
