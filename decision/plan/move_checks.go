package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// No list of rules foresees every harm. So Rollcall checks each move of a pod that still answers, by what the clients of
// the Service get. A pod that hangs stays out, because even slow peers are better for its clients.

// Move describes the Failover with which Rollcall keeps a pod out of service, or moves its surplus.
type Move struct {
	// Reason is empty for a pod without such a Failover.
	Reason  string
	BeganAt time.Time
	// Clients is how many clients the pod had then, or zero.
	Clients int
	// Keep is how many connections the pod keeps if the Failover moves its surplus.
	Keep int
	// Before is what the clients of all pods got then. IsMeasured is false without a severer, and until the Failover's
	// status has that.
	Before     policy.Experience
	IsMeasured bool
}

// MoveCheck is the result of the check for one Move.
type MoveCheck struct {
	// WhyUndone is empty unless the Failover must end, and the pod must get clients again.
	WhyUndone string
	// HasTroubleFollowed is true if an experiment has shown that the pod isn't the cause.
	HasTroubleFollowed bool
	// After is what clients get from the peers now.
	After policy.Experience
	// DrainsPerSecond limits the drains, unless it is zero.
	DrainsPerSecond int
}

// BackoffsAfterUndo follow an undone move, and apply to the whole Presence. The clients may be the cause, and would
// trouble each pod in turn. Each kind of move has its own, so that a trial never keeps a failed pod in service.
type BackoffsAfterUndo struct{ Failure, Trial, Surplus, Experiment policy.Backoff }

// checkMoves undoes the moves that have made clients worse off. It leaves a pod that works again to the rule Recovered.
func (p *podPlanner) checkMoves() {
	for _, s := range p.pods {
		isStillFaulty := stillAnswers(&s.Verdict) || !s.Verdict.State.IsFailed() && (p.isOnTrial(s) || s.Move.Reason == ReasonSurplus)
		if s.Move.Reason == "" || !isStillFaulty || s.ExemptFromFailover {
			continue
		}
		if p.MoveChecks == nil {
			p.MoveChecks = map[string]MoveCheck{}
		}
		p.MoveChecks[s.Name] = p.checkMove(s)
	}
}

// checkMove undoes a move for as long as its backoff lasts, so that better counts can't revive a move that is just ending.
func (p *podPlanner) checkMove(s *PodState) MoveCheck {
	check, room, backoff := p.checkExperiment(s), p.roomFor(s), p.History.Backoffs.after(s.Move.Reason)
	if p.isExperiment(s) {
		backoff = &p.History.Backoffs.Experiment
	}
	check.After = p.clientsOfPeers(s)
	check.WhyUndone = cmp.Or(check.WhyUndone, p.findHarm(s, check.After, room))
	switch {
	case backoff.Lasts(p.now):
		check.WhyUndone = cmp.Or(check.WhyUndone, "a recent move made clients worse off")
	case check.WhyUndone != "" && p.isExperiment(s):
		p.holdExperiments()
	case check.WhyUndone != "" && s.Move.Reason == ReasonSlow: // a slow pod can wait, and another trial would harm clients again
		*backoff = policy.LongestBackoff(p.now)
	case check.WhyUndone != "":
		*backoff = backoff.Next(p.now)
	case p.fitFor(s) != policy.Fits && !s.Verdict.FailsNearlyAll(): // the clients of such a pod have nothing to lose
		check.DrainsPerSecond = policy.CautiousRate(max(s.Move.Clients, s.Sessions))
	}
	return check
}

// findHarm compares what clients get from the peers now with what all clients got before a move. It returns "" if the
// move may go on.
func (p *podPlanner) findHarm(s *PodState, after policy.Experience, room policy.Room) string {
	hasBecomeSlow := func(peer *PodState) bool {
		return peer != s && peer.Verdict.Slowness.IsSlow && peer.Verdict.Slowness.StandsOutSince.After(s.Move.BeganAt)
	}
	switch peersWait := p.History.Trials[s.Incarnation].PeersWait; {
	case room.IsEmpty():
		return "no other pod works"
	case !s.Move.IsMeasured:
	case after.IsWorseThan(s.Move.Before, room, failsRequests(s)):
		return "clients were worse off"
	case s.Move.Reason != ReasonSlow:
	case after.IsSuspiciouslyQuick(peersWait):
		return "the other pods became so quick that they may be refusing their work" // inside TLS, no status shows that
	case after.IsQuickerThan(s.Move.Before):
	case slices.ContainsFunc(p.pods, hasBecomeSlow):
		return "another pod became slow instead"
	case after.IsClearlySlower(peersWait) && p.isDueElseRecheck(p.now, s.Move.BeganAt.Add(wire.RequestWindow)):
		return "the other pods became slower, so clients waited as long as before"
	}
	return ""
}

func (p *BackoffsAfterUndo) after(reason string) *policy.Backoff {
	switch reason {
	case ReasonSlow:
		return &p.Trial
	case ReasonSurplus:
		return &p.Surplus
	}
	return &p.Failure
}

// clientsOfPeers says what clients get from the pods that take those of a pod. If the pod fails requests, a peer that
// fails them too is left out: the return of one broken pod doesn't make up for another.
func (f *fleetState) clientsOfPeers(s *PodState) policy.Experience {
	return f.sumClients(func(peer *PodState) bool {
		isBrokenToo := failsRequests(s) && !peer.Verdict.Outlier.StandsOutSince.IsZero()
		return peer != s && peer.Move.Reason == "" && f.isInService(peer) && !isBrokenToo
	})
}

func (f *fleetState) sumClients(matches func(*PodState) bool) (sum policy.Experience) {
	for _, s := range f.pods {
		if matches(s) {
			sum = sum.Plus(s.Clients)
		}
	}
	return sum
}

func failsRequests(s *PodState) bool { return s.Verdict.Reason == verdict.ReasonRequestsFail }

// stillAnswers reports whether the reports show that a failed pod answers, even late or with errors.
func stillAnswers(v *verdict.Verdict) bool {
	switch v.Reason {
	case verdict.ReasonAnswersLate:
		return v.State == verdict.Overloaded
	// With these reasons, the pod may have stalled, so check StalledSince too. The errors may come from a proxy in
	// front of the application, and ReasonNotRecovered doesn't say which failure the observers report.
	case verdict.ReasonAnswersErrors, verdict.ReasonRequestsFail, verdict.ReasonNotRecovered:
		return v.State == verdict.Overloaded && v.StalledSince.IsZero()
	}
	return false
}
