package recorder

import (
	"iter"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server/session"
)

// compactClientEntry is a smaller form of clientEntry (72 bytes instead of 160) for an online client whose
// record in etcd is up to date. Nearly all clients are in this state.
type compactClientEntry struct {
	clientID            string
	owner               *sessionOwner
	connectSequence     uint64
	onlineSinceMillis   int64
	recordRevision      int64
	lastPacketRevision  int64 // the highest store revision that was known when a packet from the client was last read
	leaseBucket         store.BucketID
	intervalMillis      uint32
	connectedSinceWrite bool // the client has reconnected since its record was written
	isAgent             bool
}

// entriesPerChunk is how many entries a compactEntryTable allocates at once. The value makes a chunk fill one
// of the Go allocator's size classes.
const entriesPerChunk = 113

// compactEntryTable holds all compact entries. Their positions are 1 to count, without holes, so that the table
// shrinks when many clients leave.
type compactEntryTable struct {
	index  session.Index
	chunks []*[entriesPerChunk]compactClientEntry
	count  uint32
}

func (s *compactEntryTable) at(position uint32) *compactClientEntry {
	return &s.chunks[(position-1)/entriesPerChunk][(position-1)%entriesPerChunk]
}

// put adds a client that isn't in the table yet. hashOf returns the hash of a client ID.
func (s *compactEntryTable) put(c compactClientEntry, hashOf func(client string) uint64) {
	if int(s.count) == len(s.chunks)*entriesPerChunk {
		s.chunks = append(s.chunks, new([entriesPerChunk]compactClientEntry))
	}
	s.count++
	*s.at(s.count) = c
	s.index.Put(s.count, hashOf(c.clientID), func(p uint32) uint64 { return hashOf(s.at(p).clientID) })
}

// find returns the position of a client's entry, or 0 if the table has no entry for the client.
func (s *compactEntryTable) find(key record.SessionKey, hash uint64) uint32 {
	return s.index.Find(hash, func(p uint32) bool {
		c := s.at(p)
		return c.clientID == key.Client && c.owner.presence.matches(key)
	})
}

// removeAt removes the entry at a position and returns it. The last entry moves to that position.
func (s *compactEntryTable) removeAt(position uint32, hashOf func(client string) uint64) compactClientEntry {
	c, last := *s.at(position), s.at(s.count)
	s.index.Remove(position, hashOf(c.clientID), func(p uint32) uint64 { return hashOf(s.at(p).clientID) })
	if position != s.count {
		s.index.Move(s.count, position, hashOf(last.clientID))
		*s.at(position) = *last
	}
	*last = compactClientEntry{}
	s.count--
	if spare := len(s.chunks) - 2; spare >= 0 && int(s.count) <= spare*entriesPerChunk {
		s.chunks[spare+1] = nil
		s.chunks = s.chunks[:spare+1]
	}
	return c
}

// all iterates over pointers to the entries, so that the caller can change them in place.
func (s *compactEntryTable) all() iter.Seq[*compactClientEntry] {
	return func(yield func(*compactClientEntry) bool) {
		for p := range s.count {
			if !yield(s.at(p + 1)) {
				return
			}
		}
	}
}
