package plan

import "github.com/rollcall-dev/rollcall/decision/verdict"

// Means says in which ways the severer may move the clients of a pod that has left its Services, or is held in them. The
// Presence's settings can forbid more, and a reset also waits for its deadline.
type Means struct {
	// Handover gives unread requests to another pod, and Drain tells HTTP clients to reconnect. Neither fails a request.
	Handover, Drain bool
	// Reset closes connections. Sessions have their own rules: see policy/sessions.go.
	Reset bool
}

// Means returns what a rule allows for a pod.
func (r Rule) Means(s *PodState) Means {
	v := &s.Verdict
	hasFailed := v.FailureProven && v.State.IsFailed()
	hasNetwork := v.State == verdict.Overloaded // no request reaches a dead pod
	switch {
	case r == RulePinnedCallers, r == RuleBlockedByRequest: // a client that reconnects could reach the same pod
		return Means{Handover: hasFailed && hasNetwork}
	case s.Move.Reason == ReasonSlow && r != RuleFailed:
		return Means{Drain: true}
	case hasFailed:
		return Means{Handover: hasNetwork, Drain: hasNetwork, Reset: true}
	}
	// While it is unclear whether a drained pod hangs, its requests could block the other pods.
	return Means{Drain: s.Drained && (v.State == verdict.Alive || s.IsWithdrawing)}
}
