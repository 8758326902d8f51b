package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// A client counts as waiting once it has waited for MinWait. After MaxWait, it probably expects no answer.
	MinWait, MaxWait = time.Second, 5 * time.Minute
	// StallMemory is how long a pod still counts as stalled after its waiting clients have left. Without clients, a
	// hung pod looks like an idle one, and only new clients can tell the two apart.
	StallMemory = time.Minute
	// MinUnreadRequests is how many requests a running process must leave unread before it counts as hung. A single
	// connection may have a problem of its own.
	MinUnreadRequests = 2
	// ManyUnreadRequests is how many unread requests prove a hang sooner, and without the probes.
	ManyUnreadRequests = 8
	// MinUnanswered is how many requests in a row must be unanswered before a pod that passes its probes is Silent.
	MinUnanswered = 4
	// A silence is a time in which clients wait, and the pod answers none. To be a failure, it must last for
	// minSilence. It must also last silenceFactor times as long as the longest recent silence that ended by itself on
	// any pod.
	minSilence, silenceFactor = 8 * time.Second, 2
	// A pod has a long queue if one of its clients has waited for minQueueWait, and if it has over queueFactor times
	// as many waiting clients as the average peer.
	minQueueWait, queueFactor = 2 * time.Second, 4
)

// Pod is what the controller knows about the clients of one pod.
type Pod struct {
	// IsPeer is true if the pod is ready, and hasn't failed. Only such a pod counts as a peer of the others.
	IsPeer        bool
	IsTerminating bool
	// IsInService is false if Rollcall keeps new clients away from it.
	IsInService bool
	// AreRequestsCounted is true if a severer counts its requests. Connections is its number of clients.
	AreRequestsCounted bool
	Connections        int
	// AreClientsMovable is true if the severer could drain them all.
	AreClientsMovable bool
	// CPUPercent is wire.Observation.Load. Zero: little, or not known.
	CPUPercent int
	// IsReachable is true if the agents can connect to it.
	IsReachable bool
	// Waiting is the number of clients that have waited for MinWait.
	Waiting int
	// ShortStallEndedAt is when the pod last recovered from a failure that was only a short stall (see WasShortStall), or
	// zero.
	ShortStallEndedAt time.Time
	wire.ClientWaits
	Requests wire.RequestCounts
}

// Service holds the sums over all pods of a Presence, so that each pod can be compared with its peers. Call Add for
// every pod before any other method.
type Service struct {
	peers peerCounts
	// traffic sums up the pods that share the load, and underused those of them with clearly less than their share.
	traffic, underused Traffic
	// These are the highest and the latest values of any pod, even if it isn't a peer.
	usualSilence, usualWait, longestTypicalWait time.Duration
	shortStallEndedAt                           time.Time
	// These three cover all pods, too. FollowRollout sets waitBeforeRollout.
	pods                              int
	hasTerminatingPod, hasDivertedPod bool
	waitBeforeRollout                 time.Duration
	// waits covers the pods that share the load. FollowWaits sets earlierWaits and werePodsAlike.
	waits, earlierWaits WaitRange
	werePodsAlike       bool
	// suddenlyQuick counts the answers of those of them that have become far quicker than earlierWaits.
	suddenlyQuick int
	// longRequests has an entry for each peer with such requests.
	longRequests      []wire.LongRequests
	allowsExperiments bool
}

// peerCounts has the sums over the pods with Pod.IsPeer.
type peerCounts struct {
	// withoutSilence counts the measured peers that are in no silence. answering counts those of them that have
	// recently had traffic. waiting counts clients, and not peers.
	all, withoutSilence, answering, reachable, waiting int
	// reading counts the measured peers that show no stall: none behind a proxy, and no unusual silence.
	reading int
	// limiting counts the peers that shed one client's requests.
	limiting int
	// requests has the certain failures and the rejections of all peers, even of broken ones.
	requests                          Tally
	withRejections, withoutRejections peerRequests
}

// plus returns the counts with a pod added (sign 1) or removed (sign -1). Removing a pod leaves the counts of its
// peers.
func (c peerCounts) plus(p Pod, sign int) peerCounts {
	if !p.IsPeer {
		return c
	}
	c.all, c.waiting = c.all+sign, c.waiting+sign*p.Waiting
	r := withoutLimitedClient(p.Requests)
	c.requests = c.requests.plus(tallyOf(r), sign)
	c.withRejections, c.withoutRejections = c.withRejections.plus(r, sign), c.withoutRejections.plus(withoutRejections(r), sign)
	if p.Requests.ShedOfOneClient > 0 {
		c.limiting += sign
	}
	if p.IsMeasured && p.Silence == 0 {
		c.withoutSilence += sign
		if p.HasTraffic {
			c.answering += sign
		}
	}
	if p.IsMeasured && !p.IsBehindProxy && p.Silence <= p.UsualSilence {
		c.reading += sign
	}
	if p.IsReachable {
		c.reachable += sign
	}
	return c
}

