package recorder

import (
	"iter"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server/index"
)

// settled is what is left of an entry while the client's record says what it should. That is so
// for nearly all clients, so it is kept small: 72 bytes instead of 160.
type settled struct {
	client   string
	owner    *owner
	arrival  uint64
	since    int64
	revision int64 // of the record
	proof    int64 // as in machine
	bucket   store.BucketID
	interval uint32
	fresh    bool // as in machine
	witness  bool
}

// shelfSize is how many clients a shelf allocates at once. They fill one of Go's size classes.
const shelfSize = 113

// shelf has all settled clients. Their positions are 1 to n, without a gap, so that it shrinks
// when many clients leave.
type shelf struct {
	index  index.Index
	chunks []*[shelfSize]settled
	n      uint32
}

func (s *shelf) at(position uint32) *settled {
	return &s.chunks[(position-1)/shelfSize][(position-1)%shelfSize]
}

// put adds a client that isn't there. hashOf returns the hash of a client ID.
func (s *shelf) put(c settled, hashOf func(client string) uint64) {
	if int(s.n) == len(s.chunks)*shelfSize {
		s.chunks = append(s.chunks, new([shelfSize]settled))
	}
	s.n++
	*s.at(s.n) = c
	s.index.Put(s.n, hashOf(c.client), func(p uint32) uint64 { return hashOf(s.at(p).client) })
}

// find returns a client's position, or 0.
func (s *shelf) find(key record.SessionKey, hash uint64) uint32 {
	return s.index.Find(hash, func(p uint32) bool {
		c := s.at(p)
		return c.client == key.Client && c.owner.presence.is(key)
	})
}

// take removes the client at a position and returns it. The last one takes its place.
func (s *shelf) take(position uint32, hashOf func(client string) uint64) settled {
	c, last := *s.at(position), s.at(s.n)
	s.index.Remove(position, hashOf(c.client), func(p uint32) uint64 { return hashOf(s.at(p).client) })
	if position != s.n {
		s.index.Move(s.n, position, hashOf(last.client))
		*s.at(position) = *last
	}
	*last = settled{}
	s.n--
	if spare := len(s.chunks) - 2; spare >= 0 && int(s.n) <= spare*shelfSize {
		s.chunks[spare+1] = nil
		s.chunks = s.chunks[:spare+1]
	}
	return c
}

// each returns all clients, to change them in place.
func (s *shelf) each() iter.Seq[*settled] {
	return func(yield func(*settled) bool) {
		for p := range s.n {
			if !yield(s.at(p + 1)) {
				return
			}
		}
	}
}
