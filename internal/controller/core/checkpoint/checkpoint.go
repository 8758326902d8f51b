// Package checkpoint decides what a leader writes into etcd for the next leader: which fallback observers
// replace missing agents, which servers should get clients back, and how often servers fail.
package checkpoint

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// fallbackDelay is how long agents may be missing before fallback observers replace them. After an
// installation or a restart of a node, the agents usually start soon.
const fallbackDelay = 5 * time.Second

// Reconciler keeps the checkpoint records in etcd up to date. It remembers how long agents have been missing.
type Reconciler struct {
	underobservedSince map[string]time.Time `snapshot:"few"` // since when each server has had too few agents
	term               int64                `snapshot:"term"`
}

// Decide returns what to change in etcd now.
func (rec *Reconciler) Decide(r *judge.Result, term int64, cache *evidence.Cache) []effect.Effect {
	if rec.underobservedSince == nil || rec.term != term {
		rec.underobservedSince, rec.term = map[string]time.Time{}, term
	}
	return slices.Concat(rec.syncAssignments(r, cache.Assignments()), clearFailbacks(r, cache.PendingFailbacks()), syncPenalties(r, cache.Penalties()))
}

// syncAssignments assigns fallback observers to the servers that too few agents can observe.
func (rec *Reconciler) syncAssignments(r *judge.Result, stored map[string]record.FallbackAssignment) (effects []effect.Effect) {
	maps.DeleteFunc(rec.underobservedSince, func(server string, _ time.Time) bool {
		_, underobserved := r.Assignments[server]
		return !underobserved
	})
	for server, wanted := range r.Assignments {
		if _, tracked := rec.underobservedSince[server]; !tracked {
			rec.underobservedSince[server] = r.Controller.Now
		}
		current, exists := stored[server]
		switch {
		case exists && current.Term == rec.term && equalAssignments(current, wanted):
		case !exists && (len(wanted.Observers) == 0 || r.Controller.Now.Sub(rec.underobservedSince[server]) < fallbackDelay):
		default:
			effects = append(effects, effect.PutCheckpoint{Server: server, Assignment: &wanted})
		}
	}
	for server := range stored {
		if _, underobserved := r.Assignments[server]; !underobserved {
			effects = append(effects, effect.DeleteCheckpoint{Server: server, Kind: effect.CheckpointAssignment})
		}
	}
	return effects
}

func equalAssignments(a, b record.FallbackAssignment) bool {
	return a.Address == b.Address && a.AnswerTime == b.AnswerTime && a.Window == b.Window && slices.Equal(a.Observers, b.Observers)
}

// clearFailbacks deletes the records of servers that have got their clients back, or won't get any.
func clearFailbacks(r *judge.Result, stored map[string]record.PendingFailback) (effects []effect.Effect) {
	cleared := map[string]bool{}
	for _, p := range r.Groups {
		for _, server := range p.FailbackCleared {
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

// syncPenalties stores how often servers have failed. It deletes a penalty when it has expired, or
// when no Presence selects the server.
func syncPenalties(r *judge.Result, stored map[string]record.FlapPenalty) (effects []effect.Effect) {
	expired := maps.Clone(stored)
	for _, p := range r.Groups {
		if p.Subject != v1alpha1.SubjectServers {
			continue
		}
		for server, v := range p.Judgement.Verdicts {
			if v.PenaltyExpired(r.Controller.Now) {
				continue
			}
			delete(expired, server)
			if current, exists := stored[server]; exists && current.Value == v.Penalty && current.FailedAt.Equal(v.PenaltyAt) && current.SuppressedUntil.Equal(v.SuppressedUntil) {
				continue
			}
			effects = append(effects, effect.PutCheckpoint{Server: server, Penalty: &record.FlapPenalty{
				Incarnation: v.Incarnation, Value: v.Penalty, FailedAt: v.PenaltyAt, SuppressedUntil: v.SuppressedUntil,
			}})
		}
	}
	for server := range expired {
		effects = append(effects, effect.DeleteCheckpoint{Server: server, Kind: effect.CheckpointPenalty})
	}
	return effects
}
