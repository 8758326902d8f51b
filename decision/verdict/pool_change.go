package verdict

import "slices"

// maxComparedCandidates is the number of added candidates above which it is as fast to assign observers again
// as to check the old assignment.
const maxComparedCandidates = 64

// PoolChange is the difference between two pools of agents.
type PoolChange struct {
	added   []ObserverCandidate
	removed map[Observer]bool
}

// ChangeFrom returns how the pool differs from an earlier one.
func (p *ObserverPool) ChangeFrom(earlier *ObserverPool) PoolChange {
	c := PoolChange{removed: make(map[Observer]bool, len(earlier.candidates))}
	for _, candidate := range earlier.candidates {
		c.removed[candidate.Observer] = true
	}
	for _, candidate := range p.candidates {
		if !c.removed[candidate.Observer] {
			c.added = append(c.added, *candidate.ObserverCandidate)
		}
		delete(c.removed, candidate.Observer)
	}
	return c
}

// IsEmpty reports whether both pools have the same candidates.
func (c PoolChange) IsEmpty() bool { return len(c.added)+len(c.removed) == 0 }

// Keeps reports whether the new pool certainly chooses the same k observers for a subject as the earlier pool
// did. With rendezvous hashing, only an added candidate can displace a chosen one.
func (c PoolChange) Keeps(chosen []Observer, subject, subjectNode string, k int) bool {
	if len(chosen) < k || len(c.added) > maxComparedCandidates ||
		slices.ContainsFunc(chosen, func(o Observer) bool { return c.removed[o] || o.nodeName() == subjectNode }) {
		return false
	}
	if len(c.added) == 0 {
		return true
	}
	candidates := append(make([]ObserverCandidate, 0, len(c.added)+len(chosen)), c.added...)
	for _, o := range chosen {
		candidates = append(candidates, ObserverCandidate{Observer: o})
	}
	return slices.Equal(AssignObservers(subject, subjectNode, candidates, k), chosen)
}
