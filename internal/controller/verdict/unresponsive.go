package verdict

// The limits on failures protect a Service's capacity. An application's server that answers no client has none, so
// by default it leaves as long as half of the servers answer.

// LiftLimitsAdvice tells users how to get that default. Releases up to 0.4.0 stored limits in every Presence.
const LiftLimitsAdvice = "To let hung pods leave while half of the pods answer, remove maxFailed, maxServers and minHealthy from servers.failover"

// isUnresponsive returns Verdict.IsUnresponsive. It is false if only the way from Rollcall to the server may have
// failed.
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

// isOnlySlow reports whether a failed server still serves its clients.
func (v Verdict) isOnlySlow() bool {
	return v.State == Overloaded && v.StalledSince.IsZero() && !v.IsUnresponsive && v.Reason != ReasonAnswersErrors || v.Reason == ReasonAnswersLate
}

// applyToUnresponsive decides what a stop at a limit means for the unresponsive servers of a Presence.
func (b *Brake) applyToUnresponsive(p ServerPolicy, doHalfAnswer bool) {
	switch {
	case !b.IsStoppedByLimit() || !doHalfAnswer:
	case p.MaxFailed != nil || p.MinHealthy != nil:
		b.Message += " " + LiftLimitsAdvice + "."
	default:
		b.ExemptsUnresponsive = true
		b.Message += " Pods that answer no client still leave."
	}
}

// IsStoppedByLimit reports whether failover is stopped because too many members have failed, or too few are healthy.
func (b Brake) IsStoppedByLimit() bool {
	return b.Reason == BrakeTooManyLost || b.Reason == BrakeTooFewHealthy
}

// Stops reports whether the brake stops the failover of a server.
func (b Brake) Stops(v *Verdict) bool {
	return b.FailoverStopped && (!b.ExemptsUnresponsive || !v.IsUnresponsive)
}
