package store

import (
	"maps"
	"slices"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// watchUpdateMerger merges consecutive watch updates into one, for a reader that is slower than the watch.
type watchUpdateMerger[K comparable, V any] struct {
	isReset     bool
	revision    int64
	putValues   map[K]V
	deletedKeys map[K]struct{}
}

func (g *watchUpdateMerger[K, V]) add(u record.WatchUpdate[K, V]) {
	if u.Reset {
		*g = watchUpdateMerger[K, V]{isReset: true}
	}
	g.revision = u.Revision
	for k, v := range u.Put {
		g.set(k, v)
	}
	for _, k := range u.Deleted {
		g.remove(k)
	}
}

func (g *watchUpdateMerger[K, V]) set(k K, v V) {
	if g.putValues == nil {
		g.putValues = make(map[K]V)
	}
	g.putValues[k] = v
	delete(g.deletedKeys, k)
}

func (g *watchUpdateMerger[K, V]) remove(k K) {
	delete(g.putValues, k)
	if g.isReset {
		return // after a Reset, the reader drops every key that isn't in Put anyway
	}
	if g.deletedKeys == nil {
		g.deletedKeys = make(map[K]struct{})
	}
	g.deletedKeys[k] = struct{}{}
}

func (g *watchUpdateMerger[K, V]) take() record.WatchUpdate[K, V] {
	u := record.WatchUpdate[K, V]{Reset: g.isReset, Revision: g.revision, Put: g.putValues, Deleted: slices.Collect(maps.Keys(g.deletedKeys))}
	*g = watchUpdateMerger[K, V]{}
	return u
}
