package ui

import (
	"context"
	"slices"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// readRequests returns the report of kubectl presence top for the pods that the page shows. It leaves out unknown
// pods.
func (d *Backend) readRequests(ctx context.Context, names []string) (*report.Top, error) {
	snapshot, err := d.recentSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	judgedPods := slices.DeleteFunc(snapshot.pods(), func(s explain.Pod) bool { return !slices.Contains(names, s.Name) })
	return d.askSeverers(ctx, snapshot, judgedPods), nil
}

// recentSnapshot returns the last snapshot, which the page keeps renewing.
func (d *Backend) recentSnapshot(ctx context.Context) (*Snapshot, error) {
	if snapshot := d.lastSnapshot.Load(); snapshot != nil {
		return snapshot, nil
	}
	return d.ReadSnapshot(ctx)
}

func (d *Backend) askSeverers(ctx context.Context, snapshot *Snapshot, judgedPods []explain.Pod) *report.Top {
	query := report.TopQuery{Pods: judgedPods, Presences: snapshot.Presences, Installation: d.Installation, MaxNodes: report.DefaultTopNodes, Fetch: d.KubeClient.FetchTraffic}
	return query.Read(ctx)
}
