package main

import (
	"context"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/controllers/uninstall"
)

func uninstallCommand() *cobra.Command {
	var o struct {
		commonOptions
		kubeOptions
		installationOptions
		controllerDeploymentName string
	}
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Undo Rollcall's changes in the cluster, if no controller is running at helm uninstall",
		Long: `Undo Rollcall's changes in the cluster: stop the controllers, remove their taints from
nodes, put pods back in service, and report in the status of each Presence that Rollcall
isn't running any more.

Running controllers do this themselves at helm uninstall. You can repeat the command.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c flagValidator
			o.commonOptions.validate(&c)
			o.installationOptions.validate(&c)
			c.require("deployment", o.controllerDeploymentName)
			if err := c.err(); err != nil {
				return err
			}
			config, err := o.restConfig()
			if err != nil {
				return err
			}
			return runComponent(cmd.Context(), func(ctx context.Context, _ *errgroup.Group) error {
				return uninstall.Run(ctx, uninstall.Config{
					RestConfig: config, Installation: o.installation(), Deployment: o.controllerDeploymentName, Logger: o.newLogger(),
				})
			})
		},
	}
	f := cmd.Flags()
	o.commonOptions.addFlags(f)
	o.kubeOptions.addFlags(f)
	o.installationOptions.addFlags(f)
	f.StringVar(&o.controllerDeploymentName, "deployment", "", "`name` of the controllers' Deployment")
	return cmd
}
