package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// firstReportsTime is how long the first reports on all pods need to arrive.
	firstReportsTime = 5 * time.Second
	// maxWaitMemory is how long new waits must last at most, until they are the usual ones.
	maxWaitMemory = 30 * time.Minute
	// A wait has changed if it differs by changedWaitFactor. A pod that has become suddenlyQuickFactor times as quick may
	// have stopped doing its work.
	changedWaitFactor, suddenlyQuickFactor = 1.5, 4
	// waitNoise is added to the shorter of two waits, because very short waits differ by large factors.
	waitNoise = 3 * time.Millisecond
)

// WaitRange spans the typical waits of the pods that have clients. It is zero without such a pod.
type WaitRange struct {
	Shortest time.Duration
	Longest  time.Duration
	Pods     int
}

func (r WaitRange) with(a *wire.AnswerTimes) WaitRange {
	switch {
	case a.Count < minFailedRequests:
		return r
	case r.Pods == 0:
		return WaitRange{a.Typical, a.Typical, 1}
	}
	return WaitRange{min(r.Shortest, a.Typical), max(r.Longest, a.Typical), r.Pods + 1}
}

// spread returns how many times as long the slowest pod takes as the quickest.
func (r WaitRange) spread() float64 { return float64(r.Longest) / float64(r.Shortest+waitNoise) }

func (r WaitRange) differsFrom(other WaitRange) bool {
	differ := func(a, b time.Duration) bool { return isMultiple(max(a, b), min(a, b), changedWaitFactor) }
	return differ(r.Shortest, other.Shortest) || differ(r.Longest, other.Longest)
}

func isMultiple(long, short time.Duration, factor float64) bool {
	return float64(long) >= factor*float64(short+waitNoise)
}

// WaitHistory remembers how long the clients of a Service used to wait. If two pods differ, only that shows whether one
// has become slow, or the other refuses its work.
//
// It learns only what all pods have in common, so neither a slow nor a quick pod ever becomes the rule. The exception
// is the first reports: if the pods differ from the start, that is usual.
type WaitHistory struct {
	// Usual is the range that has held for most of the time. Lead is how much longer it has held than all others, up to
	// maxWaitMemory. So if all pods refuse their work for a while, the first one to recover isn't slow.
	Usual WaitRange
	Lead  time.Duration
	// LastEven is the last range for which isEven was true.
	LastEven WaitRange
	// Shared is a wait within LastEven. It changes only if all pods have passed it.
	Shared time.Duration
	// WereAlike is false while one pod has always been far quicker than another. It may have refused its work all along.
	WereAlike bool
	// Current has held since ChangedAt. Lead doesn't include that time yet, so time alone never changes the history.
	Current   WaitRange
	ChangedAt time.Time
	// DivertedSince is set while a pod is out of service. Its peers have more to do then, so their waits count only once
	// that has lasted longer than any trial.
	DivertedSince time.Time
	// BeganAt is when two pods first had clients.
	BeganAt time.Time
	// SlowerSince is set while all pods with clients are far slower than Usual.
	SlowerSince time.Time
}

// FollowWaits returns the history after new reports. Call it after all calls of Add, and before AddShare.
func (s *Service) FollowWaits(now time.Time, h WaitHistory) WaitHistory {
	h.DivertedSince = timing.Earliest(h.DivertedSince, now)
	if !s.hasDivertedPod {
		h.DivertedSince = time.Time{}
	}
	if s.waits != h.Current {
		h = h.next(now, s.waits)
	}
	h.SlowerSince = timing.Earliest(h.SlowerSince, now)
	if !h.isFarSlower(h.Current.Shortest) {
		h.SlowerSince = time.Time{}
	}
	// If all pods have become slower, that counts at once.
	s.earlierWaits = WaitRange{max(h.Usual.Shortest, h.Shared), max(h.Usual.Longest, h.Shared), h.LastEven.Pods}
	s.werePodsAlike = h.WereAlike
	return h
}

func (h WaitHistory) next(now time.Time, r WaitRange) WaitHistory {
	switch held := now.Sub(h.ChangedAt); {
	case h.Current.Pods == 0:
	case h.Current != h.LastEven || !h.Current.differsFrom(h.Usual):
		h.Lead = min(h.Lead+held, maxWaitMemory)
	case held <= h.Lead:
		h.Lead -= held
	default:
		h.Usual, h.Lead = h.Current, min(held-h.Lead, maxWaitMemory)
	}
	h.Current, h.ChangedAt = r, now
	if r.Pods == 0 {
		return h
	}
	if r.Pods > 1 {
		h.BeganAt = timing.Earliest(h.BeganAt, now)
	}
	if h.Usual.Pods == 0 || now.Sub(h.BeganAt) < firstReportsTime {
		h.Usual, h.LastEven, h.WereAlike = r, r, false
	}
	if h.isEven(r) && now.Sub(h.DivertedSince) > maxBackoff {
		h.LastEven = r
	}
	h.Shared = min(max(h.Shared, h.LastEven.Shortest), h.LastEven.Longest)
	h.WereAlike = h.WereAlike || r.Pods > 1 && !IsFarQuicker(r.Longest, r.Shortest)
	return h
}

func (h WaitHistory) isFarSlower(wait time.Duration) bool {
	return IsFarQuicker(wait, h.Usual.Longest) && isClearlyLonger(wait, h.Usual.Longest)
}

// HasSlowedDown reports whether a pod with these answers has become far slower, together with all its peers. No move helps
// then, but users want to know. The slowdown must outlast a window, which a single stall can fill.
func (h WaitHistory) HasSlowedDown(now time.Time, a wire.AnswerTimes) bool {
	return !h.SlowerSince.IsZero() && now.Sub(h.SlowerSince) > wire.RequestWindow && a.Count >= minFailedRequests && !a.IsEasing &&
		now.Sub(h.SlowerSince) < maxWaitMemory
}

// isEven reports whether the pods are about equally quick, or differ no more than usual.
func (h WaitHistory) isEven(r WaitRange) bool {
	return r.Pods > 0 && r.spread() <= max(slowWaitFactor, h.Usual.spread())
}

// IsFarQuicker reports whether a typical wait has fallen so far that the pod may have stopped doing its work.
func IsFarQuicker(before, after time.Duration) bool {
	return isMultiple(before, after, suddenlyQuickFactor)
}

// hasBecomeSlower reports whether a pod's clients wait longer than those of any pod used to.
func (s *Service) hasBecomeSlower(p *Pod) bool {
	return s.werePodsAlike && isMultiple(p.Requests.Times.Typical, s.earlierWaits.Longest, changedWaitFactor)
}

// isSuddenlyQuick reports whether a pod answers far sooner than any pod used to. Its typical wait needs a whole window
// to show that, so a wait that is still falling counts too.
func (s *Service) isSuddenlyQuick(a *wire.AnswerTimes) bool {
	before := s.earlierWaits.Shortest
	return IsFarQuicker(before, a.Typical) || a.IsEasing && isMultiple(before, a.Typical, changedWaitFactor)
}

// hasNewCapacity reports whether more pods share the load than when all were last equally quick.
func (s *Service) hasNewCapacity() bool { return s.traffic.pods > s.earlierWaits.Pods }
