package ui

import (
	"context"
	"slices"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// readRequests returns the report of kubectl presence top for the servers that the page shows. It leaves out unknown
// servers.
func (d *Backend) readRequests(ctx context.Context, names []string) (*report.Top, error) {
	snapshot, err := d.recentSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	servers := slices.DeleteFunc(snapshot.servers(), func(s explain.Server) bool { return !slices.Contains(names, s.Name) })
	return d.askSeverers(ctx, snapshot, servers), nil
}

// recentSnapshot returns the last snapshot, which the page keeps renewing.
func (d *Backend) recentSnapshot(ctx context.Context) (*Snapshot, error) {
	if snapshot := d.lastSnapshot.Load(); snapshot != nil {
		return snapshot, nil
	}
	return d.ReadSnapshot(ctx)
}

func (d *Backend) askSeverers(ctx context.Context, snapshot *Snapshot, servers []explain.Server) *report.Top {
	query := report.TopQuery{Servers: servers, Presences: snapshot.Presences, Installation: d.Installation, MaxNodes: report.DefaultTopNodes, Fetch: d.KubeClient.FetchTraffic}
	return query.Read(ctx)
}
