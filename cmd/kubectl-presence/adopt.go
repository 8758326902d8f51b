package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/cluster"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/exit"
	"github.com/rollcall-dev/rollcall/controllers/owners"
	"github.com/rollcall-dev/rollcall/internal/plugin/adoption"
)

// serviceAdopter adopts Services in the namespace of its client.
type serviceAdopter struct {
	*cluster.Client
	adoption.Options
	skipConfirm, dryRun bool
	// patchFormat is "yaml" or "kustomize" if the command should only print patches for the user's manifests.
	// If it is empty, the command changes the objects in the cluster.
	patchFormat string
	// workloadWaitTimeout is how long to wait for Kubernetes to process the change of one workload.
	workloadWaitTimeout time.Duration
	// pollInterval is the time between two checks of a workload. changePropagationDelay is how long to wait
	// after a change if no status field shows when Kubernetes has processed it.
	pollInterval, changePropagationDelay time.Duration
	stdin                                io.Reader
	stdout, stderr                       io.Writer

	ownerSelectorReader *owners.Reader
}

func (p *plugin) adoptCommand() *cobra.Command {
	o := serviceAdopter{stdin: p.stdin, stdout: p.stdout, stderr: p.stderr, pollInterval: p.pollInterval, changePropagationDelay: p.changePropagationDelay}
	cmd := &cobra.Command{
		Use:   "adopt SERVICE",
		Short: "Prepare a Service, so that Rollcall can take its pods out of service",
		Long: `Add the label ` + v1alpha1.AcceptingLabel + `: "true" to the pods of a Service, then to their pod
templates, then to the selector of the Service. Rollcall can then take a pod out of
service by changing its label to "false". The Service keeps its endpoints the whole
time. The command shows all changes first, and asks.

Pods of a Deployment don't restart, and neither do those of a StatefulSet or DaemonSet
with the updateStrategy OnDelete. With RollingUpdate Kubernetes restarts them: add
--restart to allow that. If the Presence has failover.divert: ReadinessGate, the command
changes nothing, and tells you whether the pods have the readiness gate. If it was
interrupted, run it again to continue.

With --replace-liveness-probe, Rollcall restarts the pods that hang, in place of their
liveness probe. Pods that hang together stay, because they probably have a common cause.
The pods of a Presence are restarted at most failover.restart.maxPerHour times per hour.
This sets failover.restart in the Presence, and restarts all pods once. --undo restores
the probe. With both flags, it restores only that.

Your next deployment reverses the changes if your manifests don't have them. With -o, the
command prints the patches for your manifests, and changes nothing.`,
		Example: `  kubectl presence adopt web -n shop --dry-run
  kubectl presence adopt web -n shop
  kubectl presence adopt web -n shop -o kustomize
  kubectl presence adopt web -n shop --replace-liveness-probe
  kubectl presence adopt web -n shop --undo`,
		Args: exactlyOneArg("Service"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.workloadWaitTimeout <= 0 {
				return fmt.Errorf("--timeout %s must be positive, for example 5m", o.workloadWaitTimeout)
			}
			if o.patchFormat != "" && o.patchFormat != "yaml" && o.patchFormat != "kustomize" {
				return fmt.Errorf("--output %q is not supported: use yaml or kustomize", o.patchFormat)
			}
			return p.runAdopt(cmd.Context(), args[0], &o)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.Undo, "undo", false, "Remove the label from the Service, then from the pod templates, then from the pods. Restore a replaced liveness probe")
	f.BoolVar(&o.ReplaceLivenessProbe, "replace-liveness-probe", false, "Let Rollcall restart pods that hang, and remove their liveness probe. This restarts all pods once")
	f.BoolVar(&o.AllowRestart, "restart", false, "Allow changes that make Kubernetes restart the pods")
	f.BoolVar(&o.AllowLosingPodDNSNames, "drop-pod-names", false, "Allow a headless Service whose pods have DNS names: the name of a pod doesn't resolve while the pod is out of service")
	f.BoolVarP(&o.skipConfirm, "yes", "y", false, "Don't ask")
	f.StringVarP(&o.patchFormat, "output", "o", "", "Print the patches for your manifests, and change nothing: yaml, or kustomize for a kustomization.yaml")
	f.BoolVar(&o.dryRun, "dry-run", false, "Print the changes, and make none")
	f.DurationVar(&o.workloadWaitTimeout, "timeout", 5*time.Minute, "How long to wait until Kubernetes has seen the change of one workload, or has restarted its pods")
	return cmd
}

func (p *plugin) runAdopt(ctx context.Context, arg string, a *serviceAdopter) error {
	kind, name, ok := strings.Cut(arg, "/")
	if !ok {
		kind, name = "service", arg
	}
	if kind != "service" && kind != "services" && kind != "svc" || name == "" || strings.Contains(name, "/") {
		return fmt.Errorf("%q isn't the name of a Service: run kubectl presence adopt SERVICE -n NAMESPACE", arg)
	}
	c, err := p.newClusterClient()
	if err != nil {
		return err
	}
	a.Client = c
	return a.run(ctx, name)
}

// run prints the changes that a Service needs, and makes them after the user has confirmed.
func (a *serviceAdopter) run(ctx context.Context, name string) (err error) {
	if a.ownerSelectorReader, err = owners.NewReader(a.RESTConfig); err != nil {
		return err
	}
	if a.patchFormat != "" {
		return a.printManifestPatches(ctx, name)
	}
	plan, err := a.planAdoption(ctx, name)
	if err != nil {
		return err
	}
	for _, n := range plan.Notes {
		fmt.Fprintln(a.stderr, "note: "+n)
	}
	if len(plan.Steps) == 0 {
		fmt.Fprintf(a.stdout, "service/%s: nothing to change\n", name)
		return nil
	}
	fmt.Fprint(a.stdout, plan.Diff())
	if a.dryRun {
		return nil
	}
	if !a.skipConfirm {
		if err := a.confirmChanges(ctx); err != nil {
			return err
		}
	}
	for i, s := range plan.Steps {
		if err := a.applyAdoptionStep(ctx, name, s); err != nil {
			return exit.Failuref("%w. %s", err, failedAdoptionHint(plan, i, a.Undo))
		}
	}
	if a.ReplaceLivenessProbe && !a.Undo {
		fmt.Fprintf(a.stdout, "Rollcall now restarts the pods of service/%s that hang. Your next deployment reverses this if your manifests still have the liveness probe. To print the patches for them, add -o yaml (or -o kustomize)\n", name)
	}
	if !plan.ChangesAcceptingLabel() {
		return nil
	}
	if a.Undo {
		fmt.Fprintf(a.stdout, "service/%s no longer selects %s. If your manifests have the label, remove it from the Service first, and then from the pod template.\n", name, v1alpha1.AcceptingLabel)
		return nil
	}
	fmt.Fprintf(a.stdout, "service/%s now selects %s. Your next deployment reverses this if your manifests don't have it. To print the patches for them: kubectl presence adopt %s -n %s -o yaml (or -o kustomize)\n",
		name, v1alpha1.AcceptingLabel, name, a.Namespace)
	return nil
}

// planAdoption reads a Service with its pods and workloads, and returns the steps that make the Service
// select the label rollcall.dev/accepting.
func (a *serviceAdopter) planAdoption(ctx context.Context, name string) (adoption.Plan, error) {
	state, err := a.readState(ctx, name)
	if err != nil {
		return adoption.Plan{}, err
	}
	plan, err := adoption.NewPlan(state, a.Options)
	if err != nil {
		return adoption.Plan{}, exit.Failuref("%w", err)
	}
	return plan, nil
}

// confirmChanges prompts the user, and returns an error unless the answer is yes.
func (a *serviceAdopter) confirmChanges(ctx context.Context) error {
	fmt.Fprint(a.stderr, "Make these changes? [y/N] ")
	// Read stdin in a goroutine, because the read can't be cancelled. The goroutine doesn't leak, because the
	// process exits after an interrupt.
	answered := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(a.stdin).ReadString('\n')
		answered <- line
	}()
	select {
	case <-ctx.Done():
		return exit.Failuref("interrupted, nothing was changed")
	case line := <-answered:
		switch strings.ToLower(strings.TrimSpace(line)) {
		case "y", "yes":
			return nil
		}
		return exit.Failuref("nothing was changed. Answer y, or add --yes")
	}
}

// failedAdoptionHint returns advice for the user after a step of kubectl presence adopt has failed: which
// changes remain, and how to continue or undo them.
func failedAdoptionHint(plan adoption.Plan, failedStep int, undo bool) string {
	hint := "Earlier changes stay"
	if deployment := plan.DeploymentLeftPaused(failedStep); deployment != "" {
		hint += ", and " + deployment + " may be paused"
	}
	hint += ". Run the same command again to continue"
	if !undo {
		hint += ", or add --undo to reverse them"
	}
	return hint
}
