package access

import (
	"hash/maphash"
	"slices"

	"github.com/rollcall-dev/rollcall/server/session"
)

// denseMap is a map that stores its entries without gaps. It needs about half the memory of a built-in map, and
// shrinks when entries are deleted. The zero value is empty. It isn't safe for concurrent use.
type denseMap[K comparable, V any] struct {
	entries []denseEntry[K, V]
	index   session.Index // a position is an index into entries, plus 1
	seed    maphash.Seed
}

type denseEntry[K comparable, V any] struct {
	key   K
	value V
}

func (m *denseMap[K, V]) len() int { return len(m.entries) }

// find returns the value of a key, or nil. The pointer is valid until the next add or deleteFunc.
func (m *denseMap[K, V]) find(key K) *V {
	if len(m.entries) == 0 {
		return nil
	}
	position := m.index.Find(maphash.Comparable(m.seed, key), func(p uint32) bool { return m.entries[p-1].key == key })
	if position == 0 {
		return nil
	}
	return &m.entries[position-1].value
}

// add adds a key that find doesn't know, and returns its value, which is zero.
func (m *denseMap[K, V]) add(key K) *V {
	if len(m.entries) == 0 {
		m.seed = maphash.MakeSeed()
	}
	m.entries = append(m.entries, denseEntry[K, V]{key: key})
	m.addToIndex(uint32(len(m.entries)))
	return &m.entries[len(m.entries)-1].value
}

// deleteFunc deletes the entries for which shouldDelete returns true.
func (m *denseMap[K, V]) deleteFunc(shouldDelete func(V) bool) {
	kept := slices.DeleteFunc(m.entries, func(e denseEntry[K, V]) bool { return shouldDelete(e.value) })
	if len(kept) == len(m.entries) {
		return
	}
	m.entries, m.index = slices.Clone(kept), session.Index{}
	for i := range m.entries {
		m.addToIndex(uint32(i + 1))
	}
}

func (m *denseMap[K, V]) addToIndex(position uint32) {
	m.index.Put(position, m.hashAt(position), m.hashAt)
}

func (m *denseMap[K, V]) hashAt(position uint32) uint64 {
	return maphash.Comparable(m.seed, m.entries[position-1].key)
}
