package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// outlierConfirmationTime is how long a pod must stand out before it counts as failed. A pod stands out while its
	// requests fail clearly more often than those of its peers: see Comparison.standsOut. If its peers have the same
	// fault, their reports arrive in that time.
	outlierConfirmationTime = 3 * time.Second
	// minFailureSpan is how long the pod's requests must also go on failing. A client that restarts abandons all its
	// requests at one moment, which says nothing about the pod.
	minFailureSpan = 2 * time.Second
	// minRejectionSpan replaces it for 4xx answers. Clients that have just come to a pod may each have to log in again.
	minRejectionSpan = 15 * time.Second
)

// Outlier follows a pod that fails more requests than its peers. It is zero for other pods.
//
// A pod that has left its Services gets no new clients, so only its return can show whether it has recovered. It
// therefore stays out for a set time, which doubles with each failure.
type Outlier struct {
	// StandsOutSince is zero unless the pod stands out now. FirstFailureMillis is the LastFailureMillis that the pod
	// had at StandsOutSince. minFailureSpan counts from it.
	StandsOutSince     time.Time
	FirstFailureMillis int64
	// IsProven is true while the pod stands out, and has done so for long enough. Proof is the last comparison for
	// which IsProven was true.
	IsProven bool
	Proof    Comparison
	// ReturnAt is when the pod may return, Delay after its failure was proven.
	ReturnAt time.Time
	Delay    time.Duration
	// The pod can't stand out before ExcusedUntil.
	ExcusedUntil time.Time
}

// HasFailed reports whether the pod must be out of service.
func (o Outlier) HasFailed(now time.Time) bool { return o.IsProven || now.Before(o.ReturnAt) }

// NextOutlier returns the state of a pod after new reports. Errors count against the pod only with countsErrors.
func (s *Service) NextOutlier(now time.Time, last Outlier, p Pod, countsErrors bool) Outlier {
	if last.HasFailed(now) && last.Proof.Own.FailsNearlyAll && tallyOf(p.Requests).HasNearlyOnlyFailures() {
		p.Requests.FailsNearlyAll = true // its last clients may be too few to show that again
	}
	return last.Next(now, s.CompareRequests(p, countsErrors))
}

// Next returns the state after a new comparison.
func (o Outlier) Next(now time.Time, c Comparison) Outlier {
	if isExcused := now.Before(o.ExcusedUntil); isExcused || !c.standsOut() {
		o.StandsOutSince, o.FirstFailureMillis, o.IsProven = time.Time{}, 0, false
		if !isExcused && now.Sub(o.ReturnAt) > maxBackoff {
			return Outlier{}
		}
		return o
	}
	if o.StandsOutSince.IsZero() {
		o.StandsOutSince, o.FirstFailureMillis = now, c.Own.LastFailureMillis
	}
	span := time.Duration(c.Own.LastFailureMillis-o.FirstFailureMillis) * time.Millisecond
	if span < c.minSpan() || now.Before(o.confirmedAt()) {
		return o
	}
	if !o.HasFailed(now) {
		o.Delay = nextBackoff(o.Delay)
		o.ReturnAt = now.Add(o.Delay)
	}
	o.IsProven, o.Proof = true, c
	return o
}

func (c Comparison) minSpan() time.Duration {
	if c.Own.Rejections.Count > c.Own.Failed() {
		return minRejectionSpan
	}
	return minFailureSpan
}

// YieldToOtherProof takes the place of Next while other evidence, such as a stall, proves that the pod has failed. That
// evidence also shows when the failure ends, so the pod needn't wait for ReturnAt.
//
// The requests that fail meanwhile stay in the reports for wire.RequestWindow. The pod is excused until they are gone,
// or they would fail it a second time.
func (o Outlier) YieldToOtherProof(now time.Time, requests wire.RequestCounts) Outlier {
	if o == (Outlier{}) && requests.Failed() == 0 {
		return o
	}
	// Keep Delay, so that the pod's next failure still doubles it.
	next := Outlier{Delay: o.Delay, ExcusedUntil: now.Add(wire.RequestWindow + outlierConfirmationTime)}
	if o.Delay > 0 {
		next.ReturnAt = timing.Earliest(o.ReturnAt, now)
	}
	return next
}

func (o Outlier) confirmedAt() time.Time { return o.StandsOutSince.Add(outlierConfirmationTime) }

// RecheckAt returns when time alone changes the state, or zero.
func (o Outlier) RecheckAt(now time.Time) (at time.Time) {
	for _, t := range [...]time.Time{o.confirmedAt(), o.ReturnAt, o.ExcusedUntil} {
		if t.After(now) {
			at = timing.Earliest(at, t)
		}
	}
	return at
}
