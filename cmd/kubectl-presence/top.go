package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// topOptions are the flags and the argument of kubectl presence top.
type topOptions struct {
	presenceListOptions
	maxNodes int
	watch    bool
}

func (p *plugin) topCommand() *cobra.Command {
	var o topOptions
	cmd := &cobra.Command{
		Use:   "top [PRESENCE]",
		Short: "Show each pod's connections, requests per second, failures and answer times",
		Long: `Show the requests of each watched pod in the last 10 s, on servers.port and without
probes. This also works in the mode Advise. PRESENCE can also be a Service, or deploy/NAME.

CONNECTIONS is the number of open connections to that port, at most about 5 s ago.
FAILED is the share of requests that were abandoned by the client, dropped by the server,
or answered with a 5xx status. -o wide tells them apart, and adds the share with a 4xx.
P50 and P90 estimate how soon 50 % and 90 % of the requests got the first byte of an answer.
They say "unanswered" if fewer got one. WAITING is the number of open requests.

The command asks a controller and the severers, Rollcall's pods that count requests on each
node. For one namespace, you need the role edit there. For -A, you need the permissions
"list pods" and "get pods/proxy" in Rollcall's namespace.`,
		Example: `  kubectl presence top -A
  kubectl presence top web -n shop -o wide`,
		RunE: func(cmd *cobra.Command, _ []string) error { return p.runTop(cmd.Context(), o) },
	}
	o.addFlags(cmd, "pods")
	cmd.Flags().BoolVarP(&o.watch, "watch", "w", false, "Print the figures again every 5 s, until Ctrl-C")
	cmd.Flags().IntVar(&o.maxNodes, "max-nodes", report.DefaultTopNodes, "Ask the severers of at most this many nodes")
	return cmd
}

func (p *plugin) runTop(ctx context.Context, o topOptions) error {
	if o.maxNodes < 1 {
		return fmt.Errorf("--max-nodes %d is too low: use 1 or more", o.maxNodes)
	}
	c, err := p.newClusterClient()
	if err != nil {
		return err
	}
	if err := p.printTop(ctx, c, o); err != nil || !o.watch {
		return err
	}
	for timing.Sleep(ctx, p.watchInterval) == nil {
		fmt.Fprintln(p.stdout, map[string]string{"yaml": "---"}[o.format])
		// A watch matters most during an incident, so it outlasts errors.
		if err := p.printTop(ctx, c, o); err != nil && ctx.Err() == nil {
			fmt.Fprintln(p.stderr, "warning:", output.SingleLine(err.Error()))
		}
	}
	return nil
}

func (p *plugin) printTop(ctx context.Context, c *cluster.Client, o topOptions) error {
	presences, scope, err := o.listPresences(ctx, c)
	if err != nil {
		return err
	}
	in := p.installation
	judgedPods, err := p.fetchPods(ctx, c, in, presences)
	if cluster.MayNotQuery(err) && !o.allNamespaces {
		if in, err = in.AsOwnerOf(ctx, c, c.Namespace); err == nil {
			judgedPods, err = p.fetchPods(ctx, c, in, presences)
		}
	}
	if err != nil {
		return output.Failuref("can't list the watched pods: %w", err)
	}
	query := report.TopQuery{Pods: judgedPods, Presences: presences, Installation: in, MaxNodes: o.maxNodes, Fetch: c.FetchTraffic}
	found := query.Read(ctx)
	switch {
	case ctx.Err() != nil:
		return output.Failuref("interrupted")
	case o.format == "json" || o.format == "yaml":
		return output.Print(p.stdout, o.format, found)
	case len(found.Pods) == 0:
		fmt.Fprintf(p.stdout, "Rollcall watches no pod in %s. To see what it watches: kubectl get presence -A\n", output.SingleLine(scope))
	default:
		fmt.Fprint(p.stdout, report.TopFormat{IsWide: o.format == "wide", AllNamespaces: o.allNamespaces}.Text(found))
	}
	return nil
}

// fetchPods asks the controllers for the pods of these Presences, and sorts them by Presence and name. If only some
// installations fail, it prints a warning for each.
func (p *plugin) fetchPods(ctx context.Context, c *cluster.Client, in cluster.Installation, presences []v1alpha1.Presence) ([]explain.Pod, error) {
	systemNamespaces := map[string]string{} // keyed by Presence
	for _, presence := range presences {
		systemNamespaces[presence.Namespace+"/"+presence.Name] = in.ForPresence(&presence).Namespace
	}
	var judgedPods []explain.Pod
	var errs []error
	for _, namespace := range slices.Compact(slices.Sorted(maps.Values(systemNamespaces))) {
		in.Namespace = namespace
		overview, err := in.FetchOverview(ctx, c)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		judgedPods = append(judgedPods, slices.DeleteFunc(overview.Pods, func(s explain.Pod) bool { return systemNamespaces[s.Presence] != namespace })...)
	}
	if len(judgedPods) == 0 && len(errs) > 0 {
		return nil, errs[0]
	}
	for _, err := range errs {
		fmt.Fprintln(p.stderr, "warning: some pods are missing:", output.SingleLine(err.Error()))
	}
	slices.SortFunc(judgedPods, func(a, b explain.Pod) int {
		return cmp.Or(cmp.Compare(a.Presence, b.Presence), cmp.Compare(a.Name, b.Name))
	})
	return judgedPods, nil
}
