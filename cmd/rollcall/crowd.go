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

func crowdCommand() *cobra.Command {
	var o struct {
		common
		tlsClientOptions
		count            int
		prefix, presence string
		servers          []string
		tokenFile        string
		interval         time.Duration
		jitter           float64
		ackTimeout       time.Duration
		misses           int
		startRate        float64
	}
	cmd := &cobra.Command{
		Use:   "crowd",
		Short: "Run many clients in one process, for demonstrations and tests",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var c checks
			o.common.check(&c)
			o.tlsClientOptions.check(&c)
			c.addresses("servers", o.servers)
			if _, _, err := wire.ParseUserName(o.presence); err != nil {
				c.fail("presence", "%q is not namespace/name", o.presence)
			}
			if err := c.err(); err != nil {
				return err
			}
			config := crowd.Config{
				Count: o.count, Prefix: o.prefix, Servers: o.servers, Presence: o.presence,
				Interval: o.interval, Jitter: o.jitter, AckTimeout: o.ackTimeout, Misses: o.misses, StartRate: o.startRate,
				Events: os.Stdout,
			}
			if o.tokenFile != "" {
				config.Token = client.TokenFile(o.tokenFile)
			}
			config.Logger = o.logger()
			var err error
			if config.Dialer, err = o.dialer(config.Logger); err != nil {
				return err
			}
			clients, err := crowd.New(config)
			if err != nil {
				return err
			}
			return runPart(cmd.Context(), func(ctx context.Context, group *errgroup.Group) error {
				o.serveHTTP(ctx, group, registry()).readyWhen(func() error { return nil })
				group.Go(func() error { return clients.Run(ctx) })
				return nil
			})
		},
	}
	f := cmd.Flags()
	o.common.flags(f)
	o.tlsClientOptions.flags(f)
	f.IntVar(&o.count, "count", 100, "number of clients")
	f.StringVar(&o.prefix, "prefix", crowd.DefaultPrefix, "`beginning` of the client IDs. A dash and a number follow")
	f.StringVar(&o.presence, "presence", "", "Presence for the clients, `namespace/name`")
	f.StringSliceVar(&o.servers, "servers", nil, "`addresses` of heartbeat servers, host:port, comma separated")
	f.StringVar(&o.tokenFile, "token-file", "", "`file` with the clients' token; empty: none")
	f.DurationVar(&o.interval, "interval", 5*time.Second, "time between two heartbeats of a client")
	f.Float64Var(&o.jitter, "jitter", 0.1, "send heartbeats early by up to this share of the interval; negative: never")
	f.DurationVar(&o.ackTimeout, "ack-timeout", time.Second, "how long a client waits for an answer")
	f.IntVar(&o.misses, "misses", 1, "number of late answers in a row after which a client leaves its server")
	f.Float64Var(&o.startRate, "start-rate", 500, "number of clients to start per second")
	return cmd
}
