package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/decision/replay"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

func (p *plugin) replayCommand() *cobra.Command {
	var o outputOptions
	fromCluster := false
	cmd := &cobra.Command{
		Use:   "replay FILE | replay --now",
		Short: "Show from a recording what Rollcall saw, decided and did",
		Long: `Print what a recorded controller saw, which servers and nodes it detected as
failed, and what it did about them, with the reasons. A last section says where today's
rules, those of this plugin, decide differently.

An alarm counts as false if the server answers again by itself within 5 seconds.

It works without a cluster. FILE comes from "kubectl presence record" and may be
compressed with gzip. If FILE is "-", the recording is read from the standard input.

With --now, it downloads the last hour from the cluster, as "kubectl presence record" does.

To see what the mode Automatic would do, use the mode Advise and "kubectl presence hangs".`,
		Example: `  kubectl presence replay incident.jsonl
  kubectl presence replay incident.jsonl -o json
  kubectl presence replay --now`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case !fromCluster:
				return exactlyOneArg("recording")(cmd, args)
			case len(args) > 0:
				return errors.New("use either a file or --now")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var r *replay.Recording
			var err error
			if fromCluster {
				r, err = p.downloadRecentRecording(cmd.Context())
			} else {
				r, err = p.readRecording(args[0])
			}
			if err != nil {
				return err
			}
			if o.format != "" {
				return output.Print(p.stdout, o.format, r.Timeline())
			}
			fmt.Fprint(p.stdout, report.FormatTimeline(r.Timeline()))
			return nil
		},
	}
	cmd.Flags().BoolVar(&fromCluster, "now", false, "Replay the last hour of the cluster")
	o.addFlag(cmd)
	return cmd
}

// downloadRecentRecording downloads and parses the last hour of the leading controller's recording.
func (p *plugin) downloadRecentRecording(ctx context.Context) (*replay.Recording, error) {
	lines, origin, err := p.downloadRecording(ctx, cluster.DownloadOptions{Lookback: time.Hour})
	if err != nil {
		return nil, err
	}
	defer lines.Close()
	r, err := replay.Read(lines)
	if err != nil {
		return nil, output.Failuref("the recording of controller %s can't be replayed: %w", origin.Controller, err)
	}
	return r, nil
}

// readRecording reads a file, or the standard input if its name is "-".
func (p *plugin) readRecording(name string) (*replay.Recording, error) {
	input := p.stdin
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, output.Failuref("the recording can't be opened: %w", err)
		}
		defer file.Close()
		input = file
	} else {
		name = "the standard input"
	}
	r, err := replay.Read(input)
	if pathErr := (*os.PathError)(nil); errors.As(err, &pathErr) { // the error already names the file
		return nil, output.Failuref("the recording can't be read: %w", pathErr)
	} else if err != nil {
		return nil, output.Failuref("%s: %w", name, err)
	}
	return r, nil
}
