package presence

import (
	"slices"
	"sort"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/plan"
)

// Most outcomes of a hang are reasons of conditions, and are defined in package v1alpha1. The following ones exist
// only as outcomes.
const (
	// OutcomeRestarted means that Rollcall has evicted a pod that it couldn't take out of service.
	OutcomeRestarted = "Restarted"
	// OutcomeTakenOut means that the pod has left its Services, but none of its open connections has moved.
	OutcomeTakenOut = "TakenOut"
	// OutcomeDrained means that a user had taken the pod out of service already.
	OutcomeDrained = "Drained"
	// OutcomeMayStillAnswer means that the hung process has read its requests, so Rollcall closes no connection.
	OutcomeMayStillAnswer = "MayStillAnswer"
	// OutcomeSeverOff means that servers.failover.sever.mode forbids closing the connections of a hung process.
	OutcomeSeverOff = "SeverOff"
)

// isAction reports whether an outcome says that Rollcall has acted, or would have.
func isAction(outcome string) bool {
	return slices.Contains([]string{v1alpha1.ReasonMoved, OutcomeTakenOut, v1alpha1.ReasonUndone, v1alpha1.ReasonAdvised, OutcomeRestarted}, outcome)
}

// nextOutcome returns the outcome of an open hang, given its last outcome and the one that applies now. Usually the
// current one wins, with these exceptions:
//   - An action (Moved, TakenOut, Undone, Advised or Restarted) stays, even if an obstacle appears later.
//   - Moved and Undone replace any outcome. TakenOut replaces any but Moved.
//   - A shared dependency replaces Advised, because moving the clients wouldn't have helped.
//   - Pending doesn't replace a known obstacle, because the obstacle tells the user more.
func nextOutcome(last, current string) string {
	switch {
	case current == v1alpha1.ReasonMoved, current == v1alpha1.ReasonUndone, current == v1alpha1.ReasonSharedPeer && last == v1alpha1.ReasonAdvised:
		return current
	case current == OutcomeTakenOut && last != v1alpha1.ReasonMoved:
		return current
	case isAction(last), current == v1alpha1.ReasonPending && last != "" && last != v1alpha1.ReasonRecovered:
		return last
	}
	return current
}

// finalOutcome returns the outcome of a hang that ends now.
func finalOutcome(in hangInput, h *v1alpha1.Hang) string {
	wasEvicted := slices.ContainsFunc(in.Group.RecentRestarts, func(r v1alpha1.Restart) bool {
		return r.Server == h.Server && r.EvictedAt.Unix() >= h.StartedAt.Unix()
	})
	switch {
	case wasEvicted:
		return OutcomeRestarted
	case wasLastMoveUndone(in, h):
		return v1alpha1.ReasonUndone
	case h.Outcome == OutcomeTakenOut && haveClientsMoved(in, h):
		return v1alpha1.ReasonMoved
	case h.Outcome != v1alpha1.ReasonPending:
		return h.Outcome
	case wereStuckConnectionsClosed(in, h), wereRequestsHandedOver(in, h):
		return v1alpha1.ReasonMoved
	}
	return v1alpha1.ReasonRecovered
}

// wasLastMoveUndone reports whether the last Failover of a pod was undone during a hang.
func wasLastMoveUndone(in hangInput, h *v1alpha1.Hang) bool {
	lastEnd, wasUndone := h.StartedAt.Time, false
	for _, fo := range failoversOfNamespace(in.Result.Failovers, in.Presence.Namespace) {
		switch {
		case fo.Spec.Server != h.Server:
		case fo.Status.CompletedAt == nil:
			return false
		case fo.Status.CompletedAt.After(lastEnd):
			c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing)
			lastEnd, wasUndone = fo.Status.CompletedAt.Time, c != nil && c.Reason == v1alpha1.ReasonUndone
		}
	}
	return wasUndone
}

// failoversOfNamespace returns a part of all Failovers, which are sorted by their namespace.
func failoversOfNamespace(all []*v1alpha1.Failover, namespace string) []*v1alpha1.Failover {
	first := sort.Search(len(all), func(i int) bool { return all[i].Namespace >= namespace })
	return all[first:sort.Search(len(all), func(i int) bool { return all[i].Namespace > namespace })]
}

// wereStuckConnectionsClosed reports whether a severer has closed the connections of a hung process during a hang.
// It checks status.severed as well as status.moved. The severer can report that the hang is over before the
// controller has copied the count to status.moved.
func wereStuckConnectionsClosed(in hangInput, h *v1alpha1.Hang) bool {
	return slices.ContainsFunc(in.Result.Failovers, func(fo *v1alpha1.Failover) bool {
		s := &fo.Status
		return fo.ClosesStuckConnections() && fo.Namespace == in.Presence.Namespace && fo.Spec.Server == h.Server &&
			(s.CompletedAt == nil || s.CompletedAt.After(h.StartedAt.Time)) && (s.Moved > 0 || s.Severed != nil && s.Severed.Connections > 0)
	})
}

// wereRequestsHandedOver reports whether a severer has handed over requests of a pod during a hang.
func wereRequestsHandedOver(in hangInput, h *v1alpha1.Hang) bool {
	return slices.ContainsFunc(failoversOfNamespace(in.Result.Failovers, in.Presence.Namespace), func(fo *v1alpha1.Failover) bool {
		s := &fo.Status
		return fo.Spec.Server == h.Server && (s.CompletedAt == nil || s.CompletedAt.After(h.StartedAt.Time)) && s.Severed != nil && s.Severed.HandedOver > 0
	})
}

