package presences

import "sync"

const maxInternedPresences = 1024

// Shared interns Presence values: it returns the same pointer for equal rules, because many clients have the
// same rules. The zero value is ready to use.
type Shared struct {
	mu       sync.Mutex
	interned map[Presence]*Presence
}

// Of returns the shared copy of p.
func (s *Shared) Of(p Presence) *Presence {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.interned[p] == nil {
		if s.interned == nil || len(s.interned) >= maxInternedPresences { // clients keep their pointers when the map is cleared
			s.interned = map[Presence]*Presence{}
		}
		shared := p // taking the address of p would allocate in every call
		s.interned[p] = &shared
	}
	return s.interned[p]
}
