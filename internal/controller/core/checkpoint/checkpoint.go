// Package checkpoint decides what a leader writes into etcd for its successors: which observers stand
// in for missing agents, which servers should get clients back, and how often servers fail.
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

// patience is how long agents may be missing before other observers stand in for them. After an
// installation or a restart of a node, the agents usually start soon.
const patience = 5 * time.Second

// Keeper remembers how long agents have been missing.
type Keeper struct {
	few  map[string]time.Time `snapshot:"few"` // by server
	term int64                `snapshot:"term"`
}

// Decide returns what to change in etcd now.
func (k *Keeper) Decide(r *judge.Result, term int64, book *evidence.Cache) []effect.Effect {
	if k.few == nil || k.term != term {
		k.few, k.term = map[string]time.Time{}, term
	}
	return slices.Concat(k.assignments(r, book.Assignments()), due(r, book.PendingFailbacks()), penalties(r, book.Penalties()))
}

// assignments assigns stand-ins to the servers that too few agents can observe.
func (k *Keeper) assignments(r *judge.Result, now map[string]record.FallbackAssignment) (effects []effect.Effect) {
	maps.DeleteFunc(k.few, func(server string, _ time.Time) bool { _, few := r.Assignments[server]; return !few })
	for server, wanted := range r.Assignments {
		if _, waits := k.few[server]; !waits {
			k.few[server] = r.World.Now
		}
		is, exists := now[server]
		switch {
		case exists && is.Term == k.term && same(is, wanted):
		case !exists && (len(wanted.Observers) == 0 || r.World.Now.Sub(k.few[server]) < patience):
		default:
			effects = append(effects, effect.PutCheckpoint{Server: server, Assignment: &wanted})
		}
	}
	for server := range now {
		if _, few := r.Assignments[server]; !few {
			effects = append(effects, effect.DeleteCheckpoint{Server: server, Kind: effect.CheckpointAssignment})
		}
	}
	return effects
}

func same(a, b record.FallbackAssignment) bool {
	return a.Address == b.Address && a.AnswerTime == b.AnswerTime && a.Window == b.Window && slices.Equal(a.Observers, b.Observers)
}

// due deletes the records of servers that have got their clients back, or won't get any.
func due(r *judge.Result, now map[string]record.PendingFailback) (effects []effect.Effect) {
	paid := map[string]bool{}
	for _, p := range r.Groups {
		for _, server := range p.FailbackCleared {
			paid[server] = true
		}
	}
	for server := range now {
		if _, exists := r.Pod(server); !exists || paid[server] {
			effects = append(effects, effect.DeleteCheckpoint{Server: server, Kind: effect.CheckpointPendingFailback})
		}
	}
	return effects
}

// penalties stores how often servers have failed. It deletes a penalty when it has expired, or
// when no Presence selects the server.
func penalties(r *judge.Result, now map[string]record.FlapPenalty) (effects []effect.Effect) {
	spent := maps.Clone(now)
	for _, p := range r.Groups {
		if p.Subject != v1alpha1.SubjectServers {
			continue
		}
		for server, v := range p.Judgement.Verdicts {
			if v.PenaltyExpired(r.World.Now) {
				continue
			}
			delete(spent, server)
			if is, exists := now[server]; exists && is.Value == v.Penalty && is.FailedAt.Equal(v.PenaltyAt) && is.SuppressedUntil.Equal(v.SuppressedUntil) {
				continue
			}
			effects = append(effects, effect.PutCheckpoint{Server: server, Penalty: &record.FlapPenalty{
				Incarnation: v.Incarnation, Value: v.Penalty, FailedAt: v.PenaltyAt, SuppressedUntil: v.SuppressedUntil,
			}})
		}
	}
	for server := range spent {
		effects = append(effects, effect.DeleteCheckpoint{Server: server, Kind: effect.CheckpointPenalty})
	}
	return effects
}
