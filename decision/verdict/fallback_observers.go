package verdict

import "slices"

// ChooseFallbackObservers chooses more observers for a pod that has fewer than k agents as observers. The
// candidates are other servers and the controller. It fills up to k observers, and prefers failure domains
// (see the package comment) that have no observer yet.
//
// Unlike agents, fallback observers can be on the pod's own node. Otherwise a cluster of one or two nodes
// wouldn't have enough observers.
//
// Like ObserverPool.Assign, it uses rendezvous hashing, so that few of the chosen observers change when
// candidates change.
func ChooseFallbackObservers(subject string, agents []Observer, candidates []ObserverCandidate, k int) []Observer {
	if len(agents) >= k {
		return nil
	}
	all := slices.Clone(agents)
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

	var ranked []scoredCandidate
	for _, c := range NewObserverPool(candidates).candidates {
		ranked = insertTopN(ranked, c.scoreFor(hashName(subject)), len(candidates))
	}
	var preferred, others []Observer
	for _, s := range ranked {
		if d := domain(s.Observer); covered[d] {
			others = append(others, s.Observer)
		} else {
			preferred, covered[d] = append(preferred, s.Observer), true
		}
	}
	return slices.Concat(preferred, others)[:min(len(ranked), k-len(agents))]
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
