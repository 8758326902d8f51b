package verdict

import (
	"hash/fnv"
	"slices"
)

// ObserverPool holds the candidates from which observers are assigned. It is immutable. With 5,000 nodes, one
// assignment takes about 40 µs.
type ObserverPool struct {
	candidates []hashedCandidate
	zoneCount  int
}

type hashedCandidate struct {
	*ObserverCandidate
	nameHash  uint64
	zoneIndex int // index of the candidate's zone, starting at 0
}

// NewObserverPool returns an ObserverPool with these candidates. The caller must not change them
// afterwards. Their order doesn't matter. If two have the same name, the first one counts.
func NewObserverPool(candidates []ObserverCandidate) *ObserverPool {
	pool := &ObserverPool{candidates: make([]hashedCandidate, 0, len(candidates))}
	zones, seen := map[string]int{}, make(map[string]bool, len(candidates))
	for i := range candidates {
		c := &candidates[i]
		if seen[c.Name] {
			continue
		}
		seen[c.Name] = true
		zone, ok := zones[c.Zone]
		if !ok {
			zone = len(zones)
			zones[c.Zone] = zone
		}
		pool.candidates = append(pool.candidates, hashedCandidate{ObserverCandidate: c, nameHash: hashName(c.Name), zoneIndex: zone})
	}
	pool.zoneCount = len(zones)
	return pool
}

// AssignObservers builds a temporary ObserverPool from the candidates and returns the result of its Assign
// method.
func AssignObservers(subject, subjectNode string, candidates []ObserverCandidate, k int) []Observer {
	return NewObserverPool(candidates).Assign(subject, subjectNode, k)
}

// Assign chooses up to k candidates to observe a subject. The subject is a pod ("namespace/pod")
// or the name of a node. Assign prefers candidates in different zones, and never chooses one on
// subjectNode, the node that the subject runs on. An empty subjectNode means that it isn't known.
// Agents and controllers get the same result without communicating, because they pass the same
// candidates.
//
// It uses rendezvous hashing: the score of a candidate is a hash of the candidate and the subject.
// Assign first takes the best candidate of each zone, in the order of their scores, and then the
// best of the others. If a candidate is added or removed, at most one of the chosen ones changes.
// If a candidate that wasn't chosen is removed, none changes.
func (p *ObserverPool) Assign(subject, subjectNode string, k int) []Observer {
	if k <= 0 {
		return nil
	}
	seed := hashName(subject)
	bestByZone := make([]scoredCandidate, p.zoneCount)
	top := make([]scoredCandidate, 0, k+1) // the k candidates with the highest scores, best first
	for i := range p.candidates {
		s := p.candidates[i].scoreFor(seed)
		best := &bestByZone[s.zoneIndex]
		leadsZone, inTop := best.hashedCandidate == nil || s.outranks(*best), len(top) < k || s.outranks(top[k-1])
		if !leadsZone && !inTop || s.runsOn(subjectNode) {
			continue
		}
		if leadsZone {
			*best = s
		}
		top = insertTopN(top, s, k)
	}

	best := make([]scoredCandidate, 0, k+1)
	for _, z := range bestByZone {
		if z.hashedCandidate != nil {
			best = insertTopN(best, z, k)
		}
	}
	// If fewer than k zones have candidates, fill the remaining places with the highest-scoring other
	// candidates. top has enough of them, because each entry that is already chosen also fills a place.
	for _, s := range top {
		if len(best) < k && !slices.Contains(best, s) {
			best = append(best, s)
		}
	}
	chosen := make([]Observer, len(best))
	for i, s := range best {
		chosen[i] = s.Observer
	}
	return chosen
}

// AssignWithLocalFallback chooses the observers of a Service's pod, as Assign does. If it finds fewer than two
// agents on other nodes, it appends the agent on the pod's own node. So a cluster of one node has an
// observer, too.
func (p *ObserverPool) AssignWithLocalFallback(subject, subjectNode string, k int) []Observer {
	chosen := p.Assign(subject, subjectNode, k)
	if len(chosen) >= min(k, minAgreeingObservers) || subjectNode == "" {
		return chosen
	}
	for i := range p.candidates {
		if v := &p.candidates[i]; v.IsAgent() && v.runsOn(subjectNode) {
			return append(chosen, v.Observer)
		}
	}
	return chosen
}

// minAgreeingObservers is the number of observers that must report a pod's failure if no other evidence
// confirms it.
const minAgreeingObservers = 2

type scoredCandidate struct {
	score uint64
	*hashedCandidate
}

// scoreFor scores the candidate for the subject whose name has the hash seed.
func (v *hashedCandidate) scoreFor(seed uint64) scoredCandidate {
	return scoredCandidate{finalizeHash(seed ^ v.nameHash), v}
}

// outranks reports whether s has a higher score than o. The name breaks ties.
func (s scoredCandidate) outranks(o scoredCandidate) bool {
	return s.score > o.score || s.score == o.score && s.Name < o.Name
}

func (v *hashedCandidate) runsOn(node string) bool {
	return node != "" && v.nodeName() == node
}

// insertTopN inserts s into a list that is sorted by score, and keeps the best n.
func insertTopN(top []scoredCandidate, s scoredCandidate, n int) []scoredCandidate {
	i := slices.IndexFunc(top, s.outranks)
	if i < 0 {
		i = len(top)
	}
	top = slices.Insert(top, i, s)
	return top[:min(len(top), n)]
}

// hashName must never change, because agents and controllers of different versions must get the same assignments.
func hashName(name string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(name))
	return finalizeHash(h.Sum64())
}

// finalizeHash is the last step of MurmurHash3. Without it, names that only differ in their last character
// would have nearly the same high bits, and so similar scores.
func finalizeHash(h uint64) uint64 {
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}
