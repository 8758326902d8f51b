package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// A comparison can't tell a bad pod from bad requests if the pod has only one client, or if its peers have none. Only a
// move can. So Rollcall moves the clients as an experiment. If the trouble follows them, the pod wasn't the cause.

const (
	// MaxExperimentTime is how long an experiment takes at most: the clients must move, and their new pods must report on
	// them.
	MaxExperimentTime = 3 * wire.RequestWindow
	// The trouble has followed once the peers have 1/followedDivisor of it. Their window needs time to fill.
	followedDivisor = 4
)

// ExperimentBaseline has what clients got before a move that is an experiment.
type ExperimentBaseline struct {
	Own, Peers Experience
	// IsForWaits is true for a slow pod, and false for one that fails requests.
	IsForWaits bool
}

// HasTroubleFollowed reports whether the peers now have a good part of the pod's failed or late answers.
func (t ExperimentBaseline) HasTroubleFollowed(peers Experience) bool {
	own, before, after := t.troubleOf(t.Own), t.troubleOf(t.Peers), t.troubleOf(peers)
	added := after.Failed - after.Ended*before.Failed/max(1, before.Ended)
	mayBeChance := before.Ended >= minComparableAnswers && after.Contrast(before) < minLikelyContrast
	return added >= max(minFailedRequests, own.Failed/followedDivisor) && !mayBeChance
}

// troubleOf counts failed requests, or the answers that are as late as many of the slow pod's were.
func (t ExperimentBaseline) troubleOf(e Experience) Tally {
	if !t.IsForWaits {
		return e.Requests
	}
	limit := wire.LateLimits - 1
	for limit > 0 && !t.Own.lateTally(limit).HasManyFailures() {
		limit--
	}
	return e.lateTally(limit)
}

// AllowExperiments lets a pod stand out on evidence that only an experiment can confirm, if its clients can be moved.
func (s *Service) AllowExperiments() { s.allowsExperiments = true }

func (s *Service) mayExperiment(p *Pod) bool { return s.allowsExperiments && p.AreClientsMovable }

// isWorthAnExperiment reports whether a pod fails its only client, or fails nearly all requests while its peers are
// idle. A 4xx is no reason, because that is what a scanner gets from an idle Service. Nor are some 503s, which may be a
// rate limit.
func (c Comparison) isWorthAnExperiment() bool {
	own := tallyOf(c.Own)
	switch {
	case c.Own.Rejections.Count > c.Own.Failed():
		return false
	case c.Peers.Ended < minFailedRequests:
		return c.Peers.Failed == 0 && own.Ended >= minComparableAnswers && own.HasNearlyOnlyFailures()
	}
	mayBeLimited := 2*c.Own.Shed > own.Failed && !own.HasNearlyOnlyFailures()
	return c.Own.HasOneClient && !mayBeLimited && own.isClearlyWorseThan(c.Peers)
}

// OwnHistory remembers the answers of a pod whose peers are idle. Its own past is then all that it can be compared with.
type OwnHistory struct {
	Usual wire.AnswerTimes
	// SlowerSince is set while the pod's clients wait longer than Usual.
	SlowerSince time.Time
}

// next keeps the history of a pod that has become slower, even if its peers have got clients meanwhile.
func (h OwnHistory) next(now time.Time, a *wire.AnswerTimes, peers Traffic) OwnHistory {
	if h.SlowerSince.IsZero() {
		h.SlowerSince = now
	}
	memory := 2 * wire.RequestWindow // a slowdown arrives in steps, while the window fills
	if isClearlyLonger(a.Typical, h.Usual.Typical) {
		memory = maxWaitMemory
	}
	switch {
	case h.Usual.Count > 0 && a.Typical > h.Usual.Typical && now.Sub(h.SlowerSince) < memory:
		return h
	case peers.isUnused() && a.Count >= minComparableAnswers:
		return OwnHistory{Usual: *a}
	}
	return OwnHistory{}
}

// traffic describes the pod's past as if it were a peer.
func (h OwnHistory) traffic() Traffic {
	return Traffic{}.plus(&Pod{Requests: wire.RequestCounts{Times: h.Usual}}, 1)
}

// showsSlowdown reports whether the pod has become slower, and its peers don't look as if they refused their work.
func (h OwnHistory) showsSlowdown(a wire.AnswerTimes, peers Traffic) bool {
	return !h.SlowerSince.IsZero() && h.traffic().isQuickerThan(a) && (peers.isUnused() || !IsFarQuicker(h.Usual.Typical, peers.wait()))
}

// isUnused reports whether these pods have hardly any request.
func (t Traffic) isUnused() bool {
	return t.pods > 0 && t.answers < minFailedRequests && t.waiting == 0
}
