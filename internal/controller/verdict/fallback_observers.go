package verdict

// ChooseFallbackObservers chooses more observers for a server that has fewer than k agents as observers. The
// candidates are other servers and the controller. It fills up to k observers, and prefers failure domains
// (see the package comment) that have no observer yet.
//
// Unlike agents, fallback observers can be on the server's own node. Otherwise a cluster of one or two nodes
// wouldn't have enough observers.
//
// Like ObserverPool.Assign, it uses rendezvous hashing, so that few of the chosen observers change when
// candidates change.
func ChooseFallbackObservers(subject string, agents []Observer, candidates []ObserverCandidate, k int) []Observer {
	if len(agents) >= k {
		return nil
	}
	all := make([]Observer, 0, len(agents)+len(candidates))
	all = append(all, agents...)
	for _, c := range candidates {
		all = append(all, c.Observer)
	}
	byZone := spansZones(all)
	domain := func(o Observer) string {
		if byZone {
			return o.Zone
		}
		return o.nodeName()
	}
	covered := make(map[string]bool, k)
	for _, a := range agents {
		covered[domain(a)] = true
	}

	seed := finalizeHash(hashString(subject))
	ranked := make([]scoredCandidate, 0, len(candidates))
	for _, v := range NewObserverPool(candidates).candidates {
		ranked = insertTopN(ranked, scoredCandidate{score: finalizeHash(seed ^ v.nameHash), hashedCandidate: &v}, len(candidates))
	}
	chosen := make([]Observer, 0, k-len(agents))
	choose := func(onlyUncovered bool) {
		for i, s := range ranked {
			if s.hashedCandidate == nil || len(chosen) == cap(chosen) || onlyUncovered && covered[domain(s.Observer)] {
				continue
			}
			covered[domain(s.Observer)] = true
			chosen = append(chosen, s.Observer)
			ranked[i].hashedCandidate = nil
		}
	}
	choose(true)
	choose(false)
	return chosen
}

func countAgents(all []Observer) int {
	n := 0
	for _, o := range all {
		if o.IsAgent() {
			n++
		}
	}
	return n
}
