package replay

import (
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// recordedStates collects the states of pods, nodes and Presences that Rollcall really reached. A recording has
// no verdicts. It has the changes that the leader logged, and the statuses that the leader wrote.
type recordedStates struct {
	presences map[types.NamespacedName]*recordedPresence
	// podUIDs has the pods that have failed. Today's rules may not select them.
	podUIDs map[string]types.UID
}

type recordedPresence struct {
	// state is nil until the recording has had a status.
	state   *PresenceState
	ofNodes bool
	// members lacks those that have always been alive.
	members map[string]recordedMember
	// listsAll is true if the last status has named all members that aren't alive. It can name only a few.
	listsAll bool
	// isWritten is true if the recorded controller has written about the Presence in its current term. Its writes
	// are then newer than the status that it reads back.
	isWritten bool
}

type recordedMember struct {
	state           verdict.State
	since           time.Time
	reason, message string
	// isCurrent is false if a later status doesn't name the member. It may be gone.
	isCurrent bool
}

func newRecordedStates() *recordedStates {
	return &recordedStates{presences: map[types.NamespacedName]*recordedPresence{}, podUIDs: map[string]types.UID{}}
}

func (s *recordedStates) presence(key types.NamespacedName) *recordedPresence {
	if s.presences[key] == nil {
		s.presences[key] = &recordedPresence{members: map[string]recordedMember{}}
	}
	return s.presences[key]
}

// applyInput notes the status in a recorded input. That is all that a standby learns about the leader's verdicts.
func (s *recordedStates) applyInput(in core.Input) {
	switch in := in.(type) {
	case core.LeadershipChange:
		for _, p := range s.presences {
			p.isWritten = false
		}
	case core.ObjectUpdate:
		if in.Presence == nil {
			return
		}
		if key := cluster.KeyOf(in.Presence); in.Deleted {
			delete(s.presences, key)
		} else if p := s.presence(key); !p.isWritten {
			p.applyStatus(key, &in.Presence.Status)
		}
	}
}

// applyEffects notes the states in a recorded decision. It reports whether one has changed.
func (s *recordedStates) applyEffects(now time.Time, effects []effect.Effect) (changed bool) {
	for _, e := range effects {
		if e, ok := e.(effect.WritePresenceStatus); ok {
			p := s.presence(e.Presence)
			p.isWritten = e.Status.Reason != v1alpha1.ReasonStoreAway // a standby writes that too
			changed = p.applyStatus(e.Presence, &e.Status) || changed
		}
	}
	for _, e := range effects { // these come second, because they have more details
		if e, ok := e.(effect.StateChanged); ok {
			namespace, name, _ := strings.Cut(e.Presence, "/")
			p := s.presence(types.NamespacedName{Namespace: namespace, Name: name})
			p.members[e.Pod] = recordedMember{state: verdict.State(e.NewState), since: now, reason: e.Reason, message: e.Evidence, isCurrent: true}
			p.isWritten, changed = true, true
			if e.Event != nil {
				s.podUIDs[e.Pod] = e.Event.Related.UID
			}
		}
	}
	return changed
}

func (p *recordedPresence) applyStatus(key types.NamespacedName, status *v1alpha1.PresenceStatus) (changed bool) {
	frozen := meta.FindStatusCondition(status.Conditions, v1alpha1.ConditionFrozen)
	if frozen == nil || status.Subject == v1alpha1.SubjectClients { // a new or rejected Presence has no such condition
		changed = p.state != nil
		p.state, p.listsAll = nil, false
		clear(p.members)
		return changed
	}
	// The wording only affects how the timeline looks.
	state := PresenceState{Name: key.String(), FailoverMode: status.Mode}
	if frozen.Status == metav1.ConditionTrue {
		state.FailoverStoppedMessage = strings.TrimPrefix(frozen.Message, "Failover is stopped. ")
	} else {
		_, state.BlockedMessage, _ = strings.Cut(frozen.Message, " Not now: ")
	}
	isFirst := p.state == nil
	changed = isFirst || *p.state != state
	p.state, p.ofNodes = &state, status.Subject == v1alpha1.SubjectNodes
	if isFirst || meta.IsStatusConditionTrue(status.Conditions, v1alpha1.ConditionReady) { // any other status repeats an old list
		changed = p.applyNotAlive(key.Namespace, status) || changed
	}
	return changed
}

func (p *recordedPresence) applyNotAlive(namespace string, status *v1alpha1.PresenceStatus) (changed bool) {
	p.listsAll = len(status.NotAlive) < v1alpha1.MaxNotAlive || int(status.Counts.Members-status.Counts.Alive) <= len(status.NotAlive)
	listed := map[string]bool{}
	for _, m := range status.NotAlive {
		name := m.Name
		if !p.ofNodes {
			name = namespace + "/" + name
		}
		member := p.members[name]
		if member.state != verdict.State(m.State) {
			member, changed = recordedMember{state: verdict.State(m.State), since: m.Since.Time}, true
		}
		member.message, member.isCurrent = m.Message, true
		p.members[name], listed[name] = member, true
	}
	for name, member := range p.members {
		switch {
		case listed[name]:
		case !p.listsAll && (p.ofNodes || !p.isWritten): // only the leader logs the next change, and only for a pod
			delete(p.members, name)
		case member.state == verdict.Alive, member.state == verdict.Left:
			member.isCurrent = false
			p.members[name] = member
		case p.listsAll:
			p.members[name], changed = recordedMember{state: verdict.Alive}, true
		}
	}
	return changed
}