// haveClientsMoved reports whether a Failover has moved a client of a pod during a hang, or has left none behind.
func haveClientsMoved(in hangInput, h *v1alpha1.Hang) bool {
	return slices.ContainsFunc(failoversOfNamespace(in.Result.Failovers, in.Presence.Namespace), func(fo *v1alpha1.Failover) bool {
		s := &fo.Status
		hasMoved := s.Moved > 0 || s.Severed != nil && s.Severed.Connections > 0 || failover.ProcessingReason(fo) == v1alpha1.ReasonMoved
		return fo.Spec.Server == h.Server && (s.CompletedAt == nil || s.CompletedAt.After(h.StartedAt.Time)) && hasMoved
	})
}

// outcome returns what Rollcall does now about a pod that hangs, or why it does nothing.
func (s hungPod) outcome(h *v1alpha1.Hang) string {
	switch {
	case wasLastMoveUndone(s.hangInput, h):
		return v1alpha1.ReasonUndone
	case s.state.Drained:
		return OutcomeDrained
	case s.state.ExemptFromFailover:
		return v1alpha1.ReasonPaused
	case s.waitsForSharedDependency():
		return v1alpha1.ReasonSharedPeer
	case s.stuck != nil:
		return s.stuckOutcome(h)
	}
	return s.overloadOutcome(h)
}

// overloadOutcome returns the outcome for a pod that hangs as a whole. If both a lasting obstacle and the brake
// apply, it returns the obstacle. For example, a hang of a Service's only pod always sets off the brake, but the
// user needs to know that a second pod is missing.
func (s hungPod) overloadOutcome(h *v1alpha1.Hang) string {
	g := s.Group
	isPlanned := slices.ContainsFunc(g.PlanDecision.Moves, func(m plan.ClientMove) bool { return m.Pod == s.pod.Name })
	hasFailover := slices.ContainsFunc(g.ActiveFailovers, func(a plan.ActiveFailover) bool { return a.Pod == s.pod.Name })
	diverted := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionDiverted)
	switch {
	case g.IsOutOfService(s.state) && haveClientsMoved(s.hangInput, h), s.state.OutOfService && wereRequestsHandedOver(s.hangInput, h):
		return v1alpha1.ReasonMoved
	case g.IsOutOfService(s.state):
		return OutcomeTakenOut
	case s.state.OutOfService: // its Failover leaves it in its Services for now
		return v1alpha1.ReasonPending
	case s.mode() == v1alpha1.ModeAdvise && (isPlanned || s.state.HasAdvisoryFailover):
		return v1alpha1.ReasonAdvised
	case isPlanned:
		return v1alpha1.ReasonPending
	case s.isOnlyPod():
		return v1alpha1.ReasonOnlyServer
	case s.state.ServiceLacksAcceptingLabel && diverted != nil:
		return diverted.Reason
	case s.frozenReason() != "":
		return s.frozenReason()
	case s.mode() == v1alpha1.ModeOff:
		return v1alpha1.ReasonModeOff
	case s.Result.Controller.Now.Before(s.state.KeepsSessionsUntil):
		return v1alpha1.ReasonPending
	case !hasFailover && g.PlanDecision.BlockedMessage != "":
		return v1alpha1.ReasonNoHeadroom // too many pods are out of service, or no other pod can take the clients
	}
	return v1alpha1.ReasonPending
}

// stuckOutcome returns the outcome for a pod in which one process hangs. It derives the outcome from the
// settings and not from the planned moves. In the mode Advise, a move is planned only once in ten minutes for each
// pod, so most hangs have none.
func (s hungPod) stuckOutcome(h *v1alpha1.Hang) string {
	g := s.Group
	switch brake := g.FailoverBrake(s.Result); {
	case wereStuckConnectionsClosed(s.hangInput, h):
		return v1alpha1.ReasonMoved
	case s.stuck.Count == 0:
		// No connection is left to close. Pending makes nextOutcome keep the last outcome.
		return v1alpha1.ReasonPending
	case !s.stuck.CanClose:
		return OutcomeMayStillAnswer
	case g.Evidence[s.pod.Name].Kernel.CannotCloseConnections:
		return v1alpha1.ReasonCannotClose
	case !g.Presence.Spec.Servers.Failover.Sever.Severs():
		return OutcomeSeverOff
	case brake.FailoverStopped:
		return brake.Reason
	case g.StuckBlockedReason != "":
		return v1alpha1.ReasonTooManyLost
	case s.mode() == v1alpha1.ModeOff:
		return v1alpha1.ReasonModeOff
	case s.mode() == v1alpha1.ModeAdvise:
		return v1alpha1.ReasonAdvised
	}
	return v1alpha1.ReasonPending
}

func (s hungPod) mode() v1alpha1.FailoverMode { return s.Group.Presence.Spec.Servers.Failover.Mode }

func (s hungPod) waitsForSharedDependency() bool {
	cause := s.Result.HangCause(s.pod.Name)
	return cause != nil && cause.Reason == v1alpha1.CauseWaitsForPeer && s.frozenReason() == v1alpha1.ReasonSharedPeer
}

// isOnlyPod reports whether no other pod of the Presence runs.
func (s hungPod) isOnlyPod() bool {
	for i := range s.Group.PlanPodStates {
		if other := &s.Group.PlanPodStates[i]; other != s.state && isRunning(other) {
			return false
		}
	}
	return true
}

// frozenReason returns why failover is stopped, or "".
func (s hungPod) frozenReason() string {
	if c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionFrozen); c != nil && c.Status == metav1.ConditionTrue {
		return c.Reason
	}
	return ""
}
