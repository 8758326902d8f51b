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

// etcdResponseTimeout is how long a command waits for each response from etcd.
const etcdResponseTimeout = 10 * time.Second

func pauseCommand() *cobra.Command {
	var o etcdOptions
	var reason, pausedBy string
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
			return o.runWithFailoverPause(cmd.Context(), func(ctx context.Context, s *store.Store, current *record.FailoverPause) error {
				out := cmd.OutOrStdout()
				if current != nil {
					fmt.Fprintf(out, "Rollcall was already paused, %s. Nothing was changed.\n", formatFailoverPause(current))
					return nil
				}
				p := record.FailoverPause{PausedBy: pausedBy, Reason: reason, Since: time.Now().UTC().Truncate(time.Second)}
				if err := s.SetPause(ctx, p); err != nil {
					return err
				}
				fmt.Fprintf(out, "Rollcall is paused, %s. It moves no clients until you run \"rollcall resume\".\n", formatFailoverPause(&p))
				return nil
			})
		},
	}
	o.addFlags(cmd.Flags())
	cmd.Flags().StringVar(&reason, "why", "", "the `reason`, for your colleagues")
	cmd.Flags().StringVar(&pausedBy, "by", currentUserAtHost(), "your `name`")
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
			return o.runWithFailoverPause(cmd.Context(), func(ctx context.Context, s *store.Store, current *record.FailoverPause) error {
				// Clear the pause even if current is nil, because etcd may have a record that can't be
				// decoded.
				if err := s.ClearPause(ctx); err != nil {
					return err
				}
				if current == nil {
					fmt.Fprintln(cmd.OutOrStdout(), "Rollcall wasn't paused.")
				} else {
					fmt.Fprintf(cmd.OutOrStdout(), "Rollcall moves clients again. It was paused, %s.\n", formatFailoverPause(current))
				}
				return nil
			})
		},
	}
	o.addFlags(cmd.Flags())
	return cmd
}

// runWithFailoverPause opens the store, reads the record that rollcall pause writes, and passes it to the
// callback. The record is nil if Rollcall isn't paused.
func (o *etcdOptions) runWithFailoverPause(ctx context.Context, do func(context.Context, *store.Store, *record.FailoverPause) error) error {
	return o.runWithStore(ctx, func(ctx context.Context, s *store.Store, watchdog *etcdWatchdog) error {
		current, err := readFailoverPause(ctx, s)
		if err != nil {
			return err
		}
		watchdog.reset("It is unknown whether the change was made. Run the command again.")
		return do(ctx, s, current)
	})
}

// etcdWatchdog cancels a command if etcd doesn't respond for etcdResponseTimeout.
type etcdWatchdog struct {
	timer       *time.Timer
	lastResetAt time.Time
	// progressNote describes what the command has done so far, for the error message.
	progressNote string
}

func (w *etcdWatchdog) reset(progressNote string) {
	w.timer.Reset(etcdResponseTimeout)
	w.lastResetAt, w.progressNote = time.Now(), progressNote
}

// stop suspends the watchdog until the next reset, so that the command can wait for something other than
// etcd.
func (w *etcdWatchdog) stop() { w.timer.Stop() }

// runWithStore opens the etcd store and passes it to the callback. It cancels the callback's context if etcd
// stops responding.
func (o *etcdOptions) runWithStore(ctx context.Context, do func(context.Context, *store.Store, *etcdWatchdog) error) error {
	var c flagValidator
	o.validate(&c)
	if err := c.err(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := &etcdWatchdog{timer: time.AfterFunc(etcdResponseTimeout, func() { cancel(context.DeadlineExceeded) })}
	defer watchdog.stop()
	watchdog.reset("Nothing was changed.")
	s, err := o.openStore(ctx, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	if err == nil {
		defer func() { _ = s.Close() }()
		err = do(ctx, s, watchdog)
	}
	switch cause := context.Cause(ctx); {
	case err == nil:
		return nil
	case cause == nil:
		return commandError{err}
	case errors.Is(cause, context.Canceled):
		return commandError{fmt.Errorf("interrupted. %s", watchdog.progressNote)}
	}
	return commandError{fmt.Errorf("etcd at %s hasn't answered for %v. %s Check --etcd, and that most members of etcd are running (%w)",
		strings.Join(o.endpoints, ","), time.Since(watchdog.lastResetAt).Round(100*time.Millisecond), watchdog.progressNote, err)}
}

// readFailoverPause returns the current pause from etcd, or nil if Rollcall isn't paused.
func readFailoverPause(ctx context.Context, s *store.Store) (*record.FailoverPause, error) {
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

// formatFailoverPause describes when, by whom and why failover was paused, for example "since 2026-03-01
// 03:12:07 UTC by ann: network maintenance".
func formatFailoverPause(p *record.FailoverPause) string {
	s := "since " + p.Since.UTC().Format("2006-01-02 15:04:05 UTC")
	if p.PausedBy != "" {
		s += " by " + p.PausedBy
	}
	if p.Reason != "" {
		s += ": " + p.Reason
	}
	return s
}

func currentUserAtHost() string {
	name := "somebody"
	if u, err := user.Current(); err == nil && u.Username != "" {
		name = u.Username
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return name
}
