package replay

import (
	"maps"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// recordedSweeps are the last recorded reports of each severer about each failed node. They name Failovers of the recorded
// run, so the severers of this run repeat them for its own Failovers.
type recordedSweeps map[record.SuspicionKey]record.Suspicion

// isSweepReport reports whether a suspicion is about a sweep, and not about the severer's own node.
func isSweepReport(_ record.SuspicionKey, s record.Suspicion) bool { return s.Sweep.FailoverUID != "" }

func (r *Recording) lastSweepReports() recordedSweeps {
	all := recordedSweeps{}
	for _, e := range r.entries {
		if in, ok := e.Input.(core.SuspicionUpdate); ok {
			for key, s := range in.Put {
				if isSweepReport(key, s) {
					all[key] = s
				}
			}
		}
	}
	return all
}

func withoutSweeps(in core.SuspicionUpdate) core.SuspicionUpdate {
	in.Put = maps.Clone(in.Put)
	maps.DeleteFunc(in.Put, isSweepReport)
	return in
}

// reportsFor returns what all severers report after the order in a Failover. Severers that are offline don't count.
func (s recordedSweeps) reportsFor(fo *v1alpha1.Failover, r *judge.Result) []core.Input {
	if fo.Status.Node == nil || fo.Status.Node.Sweep == nil {
		return nil
	}
	put := map[record.SuspicionKey]record.Suspicion{}
	for node := range r.Inventory.Nodes {
		key := record.SuspicionKey{Node: fo.Spec.Server, Reporter: wire.KernelObserver(node)}
		report := s[key]
		report.State, report.Sweep.FailoverUID, report.Sweep.Round = wire.NodeSweep, string(fo.UID), fo.Status.Node.Sweep.Round
		put[key] = report
	}
	return []core.Input{core.SuspicionUpdate{Put: put}}
}
