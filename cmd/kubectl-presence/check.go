package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/cmd/internal/check"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

func (p *plugin) checkCommand() *cobra.Command {
	var format string
	var allNamespaces bool
	cmd := &cobra.Command{
		Use:   "check [SERVICE]",
		Short: "Test that Rollcall handles a hang. With -n, show how it protects each Service",
		Long: `With -n, -A or a SERVICE, print for each Service what holds in a hang and in a rollout, and
the step that would improve that most. For a Service without the label, print what the
label would give. This changes nothing, and needs only the role view in the namespace.
The namespace of your kubeconfig doesn't replace -n, unless you name a Service. -o wide or
a SERVICE also prints the causes. Services that share pods have one Presence, and one line.
With -o json or yaml, each entry of "services" has "service", "presence" and the fields of
the Presence's status.protection. Without that status, it has "whyUnknown". With -A, it
also has "namespace".

Without them, or with Rollcall's own namespace, prove that the installation works:
start a Service with two pods and a client in a new namespace, and let one pod hang.
The command prints whether Rollcall detects the hang, diverts the Service and closes the
connection, and whether the client is served again. For a step that fails, it prints the
cause and the fix, and goes on with the steps that don't depend on it. The Service has a
deadline of 4 s. If handover is on, it has a third pod, and the command also tries a POST
and a gRPC call.

A line begins with ok, FAIL, warn, off (a Helm value turns the step off) or - (not tried).
Closing the connection needs the severer, and so does the detection on a single node.

The pods use Rollcall's image and a copy of its pull Secrets, and pass the Pod Security
level restricted. The command takes up to two minutes, and deletes the namespace, also
after Ctrl-C.`,
		Example: `  kubectl presence check -n shop
  kubectl presence check web -n shop
  kubectl presence check`,
		Args: atMostOneArg("Service"),
		RunE: func(cmd *cobra.Command, args []string) error {
			// Only the flag counts, so that the namespace of a kubeconfig doesn't turn the proof into a report.
			namespace := *p.kubeFlags.Namespace
			isProof := len(args) == 0 && !allNamespaces && (namespace == "" || namespace == p.installation.Namespace)
			switch {
			case !slices.Contains([]string{"", "wide", "json", "yaml"}, format):
				return fmt.Errorf("--output %q is not supported: use wide, json or yaml", truncateForError(format))
			case allNamespaces && len(args) > 0:
				return errors.New("a Service can't be found by name in all namespaces: replace -A by -n NAMESPACE")
			case isProof && format != "":
				return errors.New("--output is for the report on Services: name their namespace with -n")
			}
			c, err := p.newClusterClient()
			switch {
			case err != nil:
				return err
			case isProof:
				return p.checkInstallation(cmd.Context(), c)
			case allNamespaces:
				c.Namespace = metav1.NamespaceAll
			}
			return p.checkServices(cmd.Context(), c, strings.Join(args, ""), format)
		},
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "wide, json or yaml for the report on Services; empty: a table")
	cmd.Flags().BoolVarP(&allNamespaces, "all-namespaces", "A", false, "Report on the Services of all namespaces")
	return cmd
}

// checkServices reports on one Service, or on all if service is empty. It fails only if it can't read them.
func (p *plugin) checkServices(ctx context.Context, c *cluster.Client, service, format string) error {
	if target := cluster.ParseTarget(service); target.Kind == "Service" {
		service = target.Name
	} else if target.Kind != "" {
		presences, _, err := (&presenceListOptions{command: "check", items: "Services", target: target}).listPresences(ctx, c)
		if err != nil {
			return err
		}
		service = cmp.Or(presences[0].Spec.Servers.Service, target.Name)
	}
	found, err := report.ForProtections(ctx, c, p.installation, service)
	if err != nil {
		return err
	}
	if format == "json" || format == "yaml" {
		return output.Print(p.stdout, format, found)
	}
	fmt.Fprint(p.stdout, found.Text(format == "wide" || service != ""))
	return nil
}

func (p *plugin) checkInstallation(ctx context.Context, c *cluster.Client) error {
	api, err := check.NewClient(c.RESTConfig)
	if err != nil {
		return err
	}
	if err := check.Run(ctx, check.Config{API: api, SystemNamespace: p.installation.Namespace, Out: p.stdout}); err != nil {
		return output.Failure{Err: err}
	}
	return nil
}
