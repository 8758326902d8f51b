package replay

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// todaysRulesMark ends each message of the recorded timeline that isn't from the recording.
const todaysRulesMark = " (by today's rules: the recording lacks this)"

// memberVerdict is the verdict that a timeline shows for a pod or a node.
type memberVerdict struct {
	verdict.Verdict
	// byTodaysRules is true if the recording lacks the verdict.
	byTodaysRules bool
}

// The methods below replace what today's rules say with what was recorded. On a nil recordedStates, they return
// what today's rules say.

// presenceState returns the state of a Presence.
func (s *recordedStates) presenceState(key types.NamespacedName, today PresenceState) PresenceState {
	if s == nil {
		return today
	}
	if p := s.presences[key]; p != nil && p.state != nil {
		state := *p.state
		state.FailoverMode = cmp.Or(today.FailoverMode, state.FailoverMode)
		return state
	}
	if today.FailoverStoppedMessage != "" {
		today.FailoverStoppedMessage += todaysRulesMark
	}
	today.BlockedMessage = ""
	return today
}

// podVerdict returns the verdict on a pod. shown is the state that the timeline has shown so far.
func (s *recordedStates) podVerdict(presence types.NamespacedName, e *verdict.PodEvidence, shown string, today verdict.Verdict) memberVerdict {
	if s == nil {
		return memberVerdict{Verdict: today}
	}
	v := s.presences[presence].memberVerdict(e.Name, shown, today)
	if v.State.IsFailed() && !today.State.IsFailed() {
		v.RecoveringSince = answersAgainSince(e, v.Since)
	}
	return v
}

// nodeVerdict returns the verdict on a node. groups are the Presences of nodes.
func (s *recordedStates) nodeVerdict(groups []*assess.MemberGroup, name, shown string, today verdict.Verdict) memberVerdict {
	if s == nil {
		return memberVerdict{Verdict: today}
	}
	var none *recordedPresence
	v := none.memberVerdict(name, shown, today)
	for _, group := range groups {
		if _, isMember := slices.BinarySearch(group.Members, name); isMember && v.byTodaysRules {
			v = s.presences[group.Key()].memberVerdict(name, shown, today)
		}
	}
	return v
}

// memberVerdict returns the recorded verdict on a member. It takes from today's verdict what describes the evidence,
// such as when the pod began to answer again. p can be nil.
func (p *recordedPresence) memberVerdict(name, shown string, today verdict.Verdict) memberVerdict {
	var m recordedMember
	if p != nil {
		m = p.members[name]
	}
	isUnlisted := m.state == "" || m.state == verdict.Alive && !m.isCurrent
	switch {
	case m.state == "" && (p == nil || !p.listsAll):
		today.Message += todaysRulesMark
		return memberVerdict{today, true}
	case isUnlisted && today.State == verdict.Left: // a status doesn't name members that have left
		m.state = verdict.Left
	case m.state == "" && today.State == verdict.Unknown && (shown == "" || shown == string(verdict.Unknown)): // it is newer than the status
		m.state = verdict.Unknown
	case m.state == "":
		m.state = verdict.Alive
	}
	v := verdict.Verdict{State: m.state, Since: m.since, Reason: m.reason, Message: m.message, Incarnation: today.Incarnation}
	if v.State == today.State {
		v.Reason = cmp.Or(v.Reason, today.Reason)
	}
	if v.State.IsFailed() {
		v.DetectedAt, v.RecoveringSince = timing.Earliest(today.DetectedAt, v.Since), today.RecoveringSince
	}
	return memberVerdict{Verdict: v}
}

// answersAgainSince returns since when all observers of a failed pod get answers again. It returns zero if one
// doesn't, or if all have got answers throughout the failure.
func answersAgainSince(e *verdict.PodEvidence, failedAt time.Time) (since time.Time) {
	for i := range e.Observations {
		if o := &e.Observations[i]; o.ObserverOnline && o.Result != string(wire.ProbeOK) {
			return time.Time{}
		} else if o.ObserverOnline && o.FirstSeenAt.After(failedAt) {
			since = timing.Latest(since, o.FirstSeenAt)
		}
	}
	return since
}

// unselectedPods returns the Presence of each recorded pod that today's rules don't watch, for example
// because they reject the Presence.
func (s *recordedStates) unselectedPods(r *assess.Result) map[string]types.NamespacedName {
	if s == nil {
		return nil
	}
	all := map[string]types.NamespacedName{}
	for key, p := range s.presences {
		for name, m := range p.members {
			if !m.isCurrent || p.ofNodes || !p.isWritten { // the Presence may belong to another installation
				continue
			}
			if _, isSelected := r.Pod(name); !isSelected {
				all[name] = key
			}
		}
	}
	return all
}
