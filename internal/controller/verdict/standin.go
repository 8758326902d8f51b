package verdict

// StandIns chooses more observers for a server that has fewer than k agents as observers. The
// candidates are other servers and the controller. StandIns fills up to k observers, and prefers
// failure domains (see the package comment) that have no observer yet.
//
// Unlike agents, stand-ins can be on the server's own node. Otherwise a cluster of one or two nodes
// wouldn't have enough observers.
//
// Like Assign, it uses rendezvous hashing, so that few of the chosen ones change when candidates
// change.
func StandIns(subject string, agents []Observer, candidates []Candidate, k int) []Observer {
	if len(agents) >= k {
		return nil
	}
	all := make([]Observer, 0, len(agents)+len(candidates))
	all = append(all, agents...)
	for _, c := range candidates {
		all = append(all, c.Observer)
	}
	byZone := zoned(all)
	domain := func(o Observer) string {
		if byZone {
			return o.Zone
		}
		return o.machine()
	}
	covered := make(map[string]bool, k)
	for _, a := range agents {
		covered[domain(a)] = true
	}

	seed := mix(hashString(subject))
	ranked := make([]scored, 0, len(candidates))
	for _, v := range NewElectorate(candidates).voters {
		ranked = keepTop(ranked, scored{score: mix(seed ^ v.hash), voter: &v}, len(candidates))
	}
	chosen := make([]Observer, 0, k-len(agents))
	take := func(fresh bool) {
		for i, s := range ranked {
			if s.voter == nil || len(chosen) == cap(chosen) || fresh && covered[domain(s.Observer)] {
				continue
			}
			covered[domain(s.Observer)] = true
			chosen = append(chosen, s.Observer)
			ranked[i].voter = nil
		}
	}
	take(true)
	take(false)
	return chosen
}

// agents counts the observers that are agents.
func agents(all []Observer) int {
	n := 0
	for _, o := range all {
		if o.Agent() {
			n++
		}
	}
	return n
}
