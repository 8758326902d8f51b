package verdict

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// State is the state of a pod, a node or a client.
//
//   - Pods are Alive, Suspect, Overloaded, Dead or Unknown.
//   - Nodes are Alive, Suspect, Dead, AgentDown, Isolated, Silent, Left or Unknown.
//   - Clients are Online, Orphaned or Offline.
type State string

// The values of State.
const (
	Unknown    State = "Unknown"
	Alive      State = "Alive"
	Suspect    State = "Suspect"
	Overloaded State = "Overloaded"
	Dead       State = "Dead"
	AgentDown  State = "AgentDown"
	Isolated   State = "Isolated"
	Silent     State = "Silent"
	Left       State = "Left"
	Online     State = "Online"
	Orphaned   State = "Orphaned"
	Offline    State = "Offline"
)

// Verdict is the result for one pod or node.
type Verdict struct {
	State State
	// Since is when the state began.
	Since time.Time
	// DetectedAt is when the first evidence of the present failure was seen. Zero: there is none.
	DetectedAt time.Time
	// Reason is one of the Reason constants.
	Reason string
	// Message explains the verdict to people, with the evidence for it.
	Message string
	// RecoveringSince is when a pod or node that was Overloaded or Dead started to answer again
	// without a break. Zero: it isn't recovering.
	RecoveringSince time.Time
	// EvidenceSources names the observers, reporters and other sources of the evidence.
	EvidenceSources []string
	// FailureProven is true if the present evidence is enough for the state Overloaded or Dead. It is false
	// if the member was in this state before and just hasn't recovered yet. Then the controller takes
	// no new action. In other states it is always false.
	FailureProven bool

	// The remaining fields of Verdict are inputs of the next judgement, so the caller must pass them back
	// unchanged.

	// Incarnation is the pod's incarnation. HasAnsweredProbe is true if this incarnation has answered an
	// observer before.
	Incarnation      string
	HasAnsweredProbe bool
	// StateWithoutExemption is the real state, Overloaded or Dead, of a failed pod that is exempt from
	// failover. The State of such a pod is Suspect.
	StateWithoutExemption State
	// SymptomWhilePaused is set for a failed pod with ReasonExempt, because that reason hides how the pod has failed.
	SymptomWhilePaused Symptom
	// FailedAt is when the pod or node failed. It is zero if there is no current failure, and for a pod
	// that is stopping only because its pod is being deleted.
	FailedAt time.Time
	// IsOldFailure is true if the failure is too old to have a common cause with new failures. The limits on
	// simultaneous failures ignore an old failure. See relatedFailures.
	IsOldFailure bool
	// FlapPenalty is the sum of penalties for a pod's failures. It was computed at PenaltyUpdatedAt, the
	// start of the last failure, and decays from then on. See penalty.go.
	FlapPenalty      float64
	PenaltyUpdatedAt time.Time
	// FlapSuppressedUntil is set for a pod that fails too often. If it is taken out of service, it stays
	// out until this time, even if it answers.
	FlapSuppressedUntil time.Time
	// PenaltyDeferred is true while the present failure has added no penalty, because it may be a short stall.
	PenaltyDeferred bool
	// BlockedSince is since when observers can't connect to a pod that runs (see IsProbeBlocked).
	// RefusalsContradicted is true if they are refused, although its kernel shows that it listens.
	BlockedSince         time.Time
	RefusalsContradicted bool
	// BlockedAloneSince is since when observers can't connect to this pod, although they reach most of its peers.
	BlockedAloneSince time.Time
	// StalledSince is the time by which a failed pod had stopped answering. It is zero if observers get
	// answers, even late or wrong ones.
	StalledSince time.Time
	// IsUnresponsive is true if a Service's pod answered no client when its failure was last proven.
	IsUnresponsive bool
	// HasStalled is true if that has been so at any time during the present failure.
	HasStalled bool
	// MayStillIgnoreClients is true from a failure that only unanswered clients have shown, until the pod answers one.
	MayStillIgnoreClients bool
	// WasOverrun is the last result of policy.Service.WasOverrun.
	WasOverrun bool
	// ShortStallEndedAt is when the pod last began to answer again after a failure that was only a short stall, or zero.
	ShortStallEndedAt time.Time
	// IsAway is true while the Services of a pod don't route to it any more. ReturnedAt is when that last ended, or zero.
	IsAway, HasBeenRouted bool
	ReturnedAt            time.Time
	// Outlier is set from the time that the pod's requests stand out, until policy.Outlier forgets its failures.
	Outlier policy.Outlier
	// Load is how busy the pod of a Service is. CalmAnswers is what policy.EstimateLoad must remember for it.
	Load        policy.Load
	CalmAnswers wire.AnswerTimes
	// Slowness is set while the pod's clients wait longer than those of its peers, and while it warms up.
	Slowness policy.Slowness
	// BadRevision is set while the pod stays Alive, because its revision may be the cause of its trouble.
	BadRevision BadRevision
	// IgnoredErrors describes the errors that would fail the pod with PodPolicy.ActsOnErrors.
	IgnoredErrors string
	// Obstacle says why a pod that looks broken hasn't failed.
	Obstacle policy.Obstacle
	// LooksBrokenSinceMillis is policy.HeldBack.SinceMillis.
	LooksBrokenSinceMillis int64
	// DoubtfulStall is set while only gauges that may be stale show a stall.
	DoubtfulStall policy.DoubtfulStall
	// RestartEvidence says whether a restart would help a failed pod.
	RestartEvidence policy.RestartEvidence
}

