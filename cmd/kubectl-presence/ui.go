package main

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericclioptions"

	"github.com/rollcall-dev/rollcall/decision/replay"
	"github.com/rollcall-dev/rollcall/plugin/ui"
)

func (p *plugin) uiCommand() *cobra.Command {
	var o ui.Server
	cmd := &cobra.Command{
		Use:   "ui [RECORDING]",
		Short: "Open a web page that shows what is wrong, and what Rollcall does about it",
		Long: `Serve a web page on this machine, and open it in your browser. The page shows the
Services, a map of their calls, and the cause of a fault. It explains the states of pods
and nodes, and can run the commands drain, pause, resume and adopt. With -n, it begins
with that namespace.

The page uses your kubeconfig, so it can do what you may do. Only programs that know its
address can use it. It makes no requests to the internet.

With a RECORDING from "kubectl presence record", the page shows that instead, and needs
no cluster.

Over SSH, the command prints how to reach the page from your computer.`,
		Example: `  kubectl presence ui -n shop
  kubectl presence ui incident.jsonl`,
		Args: atMostOneArg("recording"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.Port < 0 || o.Port > 65535 {
				return fmt.Errorf("--port %d is not a port: use 1 to 65535, or 0 for a free one", o.Port)
			}
			o.Namespace = *p.kubeFlags.Namespace
			d := p.newUIHandler(inheritedFlags(cmd))
			var err error
			if len(args) == 1 {
				var r *replay.Recording
				r, err = p.readRecording(args[0])
				d.RecordingFile, d.RecordingCache = filepath.Base(args[0]), &ui.RecordingCache{Load: func(context.Context) (*replay.Recording, error) { return r, nil }}
			} else {
				d.KubeClient, err = p.newClusterClient()
				d.RecordingCache = &ui.RecordingCache{Load: p.downloadRecentRecording, TTL: ui.RecordingCacheTTL}
			}
			if err != nil {
				return err
			}
			return o.Serve(cmd.Context(), d.Handler(), p.stdout, p.stderr)
		},
	}
	cmd.Flags().IntVar(&o.Port, "port", 0, "The port on this machine. 0: a free one")
	cmd.Flags().BoolVar(&o.NoBrowser, "no-browser", false, "Don't open a browser, only print the address")
	return cmd
}

// newUIHandler returns a back end for the page that runs commands with these flags, each on a copy of the plugin.
func (p *plugin) newUIHandler(clusterFlags []string) *ui.Backend {
	runCommand := func(ctx context.Context, args []string, out, err io.Writer) error {
		q := *p
		q.kubeFlags, q.stdout, q.stderr, q.stdin = genericclioptions.NewConfigFlags(true), out, err, strings.NewReader("")
		return q.execute(ctx, slices.Concat(args, clusterFlags))
	}
	return &ui.Backend{Installation: p.installation, Now: p.now, RunCommand: runCommand, ClusterFlags: clusterFlags}
}

// inheritedFlags returns the global flags that the user has set, such as --context. The web UI passes them on
// to the commands that it runs.
func inheritedFlags(cmd *cobra.Command) []string {
	var flags []string
	cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Changed || f.Name == "namespace" { // the page passes a namespace with each command
			return
		}
		values := []string{f.Value.String()}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values = list.GetSlice()
		}
		for _, v := range values {
			flags = append(flags, "--"+f.Name+"="+v)
		}
	})
	return flags
}
