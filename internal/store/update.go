package store

import (
	"maps"
	"slices"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// updateMerger merges consecutive watch updates into one, for a reader that is slower than the watch.
type updateMerger[K comparable, V any] struct {
	isReset  bool
	revision int64
	put      map[K]V
	deleted  map[K]struct{}
}

func (g *updateMerger[K, V]) add(u record.WatchUpdate[K, V]) {
	if u.Reset {
		*g = updateMerger[K, V]{isReset: true}
	}
	g.revision = u.Revision
	for k, v := range u.Put {
		g.set(k, v)
	}
	for _, k := range u.Deleted {
		g.remove(k)
	}
}

func (g *updateMerger[K, V]) set(k K, v V) {
	if g.put == nil {
		g.put = make(map[K]V)
	}
	g.put[k] = v
	delete(g.deleted, k)
}

func (g *updateMerger[K, V]) remove(k K) {
	delete(g.put, k)
	if g.isReset {
		return // after a Reset, the reader drops every key that isn't in Put anyway
	}
	if g.deleted == nil {
		g.deleted = make(map[K]struct{})
	}
	g.deleted[k] = struct{}{}
}

func (g *updateMerger[K, V]) take() record.WatchUpdate[K, V] {
	u := record.WatchUpdate[K, V]{Reset: g.isReset, Revision: g.revision, Put: g.put, Deleted: slices.Collect(maps.Keys(g.deleted))}
	*g = updateMerger[K, V]{}
	return u
}
