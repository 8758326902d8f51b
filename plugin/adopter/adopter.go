// Package adopter reads and changes the objects of a Service for kubectl presence adopt. Package adoption
// plans the changes.
package adopter

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// Adopter adopts Services in the namespace of its client.
type Adopter struct {
	*cluster.Client
	adoption.Options
	SkipConfirm, DryRun bool
	// PatchFormat is "yaml" or "kustomize" if the command should only print patches for the user's manifests.
	// If it is empty, the command changes the objects in the cluster.
	PatchFormat string
	// WorkloadWaitTimeout is how long to wait for Kubernetes to process the change of one workload.
	WorkloadWaitTimeout time.Duration
	// PollInterval is the time between two checks of a workload. ChangePropagationDelay is how long to wait
	// after a change if no status field shows when Kubernetes has processed it.
	PollInterval, ChangePropagationDelay time.Duration
	Stdin                                io.Reader
	Stdout, Stderr                       io.Writer

	ownerSelectorReader *kube.WorkloadReader
}

// Run prints the changes that a Service needs, and makes them after the user has confirmed.
func (a *Adopter) Run(ctx context.Context, name string) (err error) {
	if a.ownerSelectorReader, err = kube.NewWorkloadReader(a.RESTConfig); err != nil {
		return err
	}
	if a.PatchFormat != "" {
		return a.printManifestPatches(ctx, name)
	}
	plan, err := a.planAdoption(ctx, name)
	if err != nil {
		return err
	}
	for _, n := range plan.Notes {
		fmt.Fprintln(a.Stderr, "note: "+n)
	}
	if len(plan.Steps) == 0 {
		fmt.Fprintf(a.Stdout, "service/%s: nothing to change\n", name)
		return nil
	}
	fmt.Fprint(a.Stdout, plan.Diff())
	if a.DryRun {
		return nil
	}
	if !a.SkipConfirm {
		if err := a.confirmChanges(ctx); err != nil {
			return err
		}
	}
	for i, s := range plan.Steps {
		if err := a.applyAdoptionStep(ctx, name, s); err != nil {
			return output.Failuref("%w. %s", err, failedAdoptionHint(plan, i, a.Undo))
		}
	}
	if a.ReplaceLivenessProbe && !a.Undo {
		fmt.Fprintf(a.Stdout, "Rollcall now restarts the pods of service/%s that hang. Your next deployment reverses this if your manifests still have the liveness probe. To print the patches for them, add -o yaml (or -o kustomize)\n", name)
	}
	if !plan.ChangesAcceptingLabel() {
		return nil
	}
	if a.Undo {
		fmt.Fprintf(a.Stdout, "service/%s no longer selects %s. If your manifests have the label, remove it from the Service first, and then from the pod template.\n", name, v1alpha1.AcceptingLabel)
		return nil
	}
	fmt.Fprintf(a.Stdout, "service/%s now selects %s. Your next deployment reverses this if your manifests don't have it. To print the patches for them: kubectl presence adopt %s -n %s -o yaml (or -o kustomize)\n",
		name, v1alpha1.AcceptingLabel, name, a.Namespace)
	return nil
}

// planAdoption reads a Service with its pods and workloads, and returns the steps that make the Service
// select the label rollcall.dev/accepting.
func (a *Adopter) planAdoption(ctx context.Context, name string) (adoption.Plan, error) {
	state, err := a.readState(ctx, name)
	if err != nil {
		return adoption.Plan{}, err
	}
	plan, err := adoption.NewPlan(state, a.Options)
	if err != nil {
		return adoption.Plan{}, output.Failuref("%w", err)
	}
	return plan, nil
}

// confirmChanges prompts the user, and returns an error unless the answer is yes.
func (a *Adopter) confirmChanges(ctx context.Context) error {
	fmt.Fprint(a.Stderr, "Make these changes? [y/N] ")
	// Read stdin in a goroutine, because the read can't be cancelled. The goroutine doesn't leak, because the
	// process exits after an interrupt.
	answered := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(a.Stdin).ReadString('\n')
		answered <- line
	}()
	select {
	case <-ctx.Done():
		return output.Failuref("interrupted, nothing was changed")
	case line := <-answered:
		switch strings.ToLower(strings.TrimSpace(line)) {
		case "y", "yes":
			return nil
		}
		return output.Failuref("nothing was changed. Answer y, or add --yes")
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
