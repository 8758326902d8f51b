package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/cluster"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/exit"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/output"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/report"
)

// hangsOptions are the flags and the argument of kubectl presence hangs.
type hangsOptions struct {
	outputOptions
	presenceName, since string
	allNamespaces       bool
}

func (p *plugin) hangsCommand() *cobra.Command {
	var o hangsOptions
	cmd := &cobra.Command{
		Use:   "hangs [PRESENCE]",
		Short: "List the pods that have hung, and say whether the mode Automatic would have helped",
		Long: `List the last 16 hangs of each Presence: which pod hung and for how long, how many
clients waited, why, and what Rollcall did. If the mode Automatic would have moved the
clients, print the command that sets it.

The list also has pods that Rollcall detected as Overloaded because they answered late or
failed requests.

WAITING is the most connections with a request that the pod didn't read. Requests that it
had read aren't counted. PRESENCE can also be the name of a Service.

You need only the permission to list Presences.`,
		Example: `  kubectl presence hangs -A --since 7d
  kubectl presence hangs web -n shop -o wide`,
		Args: atMostOneArg("Presence"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				o.presenceName = strings.TrimPrefix(args[0], "presence/")
			}
			return p.printHangs(cmd.Context(), o)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&o.format, "output", "o", "", "wide, json or yaml; empty: a text for people")
	f.BoolVarP(&o.allNamespaces, "all-namespaces", "A", false, "List the hangs in all namespaces")
	f.StringVar(&o.since, "since", "", "Leave out hangs that ended more than this `duration` ago, such as 24h or 7d")
	return cmd
}

func (p *plugin) printHangs(ctx context.Context, o hangsOptions) error {
	now := p.now()
	since, err := parseSince(o.since, now)
	switch {
	case err != nil:
		return err
	case !slices.Contains([]string{"", "wide", "json", "yaml"}, o.format):
		return fmt.Errorf("--output %q is not supported: use wide, json or yaml", o.format)
	case o.allNamespaces && o.presenceName != "":
		return errors.New("a Presence can't be found by name in all namespaces: replace -A by -n NAMESPACE")
	}
	c, err := p.newClusterClient()
	if err != nil {
		return err
	}
	presences, scope, err := o.listPresences(ctx, c)
	if err != nil {
		return err
	}
	found := report.ForHangs(presences, since, now)
	if o.format == "json" || o.format == "yaml" {
		return output.Print(p.stdout, o.format, found)
	}
	if o.since != "" && found.WatchingPresences+found.OtherPresences > 0 {
		scope += " in the last " + o.since
	}
	fmt.Fprint(p.stdout, report.HangFormat{IsWide: o.format == "wide", AllNamespaces: o.allNamespaces}.Text(found, scope))
	return nil
}

// parseSince returns the time that --since names, or zero if it isn't set. It also accepts days, which Go's
// durations lack.
func parseSince(text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	d, err := time.ParseDuration(text)
	if number, isDays := strings.CutSuffix(text, "d"); isDays {
		d, err = time.ParseDuration(number + "h")
		d = min(d, math.MaxInt64/24) * 24
		if strings.Trim(number, "0123456789.") != "" {
			d = 0
		}
	}
	if err != nil || d <= 0 {
		return time.Time{}, fmt.Errorf("--since %q is not a positive duration: write 30m, 24h or 7d", truncateForError(text))
	}
	return now.Add(-d), nil
}

// listPresences returns the Presences of servers that the user asks for, and words that name them.
func (o *hangsOptions) listPresences(ctx context.Context, c *cluster.Client) (presences []v1alpha1.Presence, scope string, err error) {
	var list v1alpha1.PresenceList
	if o.allNamespaces {
		err, scope = c.WrapAPIError("listing the Presences of all namespaces", c.List(ctx, &list)), "the cluster"
	} else {
		err, scope = c.ListInNamespace(ctx, "Presences", c.Namespace, &list), "namespace "+c.Namespace
	}
	presences = slices.DeleteFunc(list.Items, func(p v1alpha1.Presence) bool { return p.Spec.Servers == nil })
	if err != nil || o.presenceName == "" {
		return presences, scope, err
	}
	presences = slices.DeleteFunc(presences, func(p v1alpha1.Presence) bool {
		return p.Name != o.presenceName && p.Spec.Servers.Service != o.presenceName
	})
	if len(presences) == 0 {
		return nil, "", exit.Failuref("there is no Presence of servers for %q in %s. Choose the namespace with -n, or list all hangs: kubectl presence hangs -A", truncateForError(o.presenceName), scope)
	}
	return presences, c.Namespace + "/" + o.presenceName, nil
}
