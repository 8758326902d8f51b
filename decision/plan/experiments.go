package plan

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// Experiment is the last move that was an experiment: see policy/few_clients.go.
type Experiment struct {
	Incarnation string
	Before      policy.ExperimentBaseline
	// TroubleSeenAt is the last sign of the trouble after the experiment has failed.
	TroubleSeenAt time.Time
}

// maxTroubleGap is how long the trouble of a failed experiment may be out of sight, and still count as the same.
const maxTroubleGap = time.Minute

// needsExperiment reports whether only a move can show if the pod or its clients are the cause.
func needsExperiment(s *PodState) bool {
	if failsRequests(s) {
		return s.Verdict.Outlier.Proof.NeedsExperiment
	}
	return !s.Verdict.State.IsFailed() && s.Verdict.Slowness.NeedsExperiment
}

// noteExperiment must be called for each pod that leaves its Services.
func (p *podPlanner) noteExperiment(s *PodState) {
	switch {
	case needsExperiment(s):
		p.History.Experiment = Experiment{Incarnation: s.Incarnation, Before: policy.ExperimentBaseline{Own: s.Clients, Peers: p.clientsOfOthers(s), IsForWaits: !failsRequests(s)}}
	case p.History.Experiment.Incarnation == s.Incarnation:
		p.History.Experiment.Incarnation = ""
	}
}

func (p *podPlanner) isExperiment(s *PodState) bool {
	t := &p.History.Experiment
	return t.Incarnation != "" && t.Incarnation == s.Incarnation && s.Move.Reason != ReasonSurplus
}

// checkExperiment finds out whether an experiment has shown that the move of a pod is of no use.
func (p *podPlanner) checkExperiment(s *PodState) MoveCheck {
	isOver, v := p.now.Sub(s.Move.BeganAt) >= policy.MaxExperimentTime, &s.Verdict
	switch {
	case !p.isExperiment(s):
	case !isOver && p.History.Experiment.Before.HasTroubleFollowed(p.clientsOfOthers(s)):
		return MoveCheck{
			WhyUndone:          "the trouble followed the clients to their next pod, so the cause is their requests or a shared dependency",
			HasTroubleFollowed: true,
		}
	case isOver && s.Sessions > 0 && (v.Outlier.IsProven || v.Slowness.IsSlow):
		return MoveCheck{WhyUndone: "the clients stayed with the pod"}
	}
	return MoveCheck{}
}

// holdExperiments follows a failed experiment. Idle pods don't help these clients either, so the surplus stays too.
func (p *podPlanner) holdExperiments() {
	backoffs, before := &p.History.Backoffs, &p.History.Experiment.Before
	backoffs.Experiment, p.History.Experiment.TroubleSeenAt = policy.LongestBackoff(p.now), p.now
	if before.IsForWaits && before.Peers.Requests.Ended < before.Own.Requests.Ended/2 {
		backoffs.Surplus = backoffs.Experiment
	}
}

// prolongExperimentBackoff keeps Rollcall from chasing the same trouble from pod to pod. The backoff counts from its
// last sign.
func (p *podPlanner) prolongExperimentBackoff() {
	hasTrouble := func(s *PodState) bool {
		return s.Verdict.Slowness.NeedsExperiment || s.Verdict.LooksBrokenSinceMillis != 0
	}
	if p.History.HasTroubleStayed(p.now) && slices.ContainsFunc(p.pods, hasTrouble) {
		p.History.Backoffs.Experiment, p.History.Experiment.TroubleSeenAt = policy.LongestBackoff(p.now), p.now
	}
}

// HasTroubleStayed reports whether an experiment has failed, and its trouble has been there ever since.
func (h *DecisionHistory) HasTroubleStayed(now time.Time) bool {
	return now.Sub(h.Experiment.TroubleSeenAt) <= maxTroubleGap
}

// AreExperimentsHeld reports whether an experiment has failed, and its trouble may come back.
func (h *DecisionHistory) AreExperimentsHeld(now time.Time) bool {
	return h.Backoffs.Experiment.Lasts(now)
}

// clientsOfOthers says what clients get from all other pods in service, even from those that look broken now.
func (f *fleetState) clientsOfOthers(s *PodState) policy.Experience {
	return f.sumClients(func(peer *PodState) bool { return peer != s && f.isInService(peer) })
}
