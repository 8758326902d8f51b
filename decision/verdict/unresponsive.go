package verdict

// The limits on failures protect a Service's capacity. An application's server that answers no client is
// unresponsive, and adds no capacity. Nor does a server that fails nearly all requests. So by default, both leave their
// Service as long as half of the servers answer.

// LiftLimitsAdvice tells users how to get that default. A Presence can have limits that its user never set, because
// releases up to 0.4.0 stored them in every Presence.
const LiftLimitsAdvice = "To let hung pods leave while half of the pods answer, remove maxFailed, maxServers and minHealthy from servers.failover"

// isUnresponsive reports whether a failed server answers no client. It returns false if the server may still serve its
// clients, because only the network between Rollcall and the server may have failed.
func (j *podJudge) isUnresponsive(v *Verdict, e *ServerEvidence, last Verdict) bool {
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

// AddsNoCapacity reports whether a failed server answers no client, or fails nearly all requests.
func (v *Verdict) AddsNoCapacity() bool { return v.IsUnresponsive || v.FailsNearlyAll() }

// FailsNearlyAll reports whether a server has failed because nearly all its requests do.
func (v *Verdict) FailsNearlyAll() bool {
	return v.State.IsFailed() && v.Outlier.Proof.Own.FailsNearlyAll && v.Reason == ReasonRequestsFail
}

// isOnlySlow reports whether a failed server still serves its clients.
func (v Verdict) isOnlySlow() bool {
	return v.State == Overloaded && v.StalledSince.IsZero() && !v.AddsNoCapacity() && v.Reason != ReasonAnswersErrors || v.Reason == ReasonAnswersLate
}

// applyToUnresponsive exempts the servers without capacity from a stop for too many failed or too few healthy servers. Half
// of the servers must answer for that. If the Presence sets its own limits, the stop still applies, and Brake.Fix
// says how to remove them.
func (b *Brake) applyToUnresponsive(p ServerPolicy, doHalfAnswer bool) {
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

// Stops reports whether the brake stops the failover of a server.
func (b Brake) Stops(v *Verdict) bool {
	return b.FailoverStopped && (!b.ExemptsUnresponsive || !v.AddsNoCapacity())
}
