package main

import (
	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/cmd/internal/check"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/exit"
)

func (p *plugin) checkCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "check",
		Short: "Prove that the installation handles a hang, with a Service of its own",
		Long: `Start a Service with two pods and a client in a new namespace, and let one pod hang.
The command prints whether Rollcall detects the hang, diverts the Service and closes the
connection, and whether the client is served again. For a step that fails, it prints the
cause and the fix, and goes on with the steps that don't depend on it. The Service has a
deadline of 4 s. If handover is on, it has a third pod, and the command also tries a POST
and a gRPC call.

The pods use Rollcall's image, and pass the Pod Security level restricted. The command
takes up to two minutes, and deletes the namespace, also after Ctrl-C.`,
		Example: "  kubectl presence check",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := p.newClusterClient()
			if err != nil {
				return err
			}
			api, err := check.NewClient(c.RESTConfig)
			if err != nil {
				return err
			}
			if err := check.Run(cmd.Context(), check.Config{API: api, SystemNamespace: p.installation.Namespace, Out: p.stdout}); err != nil {
				return exit.Failure{Err: err}
			}
			return nil
		},
	}
}
