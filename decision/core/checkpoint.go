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

// This file decides what a leader writes into etcd for the next leader: which fallback observers
// replace missing agents, which servers should get clients back, and how often servers fail.

// missingAgentGracePeriod is how long a server may be probed by too few agents before other servers and the
// controller probe it instead. After an installation or a node restart, the agents usually start soon.
const missingAgentGracePeriod = 5 * time.Second

// checkpointReconciler maintains the etcd records that the next leader needs after a change of leadership.
type checkpointReconciler struct {
	tooFewObserversSince map[string]time.Time // for each server, the time since which too few agents have been probing it
	leaderTerm           int64
}

// Decide returns the effects that write or delete checkpoint records in etcd.
func (rec *checkpointReconciler) Decide(r *assess.Result, term int64, cache *evidence.Cache) []effect.Effect {
	if rec.tooFewObserversSince == nil || rec.leaderTerm != term {
		rec.tooFewObserversSince, rec.leaderTerm = map[string]time.Time{}, term
	}
	return slices.Concat(rec.syncFallbackAssignments(r, cache.FallbackAssignments()), deleteFinishedFailbacks(r, cache.PendingFailbacks()), syncFlapPenalties(r, cache.FlapPenalties()))
}

// syncFallbackAssignments assigns fallback observers to the servers that too few agents can observe.
func (rec *checkpointReconciler) syncFallbackAssignments(r *assess.Result, stored map[string]record.FallbackProbeAssignment) (effects []effect.Effect) {
	maps.DeleteFunc(rec.tooFewObserversSince, func(server string, _ time.Time) bool {
		_, underobserved := r.FallbackAssignments[server]
		return !underobserved
	})
	for server, wanted := range r.FallbackAssignments {
		if _, tracked := rec.tooFewObserversSince[server]; !tracked {
			rec.tooFewObserversSince[server] = r.Controller.Now
		}
		current, exists := stored[server]
		switch {
		case exists && current.LeaderTerm == rec.leaderTerm && equalAssignments(current, wanted):
		case !exists && (len(wanted.Observers) == 0 || r.Controller.Now.Sub(rec.tooFewObserversSince[server]) < missingAgentGracePeriod):
		default:
			effects = append(effects, effect.PutCheckpoint{Server: server, FallbackAssignment: &wanted})
		}
	}
	for server := range stored {
		if _, underobserved := r.FallbackAssignments[server]; !underobserved {
			effects = append(effects, effect.DeleteCheckpoint{Server: server, Kind: effect.CheckpointFallbackAssignment})
		}
	}
	return effects
}

func equalAssignments(a, b record.FallbackProbeAssignment) bool {
	return a.Address == b.Address && a.MaxAnswerTimeMillis == b.MaxAnswerTimeMillis && a.OverloadWindowMillis == b.OverloadWindowMillis && slices.Equal(a.Observers, b.Observers)
}

// deleteFinishedFailbacks deletes the PendingFailback record of each recovered server that has received
// clients again, or no longer needs any.
func deleteFinishedFailbacks(r *assess.Result, stored map[string]record.PendingFailback) (effects []effect.Effect) {
	cleared := map[string]bool{}
	for _, p := range r.Groups {
		for _, server := range p.ServersDoneWithFailback {
			cleared[server] = true
		}
	}
	for server := range stored {
		if _, exists := r.Pod(server); !exists || cleared[server] {
			effects = append(effects, effect.DeleteCheckpoint{Server: server, Kind: effect.CheckpointPendingFailback})
		}
	}
	return effects
}

// syncFlapPenalties writes each server's penalty for repeated failures to etcd. It deletes a penalty when it
// has expired, or when no Presence selects the server.
func syncFlapPenalties(r *assess.Result, stored map[string]record.FlapPenalty) (effects []effect.Effect) {
	expired := maps.Clone(stored)
	for _, p := range r.Groups {
		if p.MemberKind != v1alpha1.SubjectServers || !p.MayHavePenalties() {
			continue
		}
		for server, v := range p.Judgement.Verdicts {
			if v.PenaltyExpired(r.Controller.Now) {
				continue
			}
			delete(expired, server)
			if current, exists := stored[server]; exists && current.Value == v.FlapPenalty && current.FailedAt.Equal(v.PenaltyUpdatedAt) && current.SuppressedUntil.Equal(v.FlapSuppressedUntil) {
				continue
			}
			effects = append(effects, effect.PutCheckpoint{Server: server, FlapPenalty: &record.FlapPenalty{
				Incarnation: v.Incarnation, Value: v.FlapPenalty, FailedAt: v.PenaltyUpdatedAt, SuppressedUntil: v.FlapSuppressedUntil,
			}})
		}
	}
	for server := range expired {
		effects = append(effects, effect.DeleteCheckpoint{Server: server, Kind: effect.CheckpointFlapPenalty})
	}
	return effects
}
