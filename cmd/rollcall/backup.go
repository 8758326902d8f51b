package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/internal/plaintext"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// saved is one line of a backup. Exactly one field is set.
type saved struct {
	Pause  *record.FailoverPause `json:"pause,omitempty"`
	Client *store.Tombstone      `json:"client,omitempty"`
	// End is set in the last line, to the number of clients in the backup.
	End *int `json:"end,omitempty"`
}

func backupCommand() *cobra.Command {
	var o etcdOptions
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Print the records of offline clients, and whether Rollcall is paused",
		Long: `Print a backup as lines of JSON: the records of offline clients, and whether
Rollcall is paused.

Only etcd has these records. Running servers, agents and controllers write all
others again after etcd has lost its data. Restore the backup with "rollcall restore".`,
		Example: `  kubectl exec -n rollcall-system deploy/rollcall-controller -- /rollcall backup > rollcall.jsonl`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			p := newProgress(cmd.ErrOrStderr())
			return o.connect(cmd.Context(), func(ctx context.Context, s *store.Store, wait *etcdWait) error {
				out := json.NewEncoder(cmd.OutOrStdout())
				pause, err := readPause(ctx, s)
				if err != nil {
					return err
				}
				paused := "Rollcall isn't paused."
				if pause != nil {
					paused = "Rollcall is paused, " + pauseText(pause) + "."
					if err := out.Encode(saved{Pause: pause}); err != nil {
						return err
					}
				}
				clients := 0
				read := func() { wait.answered("The backup is incomplete.") }
				if err := s.Tombstones(ctx, read, func(t store.Tombstone) error {
					clients++
					p.update("Saved %d clients", clients)
					return out.Encode(saved{Client: &t})
				}); err != nil {
					return err
				}
				p.print("Saved %d offline clients. %s", clients, paused)
				return out.Encode(saved{End: &clients})
			})
		},
	}
	o.flags(cmd.Flags())
	return cmd
}

func restoreCommand() *cobra.Command {
	var o etcdOptions
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Write a backup to etcd, without overwriting newer records",
		Long: `Read a backup from standard input and write it to etcd.

Records that already exist in etcd are newer and stay. If the backup was made during a
pause, Rollcall is paused again. You can restore while Rollcall is running, and repeat
the command.`,
		Example: `  kubectl exec -i -n rollcall-system deploy/rollcall-controller -- /rollcall restore < rollcall.jsonl`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r := restorer{lines: json.NewDecoder(plaintext.NewReader(cmd.InOrStdin())), progress: newProgress(cmd.ErrOrStderr())}
			return o.connect(cmd.Context(), func(ctx context.Context, s *store.Store, wait *etcdWait) error {
				r.store, r.wait = s, wait
				return r.run(ctx)
			})
		},
	}
	o.flags(cmd.Flags())
	return cmd
}

// restorer reads a backup and writes it to etcd in batches.
type restorer struct {
	lines         *json.Decoder
	store         *store.Store
	wait          *etcdWait
	progress      *progress
	batch         []store.Tombstone
	read, written int
}

func (r *restorer) run(ctx context.Context) error {
	paused := "The backup has no pause."
	for n := 1; ; n++ {
		var line saved
		r.wait.stop() // reading the input may take any time
		err := r.lines.Decode(&line)
		done := r.read - len(r.batch)
		r.wait.answered(fmt.Sprintf("Processed %d clients. Run the command again to restore the others.", done))
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			if err := r.flush(ctx); err != nil {
				return err
			}
			return fmt.Errorf("the backup is incomplete: its last lines are missing. Restored %d of its %d clients", r.written, r.read)
		case err != nil:
			return fmt.Errorf("line %d is not from a backup (%w). Processed the %d clients before it", n, err, done)
		case line.Pause != nil:
			if paused, err = r.pause(ctx, *line.Pause); err != nil {
				return err
			}
		case line.Client != nil:
			r.batch, r.read = append(r.batch, *line.Client), r.read+1
			if len(r.batch) == store.MaxBatch {
				if err := r.flush(ctx); err != nil {
					return err
				}
			}
		case line.End != nil:
			if err := r.flush(ctx); err != nil {
				return err
			}
			others := ""
			if r.written < r.read {
				others = " The others have newer records, or have expired."
			}
			r.progress.print("Restored %d of %d clients.%s %s", r.written, r.read, others, paused)
			return nil
		default:
			return fmt.Errorf("line %d is from a newer version of rollcall: restore the backup with the version that made it", n)
		}
	}
}

func (r *restorer) pause(ctx context.Context, p record.FailoverPause) (string, error) {
	now, err := readPause(ctx, r.store)
	if err != nil {
		return "", err
	}
	if now != nil {
		return "Rollcall was already paused, " + pauseText(now) + ".", nil
	}
	return "Rollcall is paused again, " + pauseText(&p) + `. To end the pause, run "rollcall resume".`, r.store.SetPause(ctx, p)
}

func (r *restorer) flush(ctx context.Context) error {
	written, err := r.store.Bury(ctx, r.batch)
	if err != nil {
		return err
	}
	r.written += written
	r.batch = r.batch[:0]
	r.progress.update("Processed %d clients", r.read)
	return nil
}

// progress prints how far a long command is, at most every two seconds.
type progress struct {
	to   io.Writer
	last time.Time
}

func newProgress(to io.Writer) *progress { return &progress{to, time.Now()} }

func (p *progress) print(format string, args ...any) { fmt.Fprintf(p.to, format+"\n", args...) }

func (p *progress) update(format string, args ...any) {
	if now := time.Now(); now.Sub(p.last) >= 2*time.Second {
		p.last = now
		p.print(format+" …", args...)
	}
}
