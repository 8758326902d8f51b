package verdict

// Electorate holds the candidates for assignments. With 5,000 nodes, one assignment takes about
// 40 µs. An Electorate never changes.
type Electorate struct {
	voters []voter `snapshot:"voters"`
	zones  int     `snapshot:"zones"` // how many zones there are
}

type voter struct {
	*Candidate `snapshot:"Candidate"`
	hash       uint64 `snapshot:"hash"`
	zone       int    `snapshot:"zone"` // the number of its zone, from 0
}

// NewElectorate returns an Electorate with these candidates. The caller must not change them
// afterwards. Their order doesn't matter. If two have the same name, the first one counts.
func NewElectorate(candidates []Candidate) *Electorate {
	e := &Electorate{voters: make([]voter, 0, len(candidates))}
	zones, known := map[string]int{}, make(map[string]bool, len(candidates))
	for i := range candidates {
		c := &candidates[i]
		if known[c.Name] {
			continue
		}
		known[c.Name] = true
		zone, ok := zones[c.Zone]
		if !ok {
			zone = len(zones)
			zones[c.Zone] = zone
		}
		e.voters = append(e.voters, voter{Candidate: c, hash: mix(hashString(c.Name)), zone: zone})
	}
	e.zones = len(zones)
	return e
}

// Assign is like Electorate.Assign, for a single call.
func Assign(subject, subjectNode string, candidates []Candidate, k int) []Observer {
	return NewElectorate(candidates).Assign(subject, subjectNode, k)
}

// Assign chooses up to k candidates to observe a subject. The subject is a server ("namespace/pod")
// or the name of a node. Assign prefers candidates in different zones, and never chooses one on
// subjectNode, the node that the subject runs on. An empty subjectNode means that it isn't known.
// Agents and controllers get the same result without communicating, because they pass the same
// candidates.
//
// It uses rendezvous hashing: the score of a candidate is a hash of the candidate and the subject.
// Assign first takes the best candidate of each zone, in the order of their scores, and then the
// best of the others. If a candidate is added or removed, at most one of the chosen ones changes.
// If a candidate that wasn't chosen is removed, none changes.
func (e *Electorate) Assign(subject, subjectNode string, k int) []Observer {
	if k <= 0 {
		return nil
	}
	seed := mix(hashString(subject))
	zones := make([]scored, e.zones) // the best of each zone
	top := make([]scored, 0, 2*k)    // the best 2k of all, best first
	for i := range e.voters {
		s := scored{score: mix(seed ^ e.voters[i].hash), voter: &e.voters[i]}
		best := &zones[s.zone]
		first, among := best.voter == nil || s.before(*best), len(top) < 2*k || s.before(top[2*k-1])
		if !first && !among || s.on(subjectNode) {
			continue
		}
		if first {
			*best = s
		}
		if among {
			top = keepTop(top, s, 2*k)
		}
	}

	best := make([]scored, 0, k)
	for _, z := range zones {
		if z.voter != nil {
			best = keepTop(best, z, k)
		}
	}
	// If k zones have candidates, best is full already. Otherwise top has enough others to fill it,
	// because at most k of its 2k candidates are in best.
	for _, s := range top {
		if len(best) < k && !contains(best, s.voter) {
			best = append(best, s)
		}
	}
	chosen := make([]Observer, len(best))
	for i, s := range best {
		chosen[i] = s.Observer
	}
	return chosen
}

// AssignService is like Assign, for a service. If it finds fewer than two agents on other nodes, it
// adds the agent on the service's own node at the end. So a cluster of one node has an observer,
// too.
func (e *Electorate) AssignService(subject, subjectNode string, k int) []Observer {
	chosen := e.Assign(subject, subjectNode, k)
	if len(chosen) >= min(k, deciding) || subjectNode == "" {
		return chosen
	}
	for i := range e.voters {
		if v := &e.voters[i]; v.Agent() && v.on(subjectNode) {
			return append(chosen, v.Observer)
		}
	}
	return chosen
}

// deciding is how many observers must agree if there is no other evidence.
const deciding = 2

type scored struct {
	score uint64
	*voter
}

// before returns true if s has a higher score than o. If the scores are equal, the name decides.
func (s scored) before(o scored) bool {
	return s.score > o.score || s.score == o.score && s.Name < o.Name
}

// on returns true if the candidate runs on a node.
func (v *voter) on(node string) bool {
	return node != "" && v.machine() == node
}

// keepTop inserts s into a list that is sorted by score, and keeps the best n.
func keepTop(top []scored, s scored, n int) []scored {
	if len(top) == n {
		if !s.before(top[n-1]) {
			return top
		}
		top = top[:n-1]
	}
	i := len(top)
	top = append(top, s)
	for ; i > 0 && s.before(top[i-1]); i-- {
		top[i] = top[i-1]
	}
	top[i] = s
	return top
}

func contains(l []scored, v *voter) bool {
	for i := range l {
		if l[i].voter == v {
			return true
		}
	}
	return false
}

// Constants of the hash FNV-1a with 64 bits (RFC 9923). Never change the hash, because agents and
// controllers of different versions must get the same assignments.
const (
	offset64 uint64 = 14695981039346656037
	prime64  uint64 = 1099511628211
)

func hashString(s string) uint64 {
	h := offset64
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * prime64
	}
	return h
}

// mix is the last step of MurmurHash3. Without it, names that only differ in their last character
// would have nearly the same high bits, and so similar scores.
func mix(h uint64) uint64 {
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}
