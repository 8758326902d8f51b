package core

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// A checkpoint is what a leader writes into etcd for the next leader: which fallback observers
// replace missing agents, which pods should get clients back, and how often pods fail.

// missingAgentGracePeriod is how long a pod may be probed by too few agents before other servers and the
// controller probe it instead. After an installation or a node restart, the agents usually start soon.
const missingAgentGracePeriod = 5 * time.Second

// checkpointReconciler maintains the etcd records that the next leader needs after a change of leadership.
type checkpointReconciler struct {
	tooFewObserversSince map[string]time.Time // for each pod, the time since which too few agents have been probing it
	leaderTerm           int64
}

// decide returns the effects that write or delete checkpoint records in etcd.
func (rec *checkpointReconciler) decide(r *assess.Result, term int64, cache *evidence.Cache) []effect.Effect {
	if rec.tooFewObserversSince == nil || rec.leaderTerm != term {
		rec.tooFewObserversSince, rec.leaderTerm = map[string]time.Time{}, term
	}
	return slices.Concat(rec.syncFallbackAssignments(r, cache.FallbackAssignments()), deleteFinishedFailbacks(r, cache.PendingFailbacks()), syncFlapPenalties(r, cache.FlapPenalties()))
}

// syncFallbackAssignments assigns fallback observers to the pods that too few agents can observe.
func (rec *checkpointReconciler) syncFallbackAssignments(r *assess.Result, stored map[string]record.FallbackProbeAssignment) (effects []effect.Effect) {
	maps.DeleteFunc(rec.tooFewObserversSince, func(pod string, _ time.Time) bool {
		_, underobserved := r.FallbackAssignments[pod]
		return !underobserved
	})
	for pod, wanted := range r.FallbackAssignments {
		if _, tracked := rec.tooFewObserversSince[pod]; !tracked {
			rec.tooFewObserversSince[pod] = r.Controller.Now
		}
		current, exists := stored[pod]
		switch {
		case exists && current.LeaderTerm == rec.leaderTerm && equalAssignments(current, wanted):
		case !exists && (len(wanted.Observers) == 0 || r.Controller.Now.Sub(rec.tooFewObserversSince[pod]) < missingAgentGracePeriod):
		default:
			effects = append(effects, effect.PutCheckpoint{Pod: pod, FallbackAssignment: &wanted})
		}
	}
	for pod := range stored {
		if _, underobserved := r.FallbackAssignments[pod]; !underobserved {
			effects = append(effects, effect.DeleteCheckpoint{Pod: pod, Kind: effect.CheckpointFallbackAssignment})
		}
	}
	return effects
}

func equalAssignments(a, b record.FallbackProbeAssignment) bool {
	return a.Address == b.Address && a.MaxAnswerTimeMillis == b.MaxAnswerTimeMillis && a.OverloadWindowMillis == b.OverloadWindowMillis && slices.Equal(a.Observers, b.Observers)
}

// deleteFinishedFailbacks deletes the PendingFailback record of each recovered pod that has received
// clients again, or no longer needs any.
func deleteFinishedFailbacks(r *assess.Result, stored map[string]record.PendingFailback) (effects []effect.Effect) {
	cleared := map[string]bool{}
	for _, p := range r.Groups {
		for _, pod := range p.PodsDoneWithFailback {
			cleared[pod] = true
		}
	}
	for pod := range stored {
		if _, exists := r.Pod(pod); !exists || cleared[pod] {
			effects = append(effects, effect.DeleteCheckpoint{Pod: pod, Kind: effect.CheckpointPendingFailback})
		}
	}
	return effects
}

// syncFlapPenalties writes each pod's penalty for repeated failures to etcd. It deletes a penalty when it
// has expired, or when no Presence selects the pod.
func syncFlapPenalties(r *assess.Result, stored map[string]record.FlapPenalty) (effects []effect.Effect) {
	expired := maps.Clone(stored)
	for _, p := range r.Groups {
		if p.MemberKind != v1alpha1.SubjectServers || !p.MayHavePenalties() {
			continue
		}
		for pod, v := range p.Judgement.Verdicts {
			if v.PenaltyExpired(r.Controller.Now) {
				continue
			}
			delete(expired, pod)
			if current, exists := stored[pod]; exists && current.Value == v.FlapPenalty && current.FailedAt.Equal(v.PenaltyUpdatedAt) && current.SuppressedUntil.Equal(v.FlapSuppressedUntil) {
				continue
			}
			effects = append(effects, effect.PutCheckpoint{Pod: pod, FlapPenalty: &record.FlapPenalty{
				Incarnation: v.Incarnation, Value: v.FlapPenalty, FailedAt: v.PenaltyUpdatedAt, SuppressedUntil: v.FlapSuppressedUntil,
			}})
		}
	}
	for pod := range expired {
		effects = append(effects, effect.DeleteCheckpoint{Pod: pod, Kind: effect.CheckpointFlapPenalty})
	}
	return effects
}
