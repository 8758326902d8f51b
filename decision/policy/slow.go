package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// MinSlowWait is the smallest difference between typical waits that matters.
	MinSlowWait = 50 * time.Millisecond
	// slowWaitFactor is how many times as long as on its peers the typical client of a slow pod waits.
	slowWaitFactor = 2
	// A pod must stand out for at least minSlowTime before it counts as slow. In that time, its peers report whether
	// they have become slow too, and its own reports show whether it has only stalled briefly.
	minSlowTime, maxSlowTime = 5 * time.Second, time.Minute
	// chanceQueueWaits is how many of its peers' waits a pod must stand out for, if it is just slowWaitFactor times
	// as slow. The simulator's worlds without a fault need that many.
	chanceQueueWaits = 200
	// Peers with fewer than minComparableAnswers are idle. Beside them, a pod stands out if minQueue of its requests
	// wait on average.
	minComparableAnswers, minQueue = 20, 4
	// maxWarmUp is how long a new pod may be slower than the others.
	maxWarmUp = 2 * time.Minute
)

// Traffic sums up the answers and the connections of some pods.
type Traffic struct {
	pods, connections, waiting, answers, cpuPercent int
	late                                            [wire.LateLimits]int
	waited                                          time.Duration
}

// plus returns the sums with a pod added (sign 1) or removed (sign -1).
func (t Traffic) plus(p *Pod, sign int) Traffic {
	a := &p.Requests.Times
	t.pods, t.connections, t.waiting = t.pods+sign, t.connections+sign*p.Connections, t.waiting+sign*p.Waiting
	t.answers, t.waited = t.answers+sign*a.Count, t.waited+time.Duration(sign)*a.Total()
	t.cpuPercent += sign * p.CPUPercent
	for i, late := range a.Late {
		t.late[i] += sign * int(late)
	}
	return t
}

// wait returns how long a typical client of these pods waits.
func (t Traffic) wait() time.Duration { return t.waited / time.Duration(max(1, t.answers)) }

// isClearlyLonger reports whether two waits differ so much that it matters.
func isClearlyLonger(wait, other time.Duration) bool {
	return wait >= max(slowWaitFactor*other, other+MinSlowWait)
}

// LateTally counts the answers that took longer than wire.LateLimit(limit) as failed.
func LateTally(a wire.AnswerTimes, limit int) Tally { return Tally{a.Count, int(a.Late[limit])} }

// isQuickerThan reports whether a pod's clients wait clearly longer than those of these pods. For at least one limit,
// its late answers must stand out as failed requests would.
func (t Traffic) isQuickerThan(a wire.AnswerTimes) bool {
	if !isClearlyLonger(min(a.Typical, a.OthersTypical), t.wait()) {
		return false
	}
	for i, late := range t.late {
		if LateTally(a, i).isClearlyWorseThan(Tally{t.answers, late}) {
			return true
		}
	}
	return false
}

// isIdleBeside reports whether these pods have nothing to do, while requests queue on another. Waits that would count
// as a silence are more likely long polls than a queue.
func (t Traffic) isIdleBeside(a wire.AnswerTimes) bool {
	return t.pods > 0 && t.answers < minComparableAnswers && t.waiting == 0 && isClearlyLonger(a.Typical, t.wait()) &&
		a.Total() >= minQueue*wire.RequestWindow && a.Typical < minSilence
}

// sharesLoad reports whether the pod gets new clients, and its severer reports how long they wait.
func (p *Pod) sharesLoad() bool {
	return p.IsPeer && p.IsInService && p.AreRequestsCounted && (p.Requests.Times.Count > 0 || p.Requests.Ended == 0)
}

func (s *Service) trafficOfPeers(p *Pod) Traffic {
	if p.sharesLoad() {
		return s.traffic.plus(p, -1)
	}
	return s.traffic
}

// MayHaveSlowPod reports whether the clients of any pod wait long enough to matter.
func (s *Service) MayHaveSlowPod() bool { return s.longestTypicalWait >= MinSlowWait }

