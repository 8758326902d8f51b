package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/controllers/uninstall"
	"github.com/rollcall-dev/rollcall/plugin/adopter"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

func (p *plugin) leftoversCommand() *cobra.Command {
	var undo bool
	cmd := &cobra.Command{
		Use:   "leftovers",
		Short: "List the workloads that depend on Rollcall, and finish an uninstall",
		Long: `List what an uninstall leaves in your workloads: readiness gates in pod templates, replaced
liveness probes, and Services that select Rollcall's label. Each entry has its fix. The
command fails if a workload would be worse off without Rollcall. It lists all namespaces,
unless you set -n.

After an uninstall, --undo first repeats the controllers' cleanup with your permissions.
It puts pods back in service, removes Rollcall's taints and node conditions, and deletes
derived Presences. It changes no pod template, and restarts nothing.`,
		Example: "  kubectl presence leftovers\n  kubectl presence leftovers --undo",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := p.newClusterClient()
			if err != nil {
				return err
			}
			if undo {
				if err := p.finishUninstall(cmd.Context(), c); err != nil {
					return err
				}
			}
			return p.printLeftovers(cmd.Context(), c)
		},
	}
	cmd.Flags().BoolVar(&undo, "undo", false, "Undo the changes of the installation that was in --system-namespace. This covers all namespaces, also with -n")
	return cmd
}

func (p *plugin) finishUninstall(ctx context.Context, c *cluster.Client) error {
	home, warnings := p.installation.Namespace, slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	switch err := uninstall.Finish(ctx, c.RESTConfig, home, warnings); {
	case errors.Is(err, uninstall.ErrStillInstalled):
		return output.Failuref("nothing was changed, because Rollcall is still installed in namespace %s. Uninstall it first, or leave out --undo", home)
	case err != nil:
		return c.WrapAPIError("undoing Rollcall's changes", err)
	}
	fmt.Fprintf(p.stdout, "Cleaned up after the installation in namespace %s.\n", home)
	return nil
}

func (p *plugin) printLeftovers(ctx context.Context, c *cluster.Client) error {
	byNamespace, err := adopter.FindLeftovers(ctx, c, *p.kubeFlags.Namespace)
	if err != nil {
		return err
	}
	isHarmful := false
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		for _, l := range byNamespace[namespace] {
			level := "note"
			if l.IsHarmful {
				level, isHarmful = "FIX", true
			}
			fmt.Fprintf(p.stdout, "%-5s %s in namespace %s\n      %s\n      %s\n", level, l.Object, namespace, l.Problem, l.Fix)
		}
	}
	if isHarmful {
		return output.Failuref("the workloads marked FIX depend on Rollcall")
	}
	if len(byNamespace) == 0 {
		fmt.Fprintln(p.stdout, "Found no workload that depends on Rollcall.")
	}
	return nil
}
