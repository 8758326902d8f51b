package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

func (p *plugin) whyCommand() *cobra.Command {
	var o outputOptions
	var allNamespaces bool
	cmd := &cobra.Command{
		Use:   "why [SERVER | SERVICE]",
		Short: "Name the faulty pod in a namespace or a Service, or explain the state of one server",
		Long: `Without SERVER, say what is wrong in the namespace. The first line names the root cause.
Then follow the evidence, what Rollcall does, the pods that only suffer from the fault,
and the next step. Tables have at most 12 rows.

Of several faults, the worst comes first. A fault that makes other pods wait is worse than
one that doesn't. Then the symptom decides: down, hangs, fails requests, slow. A fault
comes later if it is over a minute old and its pod is out of service, and last if its
status is out of date.

-o json and -o yaml have everything:

  summary            The first line of the text.
  faults             The root causes, the worst first. Empty if Rollcall sees none.
  faults[].culprit   Its namespace, presence, service, pod, symptom, since and outOfService,
                     if known. A server that isn't a troubled pod has dependency instead.
  faults[].callers   The pods that only suffer from it, each with its tier and waitsFor.
                     Tier 1 calls the culprit.
  faults[].stale     True if the controller can't tell whether the fault lasts.
  faults[].evidence, actions, nextStep, command
                     The sections of the text. Their wording can change.
  warnings           Why the report may be incomplete or out of date, and which Presences
                     of nodes or clients aren't healthy.

With a SERVICE, or with svc/NAME, deploy/NAME or sts/NAME, look only at these pods and at
what they wait for.

With SERVER, print its state, the reports of its observers, when the state will
change, and whether Rollcall moves the server's clients. Also print its last hangs,
its Failovers, and the command that reads its saved stacks, even if the pod is gone.

The role "view" in the namespace is enough. A faulty pod in another namespace is only
named if you may view that one too. The observers' current reports come from a
controller, through the API server (you need "list pods" and "get pods/proxy" in
Rollcall's namespace) or from --controller.`,
		Example: `  kubectl presence why -n shop
  kubectl presence why -A
  kubectl presence why deploy/web -n shop
  kubectl presence why server-2 -n im
  kubectl presence why im/server-2 -o yaml`,
		Args: atMostOneArg("server"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && allNamespaces {
				return errors.New("a server can't be found by name in all namespaces: replace -A by -n NAMESPACE")
			}
			c, err := p.newClusterClient()
			switch {
			case err != nil:
				return err
			case len(args) > 0:
				return p.explainArg(cmd.Context(), c, args[0], o.format)
			case allNamespaces:
				return p.printDiagnosis(cmd.Context(), c, report.Scope{}, o.format)
			}
			return p.printDiagnosis(cmd.Context(), c, report.Scope{Namespace: c.Namespace}, o.format)
		},
	}
	o.addFlag(cmd)
	cmd.Flags().BoolVarP(&allNamespaces, "all-namespaces", "A", false, "Look for faults in all namespaces")
	return cmd
}

// explainArg prefers a pod to a Service of the same name.
func (p *plugin) explainArg(ctx context.Context, c *cluster.Client, arg, format string) error {
	target := cluster.ParseTarget(arg)
	var podErr error
	if target.Kind == "" {
		podErr = p.printPod(ctx, c, arg, format)
		if !errors.As(podErr, new(cluster.NoSuchPodError)) {
			return podErr
		}
	}
	o := presenceListOptions{command: "why", items: "faults", target: target}
	presences, _, err := o.listPresences(ctx, c)
	if err != nil {
		return cmp.Or(podErr, err)
	}
	return p.printDiagnosis(ctx, c, report.Scope{Namespace: c.Namespace, Presences: namesOf(presences)}, format)
}

func (p *plugin) printDiagnosis(ctx context.Context, c *cluster.Client, scope report.Scope, format string) error {
	r, err := report.ForScope(ctx, c, p.installation, scope, p.now())
	if err != nil {
		return err
	}
	if format != "" {
		return output.Print(p.stdout, format, r)
	}
	fmt.Fprint(p.stdout, r.FormatText())
	return nil
}

func (p *plugin) printPod(ctx context.Context, c *cluster.Client, arg, format string) error {
	key, err := c.ParsePodArg(arg)
	if err != nil {
		return err
	}
	r, err := report.ForPod(ctx, c, p.installation, key)
	if err != nil {
		return err
	}
	if format != "" {
		return output.Print(p.stdout, format, r)
	}
	fmt.Fprint(p.stdout, r.FormatText(p.now()))
	return nil
}
