package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/adopter"
)

func (p *plugin) adoptCommand() *cobra.Command {
	o := adopter.Adopter{Stdin: p.stdin, Stdout: p.stdout, Stderr: p.stderr, PollInterval: p.pollInterval, ChangePropagationDelay: p.changePropagationDelay}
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
			if o.WorkloadWaitTimeout <= 0 {
				return fmt.Errorf("--timeout %s must be positive, for example 5m", o.WorkloadWaitTimeout)
			}
			if o.PatchFormat != "" && o.PatchFormat != "yaml" && o.PatchFormat != "kustomize" {
				return fmt.Errorf("--output %q is not supported: use yaml or kustomize", o.PatchFormat)
			}
			return p.runAdopt(cmd.Context(), args[0], &o)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.Undo, "undo", false, "Remove the label from the Service, then from the pod templates, then from the pods. Restore a replaced liveness probe")
	f.BoolVar(&o.ReplaceLivenessProbe, "replace-liveness-probe", false, "Let Rollcall restart pods that hang, and remove their liveness probe. This restarts all pods once")
	f.BoolVar(&o.AllowRestart, "restart", false, "Allow changes that make Kubernetes restart the pods")
	f.BoolVar(&o.AllowLosingPodDNSNames, "drop-pod-names", false, "Allow a headless Service whose pods have DNS names: the name of a pod doesn't resolve while the pod is out of service")
	f.BoolVarP(&o.SkipConfirm, "yes", "y", false, "Don't ask")
	f.StringVarP(&o.PatchFormat, "output", "o", "", "Print the patches for your manifests, and change nothing: yaml, or kustomize for a kustomization.yaml")
	f.BoolVar(&o.DryRun, "dry-run", false, "Print the changes, and make none")
	f.DurationVar(&o.WorkloadWaitTimeout, "timeout", 5*time.Minute, "How long to wait until Kubernetes has seen the change of one workload, or has restarted its pods")
	return cmd
}

func (p *plugin) runAdopt(ctx context.Context, arg string, a *adopter.Adopter) error {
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
	return a.Run(ctx, name)
}
