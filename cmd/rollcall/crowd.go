package main

import (
	"context"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/client/crowd"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func simulateClientsCommand() *cobra.Command {
	var o struct {
		commonOptions
		tlsClientOptions
		clientCount                  int
		clientIDPrefix, presenceName string
		serverAddresses              []string
		tokenFile                    string
		heartbeatInterval            time.Duration
		heartbeatJitter              float64
		ackTimeout                   time.Duration
		maxMissedAcks                int
		clientStartsPerSecond        float64
	}
	cmd := &cobra.Command{
		Use:   "crowd",
		Short: "Run many clients in one process, for demonstrations and tests",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c flagValidator
			o.commonOptions.validate(&c)
			o.tlsClientOptions.validate(&c)
			c.validateAddresses("servers", o.serverAddresses)
			if _, _, err := wire.ParseUserName(o.presenceName); err != nil {
				c.addErrorf("presence", "%q is not namespace/name", o.presenceName)
			}
			if err := c.err(); err != nil {
				return err
			}
			config := crowd.Config{
				Count: o.clientCount, Prefix: o.clientIDPrefix, Servers: o.serverAddresses, Presence: o.presenceName,
				Interval: o.heartbeatInterval, Jitter: o.heartbeatJitter, AckTimeout: o.ackTimeout, Misses: o.maxMissedAcks, StartRate: o.clientStartsPerSecond,
				Events: os.Stdout,
			}
			if o.tokenFile != "" {
				config.Token = client.TokenFile(o.tokenFile)
			}
			config.Logger = o.newLogger()
			var err error
			if config.Dialer, err = o.tlsDialer(config.Logger); err != nil {
				return err
			}
			clients, err := crowd.New(config)
			if err != nil {
				return err
			}
			return runComponent(cmd.Context(), func(ctx context.Context, group *errgroup.Group) error {
				o.startStatusServer(ctx, group, newMetricsRegistry()).setReadyCheck(func() error { return nil })
				group.Go(func() error { return clients.Run(ctx) })
				return nil
			})
		},
	}
	f := cmd.Flags()
	o.commonOptions.addFlags(f)
	o.tlsClientOptions.addFlags(f)
	f.IntVar(&o.clientCount, "count", 100, "number of clients")
	f.StringVar(&o.clientIDPrefix, "prefix", crowd.DefaultPrefix, "`beginning` of the client IDs. A dash and a number follow")
	f.StringVar(&o.presenceName, "presence", "", "Presence for the clients, `namespace/name`")
	f.StringSliceVar(&o.serverAddresses, "servers", nil, "`addresses` of heartbeat servers, host:port, comma separated")
	f.StringVar(&o.tokenFile, "token-file", "", "`file` with the clients' token; empty: none")
	f.DurationVar(&o.heartbeatInterval, "interval", 5*time.Second, "time between two heartbeats of a client")
	f.Float64Var(&o.heartbeatJitter, "jitter", 0.1, "send heartbeats early by up to this share of the interval; negative: never")
	f.DurationVar(&o.ackTimeout, "ack-timeout", time.Second, "how long a client waits for an answer")
	f.IntVar(&o.maxMissedAcks, "misses", 1, "number of late answers in a row after which a client leaves its server")
	f.Float64Var(&o.clientStartsPerSecond, "start-rate", 500, "number of clients to start per second")
	return cmd
}
