package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

func (p *plugin) replayCommand() *cobra.Command {
	var o output
	var n newSettings
	now := false
	cmd := &cobra.Command{
		Use:   "replay FILE | replay --now",
		Short: "Show from a recording what Rollcall saw, decided and did, or would do with other settings",
		Long: `Run the decisions of a recorded controller again, and print what it saw, which
servers and nodes it detected as failed, and what it did about them, with the reasons.

With --set or -f, print what other settings would have changed: how much earlier a
failure is found, how many clients move, and how many alarms are false. An alarm is false
if the server answers again by itself within 5 seconds.

It works without a cluster. FILE comes from "kubectl presence record" and may be
compressed with gzip. If FILE is "-", the recording is read from the standard input.

With --now, it downloads the last hour from the cluster, as "kubectl presence record" does.
Without other settings, it then says whether you can switch from Advise to Automatic.
If all servers have the mode Automatic already, it prints what happened.`,
		Example: `  kubectl presence replay incident.jsonl
  kubectl presence replay incident.jsonl --set servers.overload.answerTime=300ms
  kubectl presence replay incident.jsonl -f presence.yaml -o json
  kubectl presence replay --now`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case !now:
				return one("recording")(cmd, args)
			case len(args) > 0:
				return errors.New("use either a file or --now")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if !now {
				r, err := p.recording(args[0])
				if err != nil {
					return err
				}
				return p.replay(r, &n, &o)
			}
			r, err := p.lastHour(cmd.Context())
			if err != nil {
				return err
			}
			n.automatic = n.none() && canSwitch(r.Presences())
			return p.replay(r, &n, &o)
		},
	}
	cmd.Flags().BoolVar(&now, "now", false, "Replay the last hour of the cluster")
	o.flag(cmd)
	n.flags(cmd)
	return cmd
}

// replay prints what happened, or what new settings would have changed.
func (p *plugin) replay(r *replay.Recording, n *newSettings, o *output) error {
	c, err := n.compare(r)
	switch {
	case err != nil:
		return err
	case c != nil && o.format != "":
		return o.print(p.out, c)
	case c != nil:
		fmt.Fprint(p.out, comparisonText(c, n.String()))
	case o.format != "":
		return o.print(p.out, r.Story())
	default:
		fmt.Fprint(p.out, storyText(r.Story()))
	}
	return nil
}

// lastHour downloads what the leading controller has recorded.
func (p *plugin) lastHour(ctx context.Context) (*replay.Recording, error) {
	lines, of, err := p.download(ctx, source{since: time.Hour})
	if err != nil {
		return nil, err
	}
	defer lines.Close()
	r, err := replay.Read(lines)
	if err != nil {
		return nil, fail("the recording of controller %s can't be replayed: %w", of.Controller, err)
	}
	return r, nil
}

// recording reads a file, or the standard input if its name is "-".
func (p *plugin) recording(name string) (*replay.Recording, error) {
	from := p.in
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, fail("the recording can't be opened: %w", err)
		}
		defer file.Close()
		from = file
	} else {
		name = "the standard input"
	}
	r, err := replay.Read(from)
	if unread := (*os.PathError)(nil); errors.As(err, &unread) { // the error already names the file
		return nil, fail("the recording can't be read: %w", unread)
	} else if err != nil {
		return nil, fail("%s: %w", name, err)
	}
	return r, nil
}
