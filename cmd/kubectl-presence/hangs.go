package main

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// hangsOptions are the flags and the argument of kubectl presence hangs.
type hangsOptions struct {
	presenceListOptions
	since string
}

func (p *plugin) hangsCommand() *cobra.Command {
	var o hangsOptions
	cmd := &cobra.Command{
		Use:   "hangs [PRESENCE]",
		Short: "List the pods that have hung, and say whether the mode Automatic would have helped",
		Long: `List the last 16 hangs of each Presence: which pod hung and for how long, how many
clients waited, why, and what Rollcall did. If the mode Automatic would have acted, say
what open connections would get, and print the command that sets that mode.

The list also has pods that Rollcall detected as Overloaded because they answered late or
failed requests.

WAITING is the most connections with a request that the pod didn't read. Requests that it
had read aren't counted. PRESENCE can also be a Service, or deploy/NAME.

You need only the permission to list Presences.`,
		Example: `  kubectl presence hangs -A --since 7d
  kubectl presence hangs web -n shop -o wide`,
		RunE: func(cmd *cobra.Command, _ []string) error { return p.printHangs(cmd.Context(), o) },
	}
	o.addFlags(cmd, "hangs")
	cmd.Flags().StringVar(&o.since, "since", "", "Leave out hangs that ended more than this `duration` ago, such as 24h or 7d")
	return cmd
}

func (p *plugin) printHangs(ctx context.Context, o hangsOptions) error {
	now := p.now()
	since, err := parseSince(o.since, now)
	if err != nil {
		return err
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
