package plan

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/policy"
)

// A request may block each pod that gets it, and its client may repeat it. Without Rollcall, some repeats reach the pod
// that already hangs, and do no further harm. If that pod left its Services at once, each repeat would block another one.
// So it stays, and the severer hands all its other requests over.

// handoverCatchUpTime is how long the first handovers take to begin, and to show in the reports.
const handoverCatchUpTime = 4 * time.Second

// BlockingRequest describes a hung pod that is still in its Services, and that a request may have blocked. It is zero for
// other pods.
type BlockingRequest struct {
	// Deadline is when the pod must leave, so that its connections can be reset.
	Deadline          time.Time
	IsHandoverStopped bool
}

// stayForRepeats keeps a pod in its Services while its Failover runs. Its other clients mustn't suffer from that. But if
// the next pod already hangs, it is more important that the repeats spare the remaining ones.
func (p *podPlanner) stayForRepeats(s *ServerState) (Ruling, bool) {
	r := Ruling{GetsClients: true, RecheckAt: s.BlockingRequest.Deadline}
	if !p.now.Before(r.RecheckAt) || !p.leavingService[s.Name] || s.Drained {
		return r, false
	}
	hangsToo := func(peer *ServerState) bool {
		isTroubled := peer.Verdict.State == verdict.Suspect || peer.Verdict.State == verdict.Overloaded
		return peer != s && p.isInService(peer) && isTroubled && (!peer.HasQueue || !peer.BlockingRequest.Deadline.IsZero())
	}
	doClientsWait := s.Move.IsMeasured && p.now.Sub(s.Move.BeganAt) >= handoverCatchUpTime && policy.DoMoreClientsWait(s.Clients, s.Move.Before)
	return r, !s.BlockingRequest.IsHandoverStopped && !doClientsWait && !p.roomFor(s).HasQueue() || slices.ContainsFunc(p.servers, hangsToo)
}
