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
		if s.interned == nil || len(s.interned) >= maxInternedPresences { // resetting the map is safe, because pointers that were already returned stay valid
			s.interned = map[Presence]*Presence{}
		}
		shared := p // copy p here, because taking its address would make every call allocate
		s.interned[p] = &shared
	}
	return s.interned[p]
}
