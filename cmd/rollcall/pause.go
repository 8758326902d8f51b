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

func pauseCommand() *cobra.Command {
	var o etcdOptions
	var reason, pausedBy string
	cmd := &cobra.Command{
		Use:   "pause",
		Short: "Stop all failovers. Works while the Kubernetes API is down",
		Long: `Stop all failovers of this Rollcall installation, until you run "rollcall resume".

Rollcall cancels failovers in progress, and puts back in service every pod that you
haven't drained. It moves no clients, and keeps reporting the status of servers.
Heartbeat servers keep working. Clients that use the Go SDK still leave a hung server
on their own.

The command writes to etcd, so it works while the Kubernetes API is down. To exempt a
single server or Presence, use "kubectl presence pause".`,
		Example: `  kubectl exec -n rollcall-system deploy/rollcall-controller -- /rollcall pause --why "network maintenance until 04:00"`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return o.runWithFailoverPause(cmd.Context(), func(ctx context.Context, s *store.Store, current *record.FailoverPause) error {
				out := cmd.OutOrStdout()
				if current != nil {
					fmt.Fprintf(out, "Rollcall was already paused, %s. Nothing was changed.\n", formatPause(current))
					return nil
				}
				p := record.FailoverPause{PausedBy: pausedBy, Reason: reason, Since: time.Now().UTC().Truncate(time.Second)}
				if err := s.SetPause(ctx, p); err != nil {
					return err
				}
				fmt.Fprintf(out, "Rollcall is paused, %s. It moves no clients until you run \"rollcall resume\".\n", formatPause(&p))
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
					fmt.Fprintf(cmd.OutOrStdout(), "Rollcall moves clients again. It was paused, %s.\n", formatPause(current))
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
		current, err := readPause(ctx, s)
		if err != nil {
			return err
		}
		watchdog.Reset("It is unknown whether the change was made. Run the command again.")
		return do(ctx, s, current)
	})
}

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
	watchdog := newEtcdWatchdog(cancel)
	defer watchdog.Stop()
	watchdog.Reset("Nothing was changed.")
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
		return commandError{fmt.Errorf("interrupted. %s", watchdog.ProgressNote)}
	}
	return commandError{fmt.Errorf("etcd at %s hasn't answered for %v. %s Check --etcd, and that most members of etcd are running (%w)",
		strings.Join(o.endpoints, ","), time.Since(watchdog.LastResetAt).Round(100*time.Millisecond), watchdog.ProgressNote, err)}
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
