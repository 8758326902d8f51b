package replay

import (
	"maps"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// sweeps are the last recorded reports of each severer about each failed node. They name Failovers of the recorded
// run, so the severers of this run repeat them for its own Failovers.
type sweeps map[record.SuspicionKey]record.Suspicion

// isSweep tells whether a report is about a sweep, and not about the severer's own node.
func isSweep(_ record.SuspicionKey, s record.Suspicion) bool { return s.Sweep.FailoverUID != "" }

func (r *Recording) sweeps() sweeps {
	all := sweeps{}
	for _, e := range r.entries {
		if in, ok := e.Input.(core.Suspicions); ok {
			for key, s := range in.Put {
				if isSweep(key, s) {
					all[key] = s
				}
			}
		}
	}
	return all
}

func withoutSweeps(in core.Suspicions) core.Suspicions {
	in.Put = maps.Clone(in.Put)
	maps.DeleteFunc(in.Put, isSweep)
	return in
}

// follow returns what all severers report after the order in a Failover. Severers that are offline don't count.
func (s sweeps) follow(fo *v1alpha1.Failover, r *judge.Result) []core.Input {
	if fo.Status.Node == nil || fo.Status.Node.Sweep == nil {
		return nil
	}
	put := map[record.SuspicionKey]record.Suspicion{}
	for node := range r.Roster.Nodes {
		key := record.SuspicionKey{Node: fo.Spec.Server, Reporter: wire.KernelObserver(node)}
		said := s[key]
		said.State, said.Sweep.FailoverUID, said.Sweep.Round = wire.NodeSweep, string(fo.UID), fo.Status.Node.Sweep.Round
		put[key] = said
	}
	return []core.Input{core.Suspicions{Put: put}}
}
