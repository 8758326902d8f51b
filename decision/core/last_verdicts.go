package core

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// LastVerdicts is an Input with the states of the last decision, so that a failure goes on in a replay that begins
// during it. It occurs only in a Snapshot.
type LastVerdicts struct {
	// Presence is that of the pods. It is empty for nodes.
	Presence types.NamespacedName   `json:"Presence,omitzero"`
	Members  map[string]LastVerdict `json:"Members"`
}

// LastVerdict is the part of a verdict.Verdict that recordings contain. Format 1 has the same names.
type LastVerdict struct {
	State                 verdict.State `json:"State"`
	StateWithoutExemption verdict.State `json:"Held,omitempty"`
	Reason                string        `json:"Reason,omitempty"`
	Message               string        `json:"Message,omitempty"`
	Since                 time.Time     `json:"Since,omitzero"`
	DetectedAt            time.Time     `json:"Detected,omitzero"`
	FailedAt              time.Time     `json:"Failed,omitzero"`
	RecoveringSince       time.Time     `json:"Recovering,omitzero"`
	Incarnation           string        `json:"Incarnation,omitempty"`
	HasAnsweredProbe      bool          `json:"Answered,omitempty"`
	FlapPenalty           float64       `json:"Penalty,omitempty"`
	PenaltyUpdatedAt      time.Time     `json:"PenaltyAt,omitzero"`
	FlapSuppressedUntil   time.Time     `json:"Suppressed,omitzero"`
}

func lastVerdictOf(v verdict.Verdict) LastVerdict {
	return LastVerdict{
		State: v.State, StateWithoutExemption: v.StateWithoutExemption, Reason: v.Reason, Message: v.Message,
		Since: v.Since, DetectedAt: v.DetectedAt, FailedAt: v.FailedAt, RecoveringSince: v.RecoveringSince,
		Incarnation: v.Incarnation, HasAnsweredProbe: v.HasAnsweredProbe,
		FlapPenalty: v.FlapPenalty, PenaltyUpdatedAt: v.PenaltyUpdatedAt, FlapSuppressedUntil: v.FlapSuppressedUntil,
	}
}

func (v LastVerdict) verdict() verdict.Verdict {
	return verdict.Verdict{
		State: v.State, StateWithoutExemption: v.StateWithoutExemption, Reason: v.Reason, Message: v.Message,
		Since: v.Since, DetectedAt: v.DetectedAt, FailedAt: v.FailedAt, RecoveringSince: v.RecoveringSince,
		Incarnation: v.Incarnation, HasAnsweredProbe: v.HasAnsweredProbe,
		FlapPenalty: v.FlapPenalty, PenaltyUpdatedAt: v.PenaltyUpdatedAt, FlapSuppressedUntil: v.FlapSuppressedUntil,
	}
}

func verdictsOf(members map[string]LastVerdict) map[string]verdict.Verdict {
	all := make(map[string]verdict.Verdict, len(members))
	for name, v := range members {
		all[name] = v.verdict()
	}
	return all
}

func (in LastVerdicts) apply(c *Core, _ time.Time) decisionUrgency {
	c.judge.SetLastVerdicts(in.Presence, verdictsOf(in.Members))
	return decideSoon
}
