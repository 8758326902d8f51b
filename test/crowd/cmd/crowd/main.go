// Command crowd runs many clients of the Go SDK in one process, for the demo and the tests. It prints each of their
// events as a line of JSON.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/test/crowd"
)

func main() {
	if err := run(); err != nil && !errors.Is(err, context.Canceled) {
		fmt.Fprintln(os.Stderr, "crowd:", err)
		os.Exit(1)
	}
}

func run() error {
	config := crowd.Config{Events: os.Stdout, Logger: slog.Default()}
	flag.IntVar(&config.Count, "count", 100, "number of clients")
	flag.StringVar(&config.Prefix, "prefix", crowd.DefaultPrefix, "`beginning` of the client IDs. A dash and a number follow")
	flag.StringVar(&config.Presence, "presence", "", "Presence for the clients, `namespace/name`")
	flag.DurationVar(&config.Interval, "interval", crowd.DefaultInterval, "time between two heartbeats of a client")
	flag.Float64Var(&config.Jitter, "jitter", 0.1, "send heartbeats early by up to this share of the interval; negative: never")
	flag.DurationVar(&config.AckTimeout, "ack-timeout", crowd.DefaultAckTimeout, "how long a client waits for an answer")
	flag.IntVar(&config.Misses, "misses", crowd.DefaultMisses, "number of late answers in a row after which a client leaves its server")
	flag.Float64Var(&config.StartRate, "start-rate", crowd.DefaultStartRate, "number of clients to start per second")
	servers := flag.String("servers", "", "`addresses` of heartbeat servers, host:port, comma separated")
	tokenFile := flag.String("token-file", "", "`file` with the clients' token; empty: none")
	caFile := flag.String("tls-ca", "", "PEM `file` with the authority that signed the servers' certificates; empty: no TLS")
	serverName := flag.String("tls-server-name", "", "`name` that the servers' certificates must have; empty: the host of the address")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q: see -help", flag.Arg(0))
	}

	config.Servers = strings.FieldsFunc(*servers, func(r rune) bool { return r == ',' })
	if *tokenFile != "" {
		config.Token = client.TokenFile(*tokenFile)
	}
	if *caFile != "" {
		trusted, err := client.TrustFile(*caFile)
		if err != nil {
			return err
		}
		trusted.ServerName = *serverName
		config.Dialer = tlsDialer(trusted)
	}
	clients, err := crowd.New(config)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return clients.Run(ctx)
}

func tlsDialer(config *tls.Config) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return certificate.ClientHandshake(ctx, conn, address, config)
	}
}