// Add adds a pod.
func (s *Service) Add(p Pod) {
	s.peers, s.usualSilence = s.peers.plus(p, 1), max(s.usualSilence, p.UsualSilence)
	s.pods, s.hasTerminatingPod = s.pods+1, s.hasTerminatingPod || p.IsTerminating
	s.hasDivertedPod = s.hasDivertedPod || !p.IsInService && !p.IsTerminating
	s.usualWait = max(s.usualWait, p.Requests.UsualWait)
	s.shortStallEndedAt = timing.Latest(s.shortStallEndedAt, p.ShortStallEndedAt)
	s.longestTypicalWait = max(s.longestTypicalWait, p.Requests.Times.Typical)
	if p.sharesLoad() {
		s.traffic, s.waits = s.traffic.plus(&p, 1), s.waits.with(&p.Requests.Times)
	}
	if p.IsPeer && p.LongRequests.Count > 0 {
		s.longRequests = append(s.longRequests, p.LongRequests)
	}
}

// isSilent reports whether a pod answers no client, whatever its probes say.
//
// Long polls and a hung dependency also cause a silence, but they cause it on the peers too. So most peers must answer
// their clients. An idle peer proves little, and counts only once the silence has lasted for DefaultRunningLimit.
// The pod may also have only subscribers, while its peers answer publishers too. The peers then have equally old requests.
//
// wasSilent is true if the last judgement found the pod Silent. Once out of service, such a pod gets no more requests.
// So it stays silent until it answers, whatever its peers do.
func (s *Service) isSilent(p Pod, wasSilent bool) bool {
	if p.Unanswered < MinUnanswered || p.Silence < max(minSilence, silenceFactor*s.usualSilence) {
		return false
	}
	others := s.peers.plus(p, -1)
	if p.Silence >= DefaultRunningLimit {
		others.answering = others.withoutSilence
	}
	return wasSilent || !p.IsRemembered && 2*others.answering > others.all && !s.doPeersWait(&p, min(p.Silence, p.Longest)/silenceFactor, MaxWait)
}

// WasOverrun reports whether a pod's clients gave up on its queue while it still answered, but later than its peers.
// The result stays true while clients give up, and during a silence. last is the previous result.
func (s *Service) WasOverrun(p *Pod, last bool) bool {
	isFull := IsFull(p.Requests)
	return last && (isFull || p.Silence > 0) || isFull && isClearlyLonger(p.Requests.Times.Typical, s.trafficOfPeers(p).wait())
}

// doPeersRead reports whether most peers of a pod show no stall. A burst of long requests, or a hung dependency, would
// occupy their workers too.
func (s *Service) doPeersRead(p Pod) bool {
	others := s.peers.plus(p, -1)
	return 2*others.reading > others.all
}

// doPeersWait reports whether the peers have open requests of an age from low to high, while they answer others. A few
// of these don't explain why many clients wait for the pod.
func (s *Service) doPeersWait(p *Pod, low, high time.Duration) bool {
	countOf := func(l wire.LongRequests) int {
		if l.Age < low || l.Age > high {
			return 0
		}
		return l.Count
	}
	open, peers := 0, s.peers.all
	for _, l := range s.longRequests {
		open += countOf(l)
	}
	if p.IsPeer {
		open, peers = open-countOf(p.LongRequests), peers-1
	}
	return open > 0 && p.Waiting*peers <= queueFactor*(open+peers)
}

// doPeersWaitAbout reports whether the peers have open requests of about this age. Much older ones are of another kind.
func (s *Service) doPeersWaitAbout(p *Pod, wait time.Duration) bool {
	return wait >= minSilence && s.doPeersWait(p, wait/silenceFactor, wait*silenceFactor)
}

// hasLongQueue reports whether many more clients wait for a pod than for its peers.
func (s *Service) hasLongQueue(p Pod) bool {
	others := s.peers.plus(p, -1)
	return p.Longest >= minQueueWait && p.Waiting*others.all > queueFactor*others.waiting
}

// arePeersReachable reports whether the agents reach most peers of a pod. A NetworkPolicy would block them all.
func (s *Service) arePeersReachable(p Pod) bool {
	others := s.peers.plus(p, -1)
	return 2*others.reachable > others.all
}
