package main

import (
	"context"

	"github.com/spf13/cobra"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/rollcall-dev/rollcall/internal/store"
)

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
			return o.runWithStore(cmd.Context(), func(ctx context.Context, s *store.Store, watchdog *etcdWatchdog) error {
				return backUpRecords(ctx, s, watchdog, cmd.OutOrStdout(), cmd.ErrOrStderr())
			})
		},
	}
	o.addFlags(cmd.Flags())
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
			// PowerShell saves the output of "rollcall backup" as UTF-16, with a byte-order mark.
			input := transform.NewReader(cmd.InOrStdin(), unicode.BOMOverride(transform.Nop))
			return o.runWithStore(cmd.Context(), func(ctx context.Context, s *store.Store, watchdog *etcdWatchdog) error {
				return restoreRecords(ctx, s, watchdog, input, cmd.ErrOrStderr())
			})
		},
	}
	o.addFlags(cmd.Flags())
	return cmd
}
