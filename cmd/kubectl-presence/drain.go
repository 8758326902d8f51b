package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/plugin/drain"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

func (p *plugin) drainCommand() *cobra.Command {
	var o outputOptions
	var presence string
	var wait bool
	cmd := &cobra.Command{
		Use:   "drain SERVER",
		Short: "Take a pod out of service by hand, and move its clients where that is possible",
		Long: `Create a Failover with the reason Drain. Services then send no new clients to the
server. A heartbeat server also sends its clients to other servers, at a rate that
those can handle. Connections of other servers stay open until the clients close them.
With failover.handover, their HTTP and gRPC clients are sent elsewhere. With
failover.moveSessions, their WebSockets and other sessions are closed.

For these other servers, the drain takes over from a Failover that Rollcall has begun.

The server stays out of service until its pod is replaced (a heartbeat server: until
its process restarts) or you delete the Failover. Deleting it earlier cancels the drain.`,
		Example: `  kubectl presence drain server-2 -n im --wait`,
		Args:    exactlyOneArg("server"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.format != "" && wait {
				return fmt.Errorf("--wait and --output %s exclude each other: leave out --output", o.format)
			}
			return p.runDrain(cmd.Context(), args[0], presence, wait, o)
		},
	}
	o.addFlag(cmd)
	cmd.Flags().StringVar(&presence, "presence", "", "The `name` of the server's Presence. Default: the one that selects the server")
	cmd.Flags().BoolVar(&wait, "wait", false, "Print the progress until the end. The exit status is 0 if no client is left on the server")
	return cmd
}

func (p *plugin) runDrain(ctx context.Context, arg, presenceName string, wait bool, o outputOptions) error {
	c, err := p.newClusterClient()
	if err != nil {
		return err
	}
	key, err := c.ParsePodArg(arg)
	if err != nil {
		return err
	}
	owner, err := drain.Check(ctx, c, key, presenceName)
	if err != nil {
		return err
	}
	fo := &v1alpha1.Failover{
		GenerateName: key.Name + "-", Namespace: key.Namespace, Labels: failover.LabelsFor(owner),
		Spec: v1alpha1.FailoverSpec{Presence: owner.Name, Server: key.Name, Reason: v1alpha1.FailoverDrain},
	}
	if err := c.Create(ctx, fo); err != nil {
		return c.WrapAPIError("creating a Failover in namespace "+key.Namespace, err)
	}
	if o.format != "" {
		fo.SetGroupVersionKind(v1alpha1.GroupVersion.WithKind("Failover"))
		return output.Print(p.stdout, o.format, fo)
	}
	fmt.Fprintf(p.stdout, "failover.rollcall.dev/%s created\n", fo.Name)
	if !wait {
		return nil
	}
	progress := drain.ProgressPrinter{
		Stdout: p.stdout, Stderr: p.stderr, Now: p.now, PollInterval: p.pollInterval, NoProgressHintDelay: p.noProgressHintDelay,
		SystemNamespace: p.installation.ForPresence(owner).Namespace,
	}
	return progress.Follow(ctx, c, fo)
}
