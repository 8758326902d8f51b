package policy

import (
	"cmp"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// minBrokenTime is how long the requests of a pod must go on failing until Rollcall says why it holds back. Without an
// obstacle, the pod has failed by then.
const minBrokenTime = 2 * outlierConfirmationTime

// Obstacle says why a pod stays in service although its requests fail.
type Obstacle uint8

// The obstacles.
const (
	NoObstacle Obstacle = iota
	NoPeers
	PeersFail
	// RateLimit means that the pod answers 429, or 503s that may be a client's own limit. That limit would follow the
	// client. Each pod may also have its own, so fewer pods would refuse more.
	RateLimit
	// PeersMayRefuse means that the pod's rejections may be the usual ones, and its peers never get as far. HTTP peers can
	// refuse with a redirect, which counts as a good answer. gRPC has no redirects, so there the peers must be much quicker.
	PeersMayRefuse
	// ErrorsDontCount means that the Presence lacks failover.onErrors.
	ErrorsDontCount
	// JustReturned means that the pod is excused: see Outlier.ExcusedUntil.
	JustReturned
	// TooLittleEvidence means that the pod has only one client, or that its peers have too few requests, and that
	// no experiment is possible.
	TooLittleEvidence
)

// obstacleFor says why the peers can't help the clients of a pod. own has the failures that count against the pod.
func (s *Service) obstacleFor(p Pod, own wire.RequestCounts) Obstacle {
	peers := s.peers.plus(p, -1)
	switch counted := peers.countedLike(own); {
	case peers.all == 0:
		return NoPeers
	case counted.areHalfBroken(), counted.requests.HasManyFailures():
		return PeersFail
	case 2*own.Rejections.RateLimited > tallyOf(own).Failed:
		return RateLimit
	case own.FailsNearlyAll: // its clients have nothing to lose
		return NoObstacle
	case peers.requests.wouldFailManyOf(tallyOf(p.Requests)):
		return PeersFail
	case 2*own.Shed > own.Failed() && peers.mayLimitExplainShedding(own):
		return RateLimit
	case 2*own.Rejections.Count > tallyOf(own).Failed,
		2*own.EmptyCalls() > tallyOf(own).Failed && !tallyOf(own).HasNearlyOnlyFailures() &&
			isMultiple(own.Times.Typical, s.trafficOfPeers(&p).wait(), slowWaitFactor):
		return PeersMayRefuse
	}
	return NoObstacle
}

// mayLimitExplainShedding reports whether the 503s of a pod that also gives good answers may all be for one tenant. Behind
// a proxy, that tenant has no address or connection of its own. Its excess then comes on top of the pod's usual work.
func (c peerCounts) mayLimitExplainShedding(own wire.RequestCounts) bool {
	good, goodOfPeers := own.Ended-own.Failed(), c.requests.Ended-c.requests.Failed
	doesItsShare := surplusRatio*float64(good*c.all) >= float64(goodOfPeers)
	return c.limiting > 0 || own.MayHideTenants || doesItsShare
}

// HeldBack describes a pod that looks broken, but hasn't failed. It is zero for other pods.
type HeldBack struct {
	// SinceMillis is the LastFailureMillis with which the pod began to look broken.
	SinceMillis int64
	// Obstacle and Evidence are set after minBrokenTime.
	Obstacle Obstacle
	Evidence Comparison
}

// ExplainHoldingBack looks at a pod that hasn't failed. It looks broken if it fails more clients than its peers do, or
// if most of its requests certainly fail. sinceMillis is that of the last result, and o the result of NextOutlier.
func (s *Service) ExplainHoldingBack(sinceMillis int64, o Outlier, p Pod, countsErrors bool) HeldBack {
	if !p.IsPeer || !tallyOf(p.Requests).HasManyFailures() {
		return HeldBack{}
	}
	c := s.CompareRequests(p, true)
	if !c.failsMoreClients() && !c.isWorthAnExperiment() && !doMostRequestsFail(withoutRejections(c.Own)) {
		return HeldBack{}
	}
	h := HeldBack{SinceMillis: cmp.Or(sinceMillis, c.Own.LastFailureMillis)}
	if time.Duration(c.Own.LastFailureMillis-h.SinceMillis)*time.Millisecond < minBrokenTime || !o.StandsOutSince.IsZero() {
		return h
	}
	h.Evidence, h.Obstacle = c, s.obstacleFor(p, c.Own)
	switch {
	case h.Obstacle != NoObstacle:
	case !countsErrors && c.AreMostFailuresErrors():
		h.Obstacle = ErrorsDontCount
	case c.standsOut():
		h.Obstacle = JustReturned
	default:
		h.Obstacle = TooLittleEvidence
	}
	return h
}

// doMostRequestsFail ignores a single client's failures, unless nearly nothing else happens.
func doMostRequestsFail(r wire.RequestCounts) bool {
	return tallyOf(r).HasNearlyOnlyFailures() || 2*r.Failed() > r.Ended && 2*r.OthersFailed > r.OthersEnded
}
