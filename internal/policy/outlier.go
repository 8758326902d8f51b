package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// A pod must stand out for outlierConfirmationTime, so that its peers can report a fault that they share.
	outlierConfirmationTime = 3 * time.Second
	// Its requests must also go on failing for minFailureSpan. A client that restarts abandons all of them at once.
	minFailureSpan = 2 * time.Second
	// Clients are only impatient if the pod gives one equally late answer for every patientShareDivisor of them.
	patientShareDivisor = 4
	// A pod is full if it sheds any request, or if one in fullShareDivisor times out.
	fullShareDivisor = 100
)

// IsFull reports whether a pod has no room for more clients.
func IsFull(r wire.RequestCounts) bool {
	return r.Shed > 0 || r.Abandoned > 0 && fullShareDivisor*r.Abandoned >= r.Ended
}

// Comparison is the requests of one pod beside those of its peers.
type Comparison struct {
	// Own has only the failures that count against the pod.
	Own   wire.RequestCounts `json:"Own"`
	Peers Tally              `json:"Peers"`
	// CanPeersHelp is false if there are none, if they share the failure, or if most of them are full.
	CanPeersHelp bool `json:"CanPeersHelp"`
}

// CompareRequests compares a pod with its peers. 5xx answers count against the pod only with countsErrors.
func (s *Service) CompareRequests(p Pod, countsErrors bool) Comparison {
	peers, own := s.peers.plus(p, -1), p.Requests
	// Users leave long polls. A pod that has just started has answered none yet, but its peers have.
	if patientShareDivisor*own.AnsweredAsLate >= own.Abandoned || s.usualWait > own.AbandonedAfter {
		own.Abandoned = 0
	}
	if !countsErrors {
		own.Errors, own.Shed = 0, 0
	}
	canHelp := peers.all > 0 && 2*peers.full <= peers.all && !peers.requests.HasManyFailures()
	return Comparison{Own: own, Peers: peers.requests, CanPeersHelp: canHelp}
}

// IsClearlyWorse reports whether the pod's requests fail clearly more often than those of peers that can help.
func (c Comparison) IsClearlyWorse() bool {
	return c.CanPeersHelp && Tally{c.Own.Ended, c.Own.Failed()}.isClearlyWorseThan(c.Peers)
}

// standsOut also rules out that one client causes the failures, because it asks only for a broken route.
func (c Comparison) standsOut() bool {
	return c.IsClearlyWorse() && Tally{c.Own.OthersEnded, c.Own.OthersFailed}.hasHighShare()
}

// Outlier follows a pod that fails more requests than its peers. It is zero for other pods.
//
// A pod that has left its Services gets no new clients, so only its return can show whether it has recovered. It
// therefore stays out for a set time, which doubles with each failure.
type Outlier struct {
	// StandsOutSince is zero unless the pod stands out now. FirstFailureMillis is from its report at that time.
	StandsOutSince     time.Time `json:"StandsOutSince"`
	FirstFailureMillis int64     `json:"FirstFailureMillis"`
	// IsProven is true while the pod has stood out for long enough. Proof is the last comparison of that time.
	IsProven bool       `json:"IsProven"`
	Proof    Comparison `json:"Proof"`
	// ReturnAt is when the pod may return, Delay after its failure was proven.
	ReturnAt time.Time     `json:"ReturnAt"`
	Delay    time.Duration `json:"Delay"`
	// The pod can't stand out before ExcusedUntil.
	ExcusedUntil time.Time `json:"ExcusedUntil"`
}

// HasFailed reports whether the pod must be out of service.
func (o Outlier) HasFailed(now time.Time) bool { return o.IsProven || now.Before(o.ReturnAt) }

// Next returns the state after a new comparison.
func (o Outlier) Next(now time.Time, c Comparison) Outlier {
	if o.HasFailed(now) && !c.CanPeersHelp {
		o = o.excuse(now, o.Delay) // the peers recover when it returns, and that must not take it out again
	}
	if isExcused := now.Before(o.ExcusedUntil); isExcused || !c.standsOut() {
		o.StandsOutSince, o.FirstFailureMillis, o.IsProven = time.Time{}, 0, false
		if !isExcused && now.Sub(o.ReturnAt) > maxTrialDelay {
			return Outlier{}
		}
		return o
	}
	if o.StandsOutSince.IsZero() {
		o.StandsOutSince, o.FirstFailureMillis = now, c.Own.LastFailureMillis
	}
	span := time.Duration(c.Own.LastFailureMillis-o.FirstFailureMillis) * time.Millisecond
	if span < minFailureSpan || now.Before(o.confirmedAt()) {
		return o
	}
	if !o.HasFailed(now) {
		o.Delay = nextTrialDelay(o.Delay)
		o.ReturnAt = now.Add(o.Delay)
	}
	o.IsProven, o.Proof = true, c
	return o
}

// Yield takes the place of Next while other evidence proves a failure, such as a stall. That evidence also shows
// when the failure ends. The requests that have failed until then stay in the reports, and must not count again.
func (o Outlier) Yield(now time.Time, requests wire.RequestCounts) Outlier {
	if o == (Outlier{}) && requests.Failed() == 0 {
		return o
	}
	return o.excuse(now, wire.RequestWindow+outlierConfirmationTime)
}

// excuse lets the pod return at once, and ignores its requests for a time.
func (o Outlier) excuse(now time.Time, d time.Duration) Outlier {
	next := Outlier{Delay: o.Delay, ExcusedUntil: timing.Latest(o.ExcusedUntil, now.Add(d))}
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
