package plan

import "github.com/rollcall-dev/rollcall/decision/verdict"

// A pinned caller has picked its pod by the address. It may be a proxy that follows the EndpointSlices, and would lose
// its users' sessions as soon as the pod left its Services. So the pod stays as long as with session affinity. If it
// hangs, its Failover begins at once nevertheless, and the severer hands over the requests of its other clients.

const (
	pinnedCallersCause = "callers pick it by its address, and it may have their sessions"
	pinnedCallersFix   = "If the pods hold no sessions or shards, set servers.interchangeable."
)

// PinnedCallers describes a pod that has such callers, and is still in its Services. It is zero for other pods, and if
// the pod's process has ended.
type PinnedCallers struct {
	Exist bool
	// CanOthersMove is true if the Presence and its Services allow handovers.
	CanOthersMove bool
}

// stayForPinnedCallers keeps a pod in its Services although it has a Failover. Unlike stayForRepeats, it does so even if
// the handover fails. The pod leaves only if it would also leave with session affinity.
func (p *podPlanner) stayForPinnedCallers(s *PodState) (Ruling, bool) {
	if p.isInService(s) || !s.isHeldForCallers() {
		return Ruling{}, false
	}
	r, v := Ruling{GetsClients: true, HasNotLeft: true}, &s.Verdict
	if p.now.Before(s.KeepsSessionsUntil) {
		r.Obstacle, r.Fix, r.RecheckAt = describeStay(s, pinnedCallersCause), pinnedCallersFix, s.KeepsSessionsUntil
		return r, true
	}
	return r, !v.State.IsFailed() || !v.FailureProven || p.brake.Stops(v)
}

// isHeldForCallers reports whether a pod's Failover must leave it in its Services for now.
func (s *PodState) isHeldForCallers() bool {
	return s.PinnedCallers.Exist && !s.Drained && s.Move.Reason != ReasonSlow && (s.OutOfService || s.Verdict.State.IsFailed())
}

// handsOverInService reports whether the Failover of a pod with pinned callers can help its other clients before the
// deadline. A pod that still answers reads its requests, so it has none to hand over.
func (p *podPlanner) handsOverInService(s *PodState) bool {
	return s.PinnedCallers.CanOthersMove && p.policy.Mode == ModeAutomatic && s.Verdict.State == verdict.Overloaded && !stillAnswers(&s.Verdict)
}

func describeStay(s *PodState, cause string) string {
	return s.Name + " stays in service until its deadline (servers.failover.sever.after), because " + cause
}
