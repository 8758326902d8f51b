package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/user"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// answerWithin is how long a command waits for etcd's next answer.
const answerWithin = 10 * time.Second

func pauseCommand() *cobra.Command {
	var o etcdOptions
	var why, by string
	cmd := &cobra.Command{
		Use:   "pause",
		Short: "Stop all failovers. Works while the Kubernetes API is down",
		Long: `Stop all failovers of this Rollcall installation, until you run "rollcall resume".

Rollcall cancels failovers in progress, moves no clients, and keeps reporting the
status of servers. Heartbeat servers keep working. Clients that use the Go SDK still
leave a hung server on their own.

The command writes to etcd, so it works while the Kubernetes API is down. To exempt a
single server or Presence, use "kubectl presence pause".`,
		Example: `  kubectl exec -n rollcall-system deploy/rollcall-controller -- /rollcall pause --why "network maintenance until 04:00"`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return o.withPause(cmd.Context(), func(ctx context.Context, s *store.Store, now *record.FailoverPause) error {
				out := cmd.OutOrStdout()
				if now != nil {
					fmt.Fprintf(out, "Rollcall was already paused, %s. Nothing was changed.\n", pauseText(now))
					return nil
				}
				p := record.FailoverPause{PausedBy: by, Reason: why, Since: time.Now().UTC().Truncate(time.Second)}
				if err := s.SetPause(ctx, p); err != nil {
					return err
				}
				fmt.Fprintf(out, "Rollcall is paused, %s. It moves no clients until you run \"rollcall resume\".\n", pauseText(&p))
				return nil
			})
		},
	}
	o.flags(cmd.Flags())
	cmd.Flags().StringVar(&why, "why", "", "the `reason`, for your colleagues")
	cmd.Flags().StringVar(&by, "by", whoAmI(), "your `name`")
	return cmd
}

func resumeCommand() *cobra.Command {
	var o etcdOptions
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Allow failovers again after \"rollcall pause\"",
		Long: `Allow failovers again after "rollcall pause".

Servers and Presences with the annotation rollcall.dev/paused stay exempt. Remove that
with "kubectl presence resume".`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return o.withPause(cmd.Context(), func(ctx context.Context, s *store.Store, was *record.FailoverPause) error {
				// Do this even if was is nil, because there may be a record that can't be
				// read.
				if err := s.ClearPause(ctx); err != nil {
					return err
				}
				if was == nil {
					fmt.Fprintln(cmd.OutOrStdout(), "Rollcall wasn't paused.")
				} else {
					fmt.Fprintf(cmd.OutOrStdout(), "Rollcall moves clients again. It was paused, %s.\n", pauseText(was))
				}
				return nil
			})
		},
	}
	o.flags(cmd.Flags())
	return cmd
}

// withPause reads the present pause, and calls do with it.
func (o *etcdOptions) withPause(ctx context.Context, do func(context.Context, *store.Store, *record.FailoverPause) error) error {
	return o.connect(ctx, func(ctx context.Context, s *store.Store, wait *etcdWait) error {
		now, err := readPause(ctx, s)
		if err != nil {
			return err
		}
		wait.answered("It is unknown whether the change was made. Run the command again.")
		return do(ctx, s, now)
	})
}

// etcdWait ends a command if etcd doesn't answer for answerWithin.
type etcdWait struct {
	timer *time.Timer
	since time.Time
	// state is what the command has achieved so far, for the error.
	state string
}

func (w *etcdWait) answered(state string) {
	w.timer.Reset(answerWithin)
	w.since, w.state = time.Now(), state
}

// stop stops the time limit until answered is called, so that the command can wait for
// something else.
func (w *etcdWait) stop() { w.timer.Stop() }

// connect opens the store for do, and ends do if etcd doesn't answer.
func (o *etcdOptions) connect(ctx context.Context, do func(context.Context, *store.Store, *etcdWait) error) error {
	var c checks
	o.check(&c)
	if err := c.err(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wait := &etcdWait{timer: time.AfterFunc(answerWithin, func() { cancel(context.DeadlineExceeded) })}
	defer wait.stop()
	wait.answered("Nothing was changed.")
	s, err := o.open(ctx, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	if err == nil {
		defer func() { _ = s.Close() }()
		err = do(ctx, s, wait)
	}
	switch cause := context.Cause(ctx); {
	case err == nil:
		return nil
	case cause == nil:
		return failure{err}
	case errors.Is(cause, context.Canceled):
		return failure{fmt.Errorf("interrupted. %s", wait.state)}
	}
	return failure{fmt.Errorf("etcd at %s hasn't answered for %v. %s Check --etcd, and that most members of etcd are running (%w)",
		strings.Join(o.endpoints, ","), time.Since(wait.since).Round(100*time.Millisecond), wait.state, err)}
}

// readPause returns nil if Rollcall isn't paused.
func readPause(ctx context.Context, s *store.Store) (*record.FailoverPause, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for u := range s.WatchPause(ctx) {
		if p, ok := u.Put[record.PauseKey]; ok {
			return &p, nil
		}
		if u.Reset {
			return nil, nil
		}
	}
	return nil, errors.New("could not read from etcd whether Rollcall is paused")
}

// pauseText returns for example "since 2026-03-01 03:12:07 UTC by ann: network maintenance".
func pauseText(p *record.FailoverPause) string {
	s := "since " + p.Since.UTC().Format("2006-01-02 15:04:05 UTC")
	if p.PausedBy != "" {
		s += " by " + p.PausedBy
	}
	if p.Reason != "" {
		s += ": " + p.Reason
	}
	return s
}

// whoAmI returns user@host.
func whoAmI() string {
	name := "somebody"
	if u, err := user.Current(); err == nil && u.Username != "" {
		name = u.Username
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return name
}