// WaitComparison says how the clients of a pod fare, beside those of its peers. It is zero unless the pod stands out.
type WaitComparison struct {
	// Own and Peers are typical waits.
	Own          time.Duration
	Peers        time.Duration
	ArePeersIdle bool
	// Load is the pod's load as a multiple of the mean, if the pod has a surplus. Otherwise it is zero.
	Load float64
	// AnswersMost is true if the pod's number of answers alone shows the surplus. The pod then is no weaker than its peers.
	AnswersMost bool
	// CanPeersTakeAll is true if the pod has become slower, and its peers can serve its clients.
	CanPeersTakeAll bool
	// NeedsExperiment is true if the pod's requests may be the cause: see few_clients.go.
	NeedsExperiment bool
}

// confirmationTime returns how long the pod must stand out. In a nearly full Service, chance gives one pod after another
// a queue. Such a queue lasts longer if all pods answer late, but is rarely many times as long as the others.
func (c WaitComparison) confirmationTime() time.Duration {
	closeness := slowWaitFactor * float64(c.Peers) / float64(c.Own)
	return min(max(time.Duration(chanceQueueWaits*closeness)*c.Peers, minSlowTime), maxSlowTime)
}

// compareWaits compares a pod with its peers. A pod with a surplus also stands out if only the underused peers are
// quicker, as after a scale-up of several overloaded pods.
//
// A quick answer isn't always a good one, and inside TLS no status shows that. So the pod must have become slower, while
// its peers have stayed as they were. Otherwise it stands out only if its load explains the difference. It then gives up
// no more than its surplus.
func (s *Service) compareWaits(p *Pod, peers Traffic, past OwnHistory) WaitComparison {
	a := p.Requests.Times
	if p.Requests.HasOneClient {
		a.OthersTypical = a.Typical
	}
	if min(a.Typical, a.OthersTypical) < MinSlowWait || a.IsEasing || s.doPeersWaitAbout(p, a.Typical) ||
		s.peers.plus(*p, -1).requests.wouldFailManyOf(tallyOf(p.Requests)) {
		return WaitComparison{}
	}
	c := WaitComparison{Own: a.Typical, Peers: s.underused.wait(), NeedsExperiment: p.Requests.HasOneClient}
	if p.sharesLoad() {
		c.Load, c.AnswersMost = s.traffic.surplusOf(p, peers)
	}
	arePeersAsBefore := !Tally{peers.answers, s.suddenlyQuick}.HasHighFailureShare()
	hasSlowedDown := arePeersAsBefore && s.hasBecomeSlower(p) || past.showsSlowdown(a, peers)
	mayPeersHaveRoom := arePeersAsBefore || s.hasNewCapacity()
	isOverloaded := func(quicker Traffic) bool {
		return c.Load > 0 && quicker.wouldBeBusyWith(a.Count) && mayPeersHaveRoom
	}
	isBesideIdlePeers := s.underused.isIdleBeside(a) && a.Typical >= slowWaitFactor*s.waitBeforeRollout && mayPeersHaveRoom &&
		!s.areEmptierPeersAsSlow(a, peers)
	switch {
	case peers.isQuickerThan(a) && (hasSlowedDown || isOverloaded(peers)):
		c.Peers, c.CanPeersTakeAll = peers.wait(), hasSlowedDown && s.canPeersTakeAll(p, c.NeedsExperiment)
		mayLoadExplain := peers.wouldBeBusyWith(a.Count) && (!p.Requests.HasOneClient || s.areUsedPeersEmptier(a, peers))
		if hasSlowedDown && !mayLoadExplain && (c.CanPeersTakeAll || p.Requests.HasOneClient) {
			c.Load, c.AnswersMost = 0, false
		}
		// A peer that is busy too must not delay what the idle ones would show sooner, even with a sample.
		if c.AnswersMost && isBesideIdlePeers && c.confirmationTime() > minSlowTime+SessionSampleTime {
			c.Peers, c.ArePeersIdle = 0, true
		}
	case peers.isUnused() && past.showsSlowdown(a, peers) && !past.traffic().wouldBeBusyWith(a.Count) && (p.AreClientsMovable || c.NeedsExperiment):
		return WaitComparison{Own: a.Typical, ArePeersIdle: true, CanPeersTakeAll: s.canPeersTakeAll(p, true), NeedsExperiment: true}
	case c.AnswersMost && s.underused.isQuickerThan(a) && (hasSlowedDown || isOverloaded(s.underused)):
	case c.AnswersMost && isBesideIdlePeers:
		c.Peers, c.ArePeersIdle = 0, true
	default:
		return WaitComparison{}
	}
	if p.Requests.HasOneClient && c.AnswersMost { // its client would overload any pod
		return WaitComparison{}
	}
	return c
}

