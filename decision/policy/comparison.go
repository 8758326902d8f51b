package policy

import "github.com/rollcall-dev/rollcall/internal/wire"

// Comparison holds the request counts of one pod and those of its peers.
type Comparison struct {
	// Own has only the failures that count against the pod.
	Own wire.RequestCounts
	// Peers leaves out the peers that fail nearly all requests.
	Peers Tally
	// CanPeersHelp is false if there is an Obstacle.
	CanPeersHelp bool
	// DoPeersReject is true if half of the peers reject nearly all requests. For a cache, that can be normal.
	DoPeersReject bool
	// NeedsExperiment is true if the pod stands out, but its requests may be the cause: see few_clients.go.
	NeedsExperiment bool
}

// CompareRequests compares a pod with its peers. Errors and rejections count against the pod only with countsErrors.
//
// If all pods often answer 404, they all seem to fail, which would hide a pod with timeouts. So rejections count only
// if the pod doesn't stand out without them, and if most of its clients get them.
func (s *Service) CompareRequests(p Pod, countsErrors bool) Comparison {
	own := s.withoutImpatientClients(&p)
	if !countsErrors {
		return s.compare(p, withoutErrors(own))
	}
	certain := s.compare(p, withoutRejections(own))
	if certain.NeedsExperiment || certain.failsMoreClients() || !rejectsMostClients(own) {
		return certain
	}
	own.LastFailureMillis = max(own.LastFailureMillis, own.Rejections.LastMillis)
	return s.compare(p, own)
}

func (s *Service) compare(p Pod, own wire.RequestCounts) Comparison {
	peers := s.peers.plus(p, -1)
	c := Comparison{
		Own: own, Peers: peers.countedLike(own).requests,
		CanPeersHelp: s.obstacleFor(p, own) == NoObstacle, DoPeersReject: peers.withRejections.areHalfBroken(),
	}
	c.NeedsExperiment = s.mayExperiment(&p) && c.isWorthAnExperiment() && !c.failsMoreClients()
	return c
}

// IsClearlyWorse reports whether the pod's requests fail clearly more often than those of peers that can help.
func (c Comparison) IsClearlyWorse() bool {
	return c.CanPeersHelp && tallyOf(c.Own).isClearlyWorseThan(c.Peers)
}

// AreMostFailuresErrors reports whether most of the pod's failures count only with failover.onErrors.
func (c Comparison) AreMostFailuresErrors() bool {
	return 2*withoutErrors(c.Own).Failed() < tallyOf(c.Own).Failed
}

// failsMoreClients reports whether the pod's requests fail clearly more often than those of its peers. Many must fail
// even without the client that has the most failures, because that client may only ask for a broken route.
func (c Comparison) failsMoreClients() bool {
	failsOthers := c.Own.Rejections.HitMostClients || Tally{c.Own.OthersEnded, c.Own.OthersFailed}.HasHighFailureShare()
	return failsOthers && tallyOf(c.Own).isClearlyWorseThan(c.Peers)
}

// standsOut reports whether the pod's clients would be better off with its peers.
func (c Comparison) standsOut() bool {
	return c.CanPeersHelp && (c.NeedsExperiment || c.failsMoreClients())
}

// peerRequests sums up the requests of some peers. A peer that fails nearly all of them is broken. Like a hung pod, it
// says nothing about the others, so its requests are left out.
type peerRequests struct {
	working, broken int
	requests        Tally
}

func (c peerRequests) plus(r wire.RequestCounts, sign int) peerRequests {
	if r.FailsNearlyAll {
		c.broken += sign
	} else {
		c.working, c.requests = c.working+sign, c.requests.plus(tallyOf(r), sign)
	}
	return c
}

func (c peerRequests) areHalfBroken() bool { return c.broken >= c.working }

// countedLike returns the requests of the peers. Their rejections count as failed if those of the pod do.
func (c peerCounts) countedLike(own wire.RequestCounts) peerRequests {
	if countRejections(own) > 0 {
		return c.withRejections
	}
	return c.withoutRejections
}
