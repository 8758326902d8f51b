package ui

import (
	"context"
	"slices"

	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/top"
)

// readRequests returns the report of kubectl presence top for the servers that the page shows. It finds their nodes in
// the last snapshot, which the page keeps renewing, and leaves out unknown servers.
func (d *Backend) readRequests(ctx context.Context, servers []string) (*top.Report, error) {
	snapshot := d.lastSnapshot.Load()
	if snapshot == nil {
		var err error
		if snapshot, err = d.ReadSnapshot(ctx); err != nil {
			return nil, err
		}
	}
	query := top.Query{Presences: snapshot.Presences, Installation: d.Installation, MaxNodes: top.DefaultMaxNodes, Fetch: d.KubeClient.FetchTraffic}
	for _, overview := range snapshot.ControllerOverviews {
		for _, s := range overview.Servers {
			if slices.Contains(servers, s.Name) {
				query.Servers = append(query.Servers, s)
			}
		}
	}
	return query.Read(ctx), nil
}
