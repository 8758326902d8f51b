package main

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

func (p *plugin) recordCommand() *cobra.Command {
	var o cluster.DownloadOptions
	var hashClients bool
	cmd := &cobra.Command{
		Use:   "record",
		Short: "Download what a controller has seen and decided in the last hour",
		Long: `Write a recording of the last hour to the standard output, as JSON lines. It has
everything that the controller has seen and decided.

Each controller keeps a recording in memory. The plugin downloads that of the leader,
through the API server (you need the permission "get pods/proxy" in Rollcall's
namespace) or from --controller.

Before you share a recording, set --hash-clients. The names of pods, nodes and
Presences stay, and so do IP addresses.`,
		Example: `  kubectl presence record > incident.jsonl
  kubectl presence record --since 30m --hash-clients > incident.jsonl`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Lookback < 0 {
				return fmt.Errorf("--since %v is negative: write a duration like 30m", o.Lookback)
			}
			if f, ok := p.rawStdout.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
				return errors.New("a recording is too long for a terminal. Write it to a file: kubectl presence record > incident.jsonl")
			}
			lines, origin, err := p.downloadRecording(cmd.Context(), o)
			if err != nil {
				return err
			}
			defer lines.Close()
			if hashClients {
				err = core.RenameClients(lines, p.rawStdout, newClientIDHasher())
			} else {
				_, err = io.Copy(p.rawStdout, lines)
			}
			switch {
			case errors.Is(err, core.ErrSnapshotVersion):
				return output.Failuref("client IDs can't be hashed: %w", err)
			case err != nil:
				return output.Failuref("the recording isn't complete. You can replay what is there, or download it again (%w)", cluster.UnwrapURLError(err))
			}
			fmt.Fprint(p.stderr, origin.DownloadSummary(o))
			return nil
		},
	}
	f := cmd.Flags()
	f.DurationVar(&o.Lookback, "since", 0, "Only the last `time`, such as 30m, and up to 10 minutes more. Default: everything")
	f.BoolVar(&hashClients, "hash-clients", false, "Replace client IDs by hashes with a random key, which isn't stored. A client has the same hash in the whole recording")
	f.StringVar(&o.ControllerPodName, "replica", "", "The `pod` of another controller. Default: the leader")
	return cmd
}

// newClientIDHasher returns a function that replaces client IDs with hashes. The key is random and isn't
// stored, so hashing all possible IDs doesn't reveal the originals.
func newClientIDHasher() func(client string) string {
	key := make([]byte, sha256.Size)
	_, _ = rand.Read(key) // rand.Read never fails
	return func(client string) string {
		h := hmac.New(sha256.New, key)
		_, _ = h.Write([]byte(client))
		return "client-" + hex.EncodeToString(h.Sum(nil)[:8])
	}
}

// downloadRecording starts a download. With --controller, it needs no kubeconfig.
func (p *plugin) downloadRecording(ctx context.Context, o cluster.DownloadOptions) (io.ReadCloser, *cluster.RecordingSource, error) {
	var c *cluster.Client
	if p.installation.ControllerURL == "" {
		var err error
		if c, err = p.newClusterClient(); err != nil {
			return nil, nil, err
		}
	}
	return p.installation.DownloadRecording(ctx, c, o)
}
