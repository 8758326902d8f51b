package plan

import (
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"
)

const noReceiver = "no other server can receive clients now"

// receiverList holds the pods that can take clients, sorted by name.
type receiverList []receiver

type receiver struct {
	*PodState
	projectedClients int // the pod's current clients plus the clients that are moving to it
}

// receivers returns the pods that can take clients. They are Alive, in service and not slow. Suspect
// pods receive none, because they may fail next. Pods that fail too often receive clients only if
// there are no others.
func (f *fleetState) receivers() receiverList {
	var r, flapping receiverList
	for _, s := range f.pods {
		switch one := (receiver{s, s.Sessions + f.incomingClients[s.Name]}); {
		case !f.canReceive(s):
		case isFlapping(s):
			flapping = append(flapping, one)
		default:
			r = append(r, one)
		}
	}
	if len(r) == 0 {
		return flapping
	}
	return r
}

// isAvailable reports whether a pod is healthy and in service. It can still be too slow to receive
// clients.
func (f *fleetState) isAvailable(s *PodState) bool {
	return f.isHealthyAndInService(s) && !s.CannotReceive
}

func (f *fleetState) canReceive(s *PodState) bool {
	return f.isAvailable(s) && (s.AreWaitsMeasured || !f.isSlow(s))
}

func (f *fleetState) isSlow(s *PodState) bool {
	return max(s.QueueDelay, s.AnswerTime) >= f.slowAnswerThreshold
}

// distribute divides clients among the receivers, so that their loads are as even as possible afterwards. The
// weight of a target is the number of clients that it gets.
//
// All receivers are filled up to the same load, or up to their capacity. If some of them have little
// capacity, the others get more than the mean, but at most MaxLoadRatio times as much.
//
// If the clients can't be divided in this way, blocked explains it. full is true if the reason is that
// the receivers don't have enough free capacity. Receivers without a known capacity are never full. That matters for a
// large Service, which spreads the clients over all its pods, and not only over the MaxTargetsPerMove targets.
func (r receiverList) distribute(clients int) (targets []MoveTarget, blocked string, full bool) {
	if len(r) == 0 {
		return nil, noReceiver, false
	}
	used, free, known := 0, 0, 0
	for _, s := range r {
		used += s.projectedClients
		if s.Capacity > 0 {
			known += s.Capacity
			free += max(0, s.Capacity-s.projectedClients)
		}
	}
	if known > 0 && free*100 < MinHeadroomPercent*known {
		return nil, fmt.Sprintf("the other servers have %d %% of their capacity free, and need %d %%", free*100/known, MinHeadroomPercent), true
	}

	mean := float64(used+clients) / float64(len(r))
	r = r.withMostFreeCapacity(MaxLoadRatio * mean)
	maxLevel := max(math.Floor(MaxLoadRatio*mean), math.Ceil(mean))
	newest, others := r.splitByRevision()
	// first is the number of clients up to which the newest pods are filled, and rest is that number for the others.
	first := newest.minLoadToFit(min(clients, newest.totalFreeCapacityUpTo(maxLevel)))
	rest := others.minLoadToFit(max(0, clients-newest.totalFreeCapacityUpTo(first)))
	if known > 0 && rest > maxLevel {
		return nil, fmt.Sprintf("the other servers can't take %d clients without exceeding their capacity or %v times their mean load", clients, MaxLoadRatio), true
	}
	for _, s := range r {
		level := rest
		if s.IsNewestRevision {
			level = first
		}
		if room := s.freeCapacityUpTo(level); room > 0 {
			targets = append(targets, MoveTarget{Pod: s.Name, Address: s.Address, Weight: room})
		}
	}
	if len(targets) == 0 { // there are no clients to move, but new clients still need a target
		for _, s := range r {
			targets = append(targets, MoveTarget{Pod: s.Name, Address: s.Address, Weight: 1})
		}
	}
	return targets, "", false
}

// splitByRevision separates the pods of the newest revision from the others. During a rollout, the newest pods receive
// clients first. If all pods have the same revision, others is empty.
func (r receiverList) splitByRevision() (newest, others receiverList) {
	for _, s := range r {
		if s.IsNewestRevision {
			newest = append(newest, s)
		} else {
			others = append(others, s)
		}
	}
	return newest, others
}

// withMostFreeCapacity returns the MaxTargetsPerMove receivers that can take the most clients before their load reaches
// level, sorted by name.
func (r receiverList) withMostFreeCapacity(level float64) receiverList {
	if len(r) <= MaxTargetsPerMove {
		return r
	}
	rooms := make([]int, len(r))
	for i, s := range r {
		rooms[i] = s.freeCapacityUpTo(level)
	}
	slices.Sort(rooms)
	minRoom := rooms[len(rooms)-MaxTargetsPerMove]
	// Several receivers may have exactly minRoom free. tiedSlots is how many of them still fit into the
	// result.
	above, _ := slices.BinarySearch(rooms, minRoom+1)
	tiedSlots := MaxTargetsPerMove - (len(rooms) - above)
	var chosen receiverList
	for _, s := range r {
		switch room := s.freeCapacityUpTo(level); {
		case room > minRoom:
			chosen = append(chosen, s)
		case room == minRoom && tiedSlots > 0:
			chosen = append(chosen, s)
			tiedSlots--
		}
	}
	return chosen
}

// freeCapacityUpTo returns how many more clients the receiver can take before it has level clients or is
// full.
func (s receiver) freeCapacityUpTo(level float64) int {
	if s.Capacity > 0 {
		level = min(level, float64(s.Capacity))
	}
	return max(0, int(level)-s.projectedClients)
}

func (r receiverList) totalFreeCapacityUpTo(level float64) int {
	n := 0
	for _, s := range r {
		n += s.freeCapacityUpTo(level)
	}
	return n
}

// minLoadToFit returns the lowest number of clients per receiver at which the given clients all fit. It
// returns infinity if the receivers lack the capacity.
func (r receiverList) minLoadToFit(clients int) float64 {
	fits := func(level int) bool { return r.totalFreeCapacityUpTo(float64(level)) >= clients }
	high := 0
	for _, s := range r {
		high = max(high, s.projectedClients)
	}
	high += clients
	if !fits(high) {
		return math.Inf(1)
	}
	return float64(sort.Search(high, fits))
}

// reserveCapacity adds the clients of a planned move to the loads of its targets.
func (r receiverList) reserveCapacity(targets []MoveTarget) {
	for _, t := range targets {
		r.find(t.Pod).projectedClients += t.Weight
	}
}

// limitRate limits a rate, so that clients don't fill the targets in less than MinFillTime.
func (r receiverList) limitRate(rate float64, targets []MoveTarget) float64 {
	room := 0
	for _, t := range targets {
		s := r.find(t.Pod)
		if s.Capacity == 0 {
			return rate
		}
		room += max(0, s.Capacity-s.projectedClients)
	}
	return roundRateDown(min(rate, float64(room)/MinFillTime.Seconds()))
}

// find returns the receiver with the given name, which must be in the list.
func (r receiverList) find(name string) *receiver {
	i, _ := slices.BinarySearchFunc(r, name, func(s receiver, name string) int { return strings.Compare(s.Name, name) })
	return &r[i]
}
