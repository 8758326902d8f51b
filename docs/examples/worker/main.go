// Command worker is online while it runs. Others can see that it is online, what it does, and soon
// after it fails that it is gone.
//
//	worker -presence im/workers
//
// docs/mqtt-clients.md shows the volumes that its pod needs.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/client"
)

func main() {
	servers := flag.String("servers", "rollcall.rollcall-system:8883", "addresses of heartbeat servers, separated by commas")
	presence := flag.String("presence", "im/workers", "namespace/name of the Presence")
	id := flag.String("id", os.Getenv("HOSTNAME"), "client ID: the name of the pod, which must match its token")
	ca := flag.String("ca", "/var/run/rollcall/ca.crt", "file with the certificate authority of the servers")
	token := flag.String("token", "/var/run/rollcall/token", "file with this pod's token")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	tlsConfig, err := client.TrustFile(*ca)
	if err == nil {
		err = run(ctx, client.Config{
			Servers: strings.Split(*servers, ","), Presence: *presence, ClientID: *id, Interval: 5 * time.Second,
			Token: client.TokenFile(*token), TLS: tlsConfig,
		}, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
}

// run stays online until ctx ends.
func run(ctx context.Context, cfg client.Config, out io.Writer) error {
	cfg.Attributes = map[string]string{"doing": "starting"}
	cfg.OnEvent = func(_ *client.Client, e client.Event) { fmt.Fprintln(out, e.Kind, e.Server, e.Reason) }
	c, err := client.Dial(ctx, cfg)
	if err != nil {
		return err
	}
	if err := c.SetAttributes(ctx, map[string]string{"doing": "work"}); err != nil {
		return fmt.Errorf("set attributes: %w", err)
	}
	<-ctx.Done() // do the work here
	return c.Close()
}
