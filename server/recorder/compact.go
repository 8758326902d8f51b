package recorder

import (
	"iter"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server/index"
)

// compactEntry replaces a clientEntry while the client's stored record is in sync. That is true of nearly all
// clients, so the struct is small: 72 bytes instead of 160.
type compactEntry struct {
	client           string
	owner            *sessionOwner
	arrivalNumber    uint64
	sinceMillis      int64
	recordRevision   int64
	provenRevision   int64 // see stateMachine.provenRevision
	bucket           store.BucketID
	intervalMillis   uint32
	hasNewConnection bool // see stateMachine.hasNewConnection
	isAgent          bool
}

// entriesPerChunk is how many entries a compactTable allocates at once. A chunk fills one of Go's size
// classes.
const entriesPerChunk = 113

// compactTable holds all compact entries. Their positions are 1 to count, without holes, so that the table
// shrinks when many clients leave.
type compactTable struct {
	index  index.Index
	chunks []*[entriesPerChunk]compactEntry
	count  uint32
}

func (s *compactTable) at(position uint32) *compactEntry {
	return &s.chunks[(position-1)/entriesPerChunk][(position-1)%entriesPerChunk]
}

// put adds a client that isn't in the table yet. hashOf returns the hash of a client ID.
func (s *compactTable) put(c compactEntry, hashOf func(client string) uint64) {
	if int(s.count) == len(s.chunks)*entriesPerChunk {
		s.chunks = append(s.chunks, new([entriesPerChunk]compactEntry))
	}
	s.count++
	*s.at(s.count) = c
	s.index.Put(s.count, hashOf(c.client), func(p uint32) uint64 { return hashOf(s.at(p).client) })
}

// find returns a client's position, or 0.
func (s *compactTable) find(key record.SessionKey, hash uint64) uint32 {
	return s.index.Find(hash, func(p uint32) bool {
		c := s.at(p)
		return c.client == key.Client && c.owner.presence.matches(key)
	})
}

// removeAt removes the entry at a position and returns it. The last entry moves to that position.
func (s *compactTable) removeAt(position uint32, hashOf func(client string) uint64) compactEntry {
	c, last := *s.at(position), s.at(s.count)
	s.index.Remove(position, hashOf(c.client), func(p uint32) uint64 { return hashOf(s.at(p).client) })
	if position != s.count {
		s.index.Move(s.count, position, hashOf(last.client))
		*s.at(position) = *last
	}
	*last = compactEntry{}
	s.count--
	if spare := len(s.chunks) - 2; spare >= 0 && int(s.count) <= spare*entriesPerChunk {
		s.chunks[spare+1] = nil
		s.chunks = s.chunks[:spare+1]
	}
	return c
}

// all iterates over pointers to the entries, so that the caller can change them in place.
func (s *compactTable) all() iter.Seq[*compactEntry] {
	return func(yield func(*compactEntry) bool) {
		for p := range s.count {
			if !yield(s.at(p + 1)) {
				return
			}
		}
	}
}
