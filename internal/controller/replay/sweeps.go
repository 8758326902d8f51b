package replay

import (
	"maps"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// recordedSweepReports holds each severer's last recorded report on closing the connections to a failed node.
// The reports name recorded Failovers, so the replay sends them again with the UIDs of its own Failovers.
type recordedSweepReports map[record.SuspicionKey]record.Suspicion

// isSweepReport reports whether a Suspicion is a severer's report on closing the connections to a failed
// node. The severer's report on its own node is not.
func isSweepReport(_ record.SuspicionKey, s record.Suspicion) bool { return s.Sweep.FailoverUID != "" }

func (r *Recording) lastSweepReports() recordedSweepReports {
	all := recordedSweepReports{}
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

func withoutSweepReports(in core.SuspicionUpdate) core.SuspicionUpdate {
	in.Put = maps.Clone(in.Put)
	maps.DeleteFunc(in.Put, isSweepReport)
	return in
}

// reportsFor returns the reports that all severers would send after closing the connections to the node of a
// Failover. Reports from severers that are offline don't count.
func (s recordedSweepReports) reportsFor(fo *v1alpha1.Failover, r *assess.Result) []core.Input {
	if fo.Status.Node == nil || fo.Status.Node.Sweep == nil {
		return nil
	}
	put := map[record.SuspicionKey]record.Suspicion{}
	for node := range r.Inventory.Nodes {
		key := record.SuspicionKey{Node: fo.Spec.Server, Reporter: wire.KernelObserverName(node)}
		report := s[key]
		report.State, report.Sweep.FailoverUID, report.Sweep.Round = wire.NodeSweepReportOnly, string(fo.UID), fo.Status.Node.Sweep.Round
		put[key] = report
	}
	return []core.Input{core.SuspicionUpdate{Put: put}}
}
