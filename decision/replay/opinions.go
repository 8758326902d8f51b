package replay

import (
	"cmp"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// sameDecisionTolerance is how far apart two decisions may be to count as the same. The replay skips decisions while
// nothing happens, and a standby learns of the leader's verdicts a moment late.
const sameDecisionTolerance = 2 * time.Second

// Opinion is something that today's rules, those of this program, say about the recorded inputs. These inputs show
// the effects of the recorded actions. So of several opinions about one failure, only the first is certain.
type Opinion struct {
	At   time.Time   `json:"at"`
	Kind OpinionKind `json:"kind"`
	// Subject is the pod, the node or the Presence.
	Subject string `json:"about"`
	// Description is a state or an action, and Reason explains it.
	Description string `json:"what"`
	Reason      string `json:"why,omitempty"`
}

// OpinionKind says how an Opinion relates to the recording.
type OpinionKind string

const (
	// OnlyRecorded is a recorded decision that today's rules don't make at that time.
	OnlyRecorded OpinionKind = "onlyRecorded"
	// OnlyToday is a decision of today's rules that the recording doesn't have at that time.
	OnlyToday OpinionKind = "onlyToday"
	// BlockedToday explains why today's rules hold an action back. The recorded rules may have done the same,
	// because a recording has only some of these explanations.
	BlockedToday OpinionKind = "blockedToday"
)

// RulesDiffer reports whether today's rules decide differently from the recorded controller.
func (s *Timeline) RulesDiffer() bool {
	return slices.ContainsFunc(s.TodaysRules, func(o Opinion) bool { return o.Kind != BlockedToday })
}

// decision is a detected failure, its end, or an action.
type decision struct {
	Opinion
	key decisionKey
}

type decisionKey struct{ subject, what string }

// findOpinions returns where the timeline of today's rules differs from the recorded one, oldest first.
func findOpinions(recorded, today *Timeline) (all []Opinion) {
	unmatched := map[decisionKey][]decision{}
	for _, d := range decisionsOf(today, OnlyToday) {
		unmatched[d.key] = append(unmatched[d.key], d)
	}
	for _, d := range decisionsOf(recorded, OnlyRecorded) {
		if i := slices.IndexFunc(unmatched[d.key], func(t decision) bool { return t.At.Sub(d.At).Abs() <= sameDecisionTolerance }); i >= 0 {
			unmatched[d.key] = slices.Delete(unmatched[d.key], i, i+1)
		} else {
			all = append(all, d.Opinion)
		}
	}
	for _, decisions := range unmatched {
		for _, d := range decisions {
			all = append(all, d.Opinion)
		}
	}
	all = append(all, blockedActionsOf(today)...)
	slices.SortFunc(all, func(a, b Opinion) int {
		return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Description, b.Description))
	})
	return all
}

func decisionsOf(s *Timeline, kind OpinionKind) (all []decision) {
	add := func(at time.Time, subject, description, reason, identity string) {
		all = append(all, decision{Opinion{at, kind, subject, description, reason}, decisionKey{subject, cmp.Or(identity, description)}})
	}
	for i := range s.Faults {
		if f := &s.Faults[i]; f.Reason != v1alpha1.ReasonStuckConnections { // a hung process is known only from its Failover, which is an action
			add(f.DetectedAt, f.Subject, "is "+f.State, f.Message, "fails")
			if !f.EndedAt.IsZero() {
				add(f.EndedAt, f.Subject, "is no longer "+f.State, "", "recovers")
			}
		}
	}
	for i := range s.Entries {
		for _, a := range s.Entries[i].Actions {
			if a.Error == "" {
				add(s.Entries[i].At, a.Subject, "Rollcall "+a.Description, a.Reason, a.identity)
			}
		}
	}
	return all
}

func blockedActionsOf(s *Timeline) (all []Opinion) {
	last := map[string]string{}
	for i := range s.Entries {
		for _, p := range s.Entries[i].Presences {
			if p.BlockedMessage != "" && p.BlockedMessage != last[p.Name] {
				all = append(all, Opinion{s.Entries[i].At, BlockedToday, p.Name, "not done", p.BlockedMessage})
			}
			last[p.Name] = p.BlockedMessage
		}
	}
	return all
}
