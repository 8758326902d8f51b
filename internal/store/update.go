package store

import (
	"maps"
	"slices"
)

// Update is a set of changes. Reset is set in the first update of a watch, and in the first one
// after the watch has missed changes. Put then has all records that exist.
type Update[K comparable, V any] struct {
	Reset bool `json:"Reset"`
	// Revision up to which the watch has seen everything.
	Revision int64   `json:"Revision"`
	Put      map[K]V `json:"Put"`
	Deleted  []K     `json:"Deleted"`
}

// updates merges updates for a slow reader.
type updates[K comparable, V any] struct {
	reset    bool
	revision int64
	put      map[K]V
	deleted  map[K]struct{}
}

func (g *updates[K, V]) add(u Update[K, V]) {
	if u.Reset {
		*g = updates[K, V]{reset: true}
	}
	g.revision = u.Revision
	for k, v := range u.Put {
		g.set(k, v)
	}
	for _, k := range u.Deleted {
		g.remove(k)
	}
}

func (g *updates[K, V]) set(k K, v V) {
	if g.put == nil {
		g.put = make(map[K]V)
	}
	g.put[k] = v
	delete(g.deleted, k)
}

func (g *updates[K, V]) remove(k K) {
	delete(g.put, k)
	if g.reset {
		return // the reader already drops every key that isn't in Put
	}
	if g.deleted == nil {
		g.deleted = make(map[K]struct{})
	}
	g.deleted[k] = struct{}{}
}

func (g *updates[K, V]) take() Update[K, V] {
	u := Update[K, V]{Reset: g.reset, Revision: g.revision, Put: g.put, Deleted: slices.Collect(maps.Keys(g.deleted))}
	*g = updates[K, V]{}
	return u
}
