package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

const pauseWithoutAPIHelp = `
This sets an annotation through the Kubernetes API, for one Presence or one pod. To
stop everything at once, or while the Kubernetes API is down, run "rollcall pause" in a
controller pod. It writes to etcd directly.`

func (p *plugin) pauseCommand() *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "pause PRESENCE | pause pod/NAME",
		Short: "Stop Rollcall from acting on a Presence or on one server",
		Long: `Set the annotation rollcall.dev/paused on a Presence or on one server's pod. Rollcall
still reports its state, and takes no action on it. This cancels Failovers in progress,
and puts the pods back in service, unless you have drained them.
` + pauseWithoutAPIHelp,
		Example: `  kubectl presence pause servers -n im --why "load test until 04:00"
  kubectl presence pause pod/server-2 -n im`,
		Args: exactlyOneArg("Presence or pod"),
		RunE: func(cmd *cobra.Command, args []string) error {
			value := cmp.Or(reason, "true")
			return p.setPausedAnnotation(cmd.Context(), args[0], &value)
		},
	}
	cmd.Flags().StringVar(&reason, "why", "", "The reason, which the annotation keeps")
	return cmd
}

func (p *plugin) resumeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "resume PRESENCE | resume pod/NAME",
		Short: "Undo pause",
		Long: `Remove the annotation rollcall.dev/paused from a Presence or from one server's pod.
` + pauseWithoutAPIHelp + `
"rollcall resume" undoes that.`,
		Example: `  kubectl presence resume servers -n im`,
		Args:    exactlyOneArg("Presence or pod"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return p.setPausedAnnotation(cmd.Context(), args[0], nil)
		},
	}
}

// setPausedAnnotation sets rollcall.dev/paused on the object that arg names. It removes the annotation if
// value is nil.
func (p *plugin) setPausedAnnotation(ctx context.Context, arg string, value *string) error {
	kind, name, ok := strings.Cut(arg, "/")
	if !ok {
		kind, name = "presence", arg
	}
	c, err := p.newClusterClient()
	if err != nil {
		return err
	}
	var object client.Object
	switch kind {
	case "presence", "presences", "prs":
		kind, object = "presence", &v1alpha1.Presence{}
	case "pod", "pods", "po":
		kind, object = "pod", &corev1.Pod{}
	}
	if object == nil || name == "" || strings.Contains(name, "/") {
		return fmt.Errorf("%q is neither a Presence nor a pod: write PRESENCE or pod/NAME, and set the namespace with -n", arg)
	}
	key := client.ObjectKey{Namespace: c.Namespace, Name: name}
	kindAndName := kind + "/" + name
	if err := c.Get(ctx, key, object); cluster.IsObjectNotFound(err) {
		return output.Failuref("there is no %s %s in namespace %s. Choose the namespace with -n, or list what is there: kubectl get presences,pods -n %s", kind, name, c.Namespace, c.Namespace)
	} else if err != nil {
		return p.wrapPauseError(c, "reading "+kindAndName, err)
	}
	oldValue, paused := object.GetAnnotations()[v1alpha1.PausedAnnotation]
	reason := ""
	if oldValue != "" && oldValue != "true" {
		reason = " (" + output.SingleLine(oldValue) + ")"
	}
	switch {
	case paused && value != nil:
		fmt.Fprintf(p.stdout, "%s is already paused%s\n", kindAndName, reason)
		return nil
	case !paused && value == nil:
		fmt.Fprintf(p.stdout, "%s isn't paused\n", kindAndName)
		return nil
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"annotations": map[string]any{v1alpha1.PausedAnnotation: value},
	}})
	if err != nil {
		return output.Failure{Err: err}
	}
	if err := c.Patch(ctx, object, client.RawPatch(types.MergePatchType, patch)); err != nil {
		return p.wrapPauseError(c, "annotating "+kindAndName, err)
	}
	if value == nil {
		fmt.Fprintf(p.stdout, "%s resumed%s\n", kindAndName, reason)
		return nil
	}
	fmt.Fprintf(p.stdout, "%s paused: Rollcall takes no action on it. To resume: kubectl presence resume %s -n %s\n", kindAndName, strings.TrimPrefix(kindAndName, "presence/"), c.Namespace)
	report.PrintCancelledFailovers(ctx, p.stderr, c, object)
	return nil
}

// wrapPauseError is WrapAPIError for pause and resume. If the Kubernetes API is unreachable, it adds how to
// pause Rollcall without the API.
func (p *plugin) wrapPauseError(c *cluster.Client, operation string, err error) error {
	err = c.WrapAPIError(operation, err)
	if errors.As(err, new(cluster.UnreachableError)) {
		return output.Failuref(`%w. To stop everything without the Kubernetes API, run "rollcall pause" in a controller pod`, err)
	}
	return err
}
