package fewnodes

import (
	"context"
	"maps"
	"sync"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// observerCache is a copy of what etcd stores about observers: the fallback observers of each server, and all
// observations.
type observerCache struct {
	mu           sync.Mutex
	assignments  map[string]record.FallbackProbeAssignment
	observations map[string]map[string]record.Observation // by server and observer
}

func watchObservers(ctx context.Context, s *store.Store) *observerCache {
	v := &observerCache{assignments: map[string]record.FallbackProbeAssignment{}, observations: map[string]map[string]record.Observation{}}
	go func() {
		for u := range s.WatchFallbackAssignments(ctx) {
			v.mu.Lock()
			if u.Reset {
				clear(v.assignments)
			}
			maps.Copy(v.assignments, u.Put)
			for _, server := range u.Deleted {
				delete(v.assignments, server)
			}
			v.mu.Unlock()
		}
	}()
	go func() {
		for u := range s.WatchObservations(ctx) {
			v.mu.Lock()
			if u.Reset {
				clear(v.observations)
			}
			for k, o := range u.Put {
				if v.observations[k.Pod] == nil {
					v.observations[k.Pod] = map[string]record.Observation{}
				}
				v.observations[k.Pod][k.Observer] = o
			}
			for _, k := range u.Deleted {
				delete(v.observations[k.Pod], k.Observer)
			}
			v.mu.Unlock()
		}
	}()
	return v
}

// allServersSatisfy reports whether every server has an assignment, and predicate returns true for it.
func (v *observerCache) allServersSatisfy(predicate func(record.FallbackProbeAssignment, map[string]record.Observation) bool) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	for server, a := range v.assignments {
		if !predicate(a, v.observations[server]) {
			return false
		}
	}
	return len(v.assignments) == serverCount
}
