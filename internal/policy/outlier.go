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

// Comparison is the requests of one pod beside those of its peers.
type Comparison struct {
	// Own has only the failures that count against the pod.
	Own   wire.RequestCounts `json:"Own"`
	Peers Tally              `json:"Peers"`
	// ArePeersFull is true if at least half of them have no room for the pod's clients.
	ArePeersFull bool `json:"ArePeersFull"`
}

func isFull(r wire.RequestCounts) bool {
	return r.Shed > 0 || r.Abandoned > 0 && fullShareDivisor*r.Abandoned >= r.Ended
}

// CompareRequests compares a pod with its peers. 5xx answers count against the pod only with countsErrors.
func (s *Service) CompareRequests(p Pod, countsErrors bool) Comparison {
	peers, own := s.peers.plus(p, -1), p.Requests
	if patientShareDivisor*own.AnsweredAsLate >= own.Abandoned { // users leave long polls
		own.Abandoned = 0
	}
	if !countsErrors {
		own.Errors, own.Shed = 0, 0
	}
	return Comparison{Own: own, Peers: peers.requests, ArePeersFull: peers.full > 0 && 2*peers.full >= peers.all}
}

// IsClearlyWorse reports whether clearly more of the pod's requests fail than of its peers', and they could help.
func (c Comparison) IsClearlyWorse() bool {
	return c.canPeersHelp() && Tally{c.Own.Ended, c.Own.Failed()}.isClearlyWorseThan(c.Peers)
}

// canPeersHelp is false if the peers share the failure, or can't carry the pod's load.
func (c Comparison) canPeersHelp() bool { return !c.ArePeersFull && !c.Peers.HasManyFailures() }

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
}

// HasFailed reports whether the pod must be out of service.
func (o Outlier) HasFailed(now time.Time) bool { return o.IsProven || now.Before(o.ReturnAt) }

// Next returns the state after a new comparison.
func (o Outlier) Next(now time.Time, c Comparison) Outlier {
	if !c.canPeersHelp() {
		o = o.End(now)
	}
	if !c.standsOut() {
		o.StandsOutSince, o.FirstFailureMillis, o.IsProven = time.Time{}, 0, false
		if now.Sub(o.ReturnAt) > maxTrialDelay {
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

// End lets the pod return early. Call it while other evidence proves a failure, because that also shows its end.
func (o Outlier) End(now time.Time) Outlier {
	if o.Delay == 0 {
		return Outlier{}
	}
	return Outlier{ReturnAt: timing.Earliest(o.ReturnAt, now), Delay: o.Delay}
}

func (o Outlier) confirmedAt() time.Time { return o.StandsOutSince.Add(outlierConfirmationTime) }

// RecheckAt returns when time alone changes the state, or zero.
func (o Outlier) RecheckAt(now time.Time) (at time.Time) {
	for _, t := range [...]time.Time{o.confirmedAt(), o.ReturnAt} {
		if t.After(now) {
			at = timing.Earliest(at, t)
		}
	}
	return at
}