func (s *Service) canPeersTakeAll(p *Pod, needsExperiment bool) bool {
	requests := s.compare(*p, wire.RequestCounts{})
	return requests.CanPeersHelp && !requests.DoPeersReject && (!needsExperiment || s.mayExperiment(p))
}

// areEmptierPeersAsSlow reports whether the peers that have clients are as slow as a pod, with clearly less load. The cause
// is then a shared dependency, and idle pods would be no quicker. Peers with a surplus of their own show nothing of that.
func (s *Service) areEmptierPeersAsSlow(a wire.AnswerTimes, peers Traffic) bool {
	haveSurplus := float64(peers.answers*s.traffic.pods) > surplusRatio*float64(s.traffic.answers*(s.waits.Pods-1))
	return s.areUsedPeersEmptier(a, peers) && !haveSurplus && !isMultiple(a.Typical, peers.wait(), changedWaitFactor)
}

// areUsedPeersEmptier reports whether some peers have clients, and answer clearly fewer requests than a pod.
func (s *Service) areUsedPeersEmptier(a wire.AnswerTimes, peers Traffic) bool {
	used := s.waits.Pods - 1
	return used > 0 && changedWaitFactor*float64(peers.answers) <= float64(a.Count*used)
}

// Slowness follows a pod that makes its clients wait longer than its peers do. A slow pod hasn't failed.
type Slowness struct {
	WaitComparison
	// StandsOutSince is zero unless the pod stands out now. IsSlow is true once it has done so for long enough.
	StandsOutSince time.Time
	IsSlow         bool
	// WarmsUpUntil is set for a pod that has joined a working Service, and hasn't been as quick as its peers yet. Such
	// a pod needs requests to become quick, so only a surplus makes it stand out.
	WarmsUpUntil time.Time
	// IsCold is true if the pod would stand out, but warms up.
	IsCold bool
	Past   OwnHistory
}

// NextSlowness returns the state of a pod after new reports. isNew is true while the pod starts.
func (s *Service) NextSlowness(now time.Time, last Slowness, p *Pod, isNew bool) (next Slowness) {
	peers, a := s.trafficOfPeers(p), &p.Requests.Times
	isWarm := a.Count >= minComparableAnswers && a.Typical < slowWaitFactor*max(peers.wait(), time.Millisecond)
	switch {
	case isNew && peers.answers > 0:
		next.WarmsUpUntil = now.Add(maxWarmUp)
	case now.Before(last.WarmsUpUntil) && !isWarm:
		next.WarmsUpUntil = last.WarmsUpUntil
	}
	next.Past = last.Past.next(now, a, peers)
	c := s.compareWaits(p, peers, next.Past)
	if c.Own == 0 || !next.WarmsUpUntil.IsZero() && !c.AnswersMost {
		next.IsCold = c.Own > 0
		return next
	}
	next.WaitComparison, next.StandsOutSince = c, timing.Earliest(last.StandsOutSince, now)
	next.IsSlow = last.IsSlow || now.Sub(next.StandsOutSince) >= c.confirmationTime()
	return next
}

// RecheckAt returns when time alone changes the state, or zero.
func (s Slowness) RecheckAt() time.Time {
	if s.IsSlow || s.StandsOutSince.IsZero() {
		return s.WarmsUpUntil
	}
	return s.StandsOutSince.Add(s.confirmationTime())
}
