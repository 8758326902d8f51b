package plan

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// A request may block each pod that gets it, and its client may repeat it. Without Rollcall, some repeats reach the pod
// that already hangs, and do no further harm. If that pod left its Services at once, each repeat would block another one.
// So it stays, and the severer hands all its other requests over.

// handoverCatchUpTime is how long the first handovers take to begin, and to show in the reports.
const handoverCatchUpTime = 4 * time.Second

// BlockingRequest describes a pod that a request may have blocked. It is zero for other pods.
type BlockingRequest struct {
	// HoldsSuspect is that of wire.ClientWaits.
	HoldsSuspect bool
	// LeavesAt is when the pod must leave its Services, so that its connections can be reset at the deadline. It is zero
	// if the pod hasn't failed, or has already left. HasRecovered is true if it works again without having left.
	LeavesAt     time.Time
	HasRecovered bool
	// LacksReceiver is true if the controller allows no handover. IsSevererIdle is true unless the severer reports that it
	// hands requests over without a problem.
	LacksReceiver, IsSevererIdle bool
}

// stayForRepeats keeps a pod in its Services while its Failover runs. Its other clients mustn't suffer from that. But if
// the next pod already hangs, it is more important that the repeats spare the remaining ones.
func (p *podPlanner) stayForRepeats(s *PodState) (Ruling, bool) {
	b := &s.BlockingRequest
	r := Ruling{GetsClients: true, HasNotLeft: true, RecheckAt: b.LeavesAt}
	switch {
	case !p.leavingService[s.Name], s.Drained:
		return r, false
	case b.HasRecovered:
		return r, !isSuppressed(p.policy.Mode, s)
	case !p.now.Before(b.LeavesAt):
		return r, false
	}
	return r, p.doesHandoverKeepUp(s) || slices.ContainsFunc(p.pods, func(peer *PodState) bool { return peer != s && p.mayBeBlocked(peer) })
}

func (p *podPlanner) doesHandoverKeepUp(s *PodState) bool {
	if s.BlockingRequest.LacksReceiver || p.roomFor(s).Now().IsSaturated {
		return false
	}
	if s.Move.Reason == "" || p.now.Sub(s.Move.BeganAt) < handoverCatchUpTime {
		return true
	}
	return !s.BlockingRequest.IsSevererIdle && !policy.DoMoreClientsWait(s.Clients, s.Move.Before)
}

// mayBeBlocked includes a pod that has just become Suspect, because its severer needs a moment to find the request.
func (p *podPlanner) mayBeBlocked(s *PodState) bool {
	isNewSuspect := s.Verdict.State == verdict.Suspect && p.now.Sub(s.Verdict.Since) < handoverCatchUpTime
	return s.BlockingRequest.HoldsSuspect || isNewSuspect && isManaged(s) && !s.Verdict.Load.IsSaturated
}