// IsFailed reports whether the state is Overloaded or Dead, the states in which the controller moves clients
// or pods away.
func (s State) IsFailed() bool { return s == Overloaded || s == Dead }

// MayHaveClients reports whether clients may still be connected to the pod. That is the case if it is
// healthy or recovering, or if it still answers, although late or with errors.
func (v Verdict) MayHaveClients() bool {
	switch v.Reason {
	case ReasonAnswersLate, ReasonAnswersErrors, ReasonRequestsFail, ReasonRecovering:
		return true
	}
	return (v.State == Alive || v.State == Suspect) && !v.StateWithoutExemption.IsFailed()
}

// Brake is a circuit breaker that stops all failovers, for example when too many pods fail at once.
type Brake struct {
	// FailoverStopped is true while failover is stopped.
	FailoverStopped bool   `json:"Frozen"`
	Reason          string `json:"Reason"` // why failover is stopped; used as the reason of the API's condition Frozen
	Message         string `json:"Message"`
	// Fix says how a user can lift this stop, in addition to the usual fix for Reason. It may be empty.
	Fix string `json:"Fix,omitempty"`
	// ExemptsUnresponsive is true if the stop doesn't apply to pods that add no capacity: see AddsNoCapacity.
	ExemptsUnresponsive bool `json:"ExemptsUnresponsive,omitempty"`
	// ChangedAt is when FailoverStopped last changed, or zero if it never has.
	ChangedAt time.Time `json:"Since"`
	// DelayFailoverUntil is the time before which no new failover should begin, and no taint or condition of
	// a node should change. It is set if so many members have just become Suspect that they may have a common
	// cause. It doesn't set FailoverStopped.
	DelayFailoverUntil time.Time `json:"Doubt"`

	// The remaining fields of Brake are inputs of the next judgement, so the caller must pass them back
	// unchanged.

	// ThresholdStopReason is BrakeTooManyLost or BrakeTooFewHealthy while failover is stopped for that
	// reason. The stop outlasts its cause for a while. CauseClearedAt is when the cause went away, or zero
	// while it persists.
	ThresholdStopReason string    `json:"Lasting"`
	CauseClearedAt      time.Time `json:"Clear"`
	// MembersStarted becomes true once enough members have been healthy, or once a member has failed. Until
	// then, members are assumed to be starting, and failover resumes without delay when enough of them are
	// healthy.
	MembersStarted bool `json:"Settled"`
}

// Judgement holds the verdicts on all pods of a Presence, or on all nodes, and the resulting Brake.
type Judgement struct {
	Verdicts map[string]Verdict
	Brake    Brake
	// PodsLackingObservers names the pods with fewer agents as observers than the policy requires.
	PodsLackingObservers []string
	// Rollout and WaitHistory are zero except for the pods of a Service.
	Rollout     policy.Rollout
	WaitHistory policy.WaitHistory
	// RecheckAt is when to judge again if the evidence doesn't change before. Zero: never.
	RecheckAt time.Time
}
