package verdict

// The limits on failures protect a Service's capacity. A Service's pod that answers no client is
// unresponsive, and adds no capacity. Nor does a pod that fails nearly all requests. So by default, both leave their
// Service as long as half of the pods answer.

// LiftLimitsAdvice tells users how to get that default. A Presence can have limits that its user never set, because
// releases up to 0.4.0 stored them in every Presence.
const LiftLimitsAdvice = "To let hung pods leave while half of the pods answer, remove maxFailed, maxServers and minHealthy from servers.failover"

// isUnresponsive reports whether a failed pod answers no client. It returns false if the pod may still serve its
// clients, because only the network between Rollcall and the pod may have failed.
func (j *podJudge) isUnresponsive(v *Verdict, e *PodEvidence, last Verdict) bool {
	switch {
	case !v.State.IsFailed() || e.IsNodeCutOff:
		return false
	case !v.FailureProven:
		return last.IsUnresponsive
	case v.State == Dead:
		return e.NodeState == Dead || e.Kernel.ShowsPortClosed(j.controller.Now)
	}
	return v.Reason != ReasonAnswersLate && !v.StalledSince.IsZero()
}

// AddsNoCapacity reports whether a failed pod answers no client, or fails nearly all requests.
func (v *Verdict) AddsNoCapacity() bool { return v.IsUnresponsive || v.FailsNearlyAll() }

// FailsNearlyAll reports whether a pod has failed because nearly all its requests do.
func (v *Verdict) FailsNearlyAll() bool {
	return v.State.IsFailed() && v.Outlier.Proof.Own.FailsNearlyAll && v.Reason == ReasonRequestsFail
}

// isOnlySlow reports whether a failed pod still serves its clients.
func (v Verdict) isOnlySlow() bool {
	return v.State == Overloaded && v.StalledSince.IsZero() && !v.AddsNoCapacity() && v.Reason != ReasonAnswersErrors || v.Reason == ReasonAnswersLate
}

// applyToUnresponsive exempts the pods without capacity from a stop for too many failed or too few healthy pods. Half
// of the pods must answer for that. If the Presence sets its own limits, the stop still applies, and Brake.Fix
// says how to remove them.
func (b *Brake) applyToUnresponsive(p PodPolicy, doHalfAnswer bool) {
	switch {
	case !b.IsStoppedByLimit() || !doHalfAnswer:
	case p.MaxFailed != nil || p.MinHealthy != nil:
		b.Fix = LiftLimitsAdvice + "."
	default:
		b.ExemptsUnresponsive = true
		b.Message += " Pods that serve no client still leave."
	}
}

// IsStoppedByLimit reports whether failover is stopped because too many members have failed, or too few are healthy.
func (b Brake) IsStoppedByLimit() bool {
	return b.Reason == BrakeTooManyLost || b.Reason == BrakeTooFewHealthy
}

// Stops reports whether the brake stops the failover of a pod.
func (b Brake) Stops(v *Verdict) bool {
	return b.FailoverStopped && (!b.ExemptsUnresponsive || !v.AddsNoCapacity())
}
