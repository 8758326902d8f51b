// Command service runs the server or the clients of package service:
//
//	service serve -protocol grpc
//	service ask -kind post -address 10.96.0.7:8080 -count 15
//	service wait -address rollcall:8883 -user im/apps -count 500 -keepalive 60
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	commands := map[string]func(context.Context, *flag.FlagSet, []string) error{"serve": serve, "ask": runClients, "wait": runSubscribers}
	err := errors.New("the first argument must be serve, ask or wait")
	if len(os.Args) > 1 && commands[os.Args[1]] != nil {
		err = commands[os.Args[1]](ctx, flag.NewFlagSet(os.Args[1], flag.ContinueOnError), os.Args[2:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "service:", err)
		os.Exit(1)
	}
}

func serve(ctx context.Context, flags *flag.FlagSet, args []string) (err error) {
	var c service.ServerConfig
	flags.StringVar(&c.Protocol, "protocol", "http", "http, grpc or engine")
	flags.StringVar(&c.DependencyAddress, "needs", "", "`host:port` of an HTTP server that must answer before each answer")
	flags.StringVar(&c.Callee.Address, "calls", "", "`ip:port` of a Service to which the server passes each request on")
	flags.StringVar(&c.Callee.Protocol, "calls-over", "grpc", "the protocol of that Service: http or grpc")
	wiring := flags.String("wiring", "", "`directory` in which a file with this pod's name lists a pod of that Service for each connection")
	flags.DurationVar(&c.WorkTime, "work-time", 0, "how long each request, call or stream takes")
	shutdown := flags.String("shutdown", "abrupt", "abrupt, or graceful to finish the running requests at SIGTERM")
	address := flags.String("listen", ":8080", "`host:port` on which the server listens")
	queue := flags.Int("queue", 128, "how many connections can wait until the server accepts them")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if c.Name, err = os.Hostname(); err != nil {
		return err
	}
	c.IsGraceful = *shutdown == "graceful"
	c.FaultFile = filepath.Join(os.Getenv("FAULTS"), c.Name)
	c.Callee.WiringFile = filepath.Join(*wiring, c.Name)
	if c.Listener, err = net.Listen("tcp", *address); err != nil {
		return err
	}
	if err := service.SetListenBacklog(c.Listener.(*net.TCPListener), *queue); err != nil {
		return err
	}
	return service.Serve(ctx, c)
}

func runClients(ctx context.Context, flags *flag.FlagSet, args []string) error {
	var c service.ClientsConfig
	flags.StringVar(&c.Kind, "kind", "post", "post, fresh, retry, events, write, upload, download, http, scrape, grpc, grpc-stream, grpc-report, dns or dns-socket")
	flags.StringVar(&c.Address, "address", "", "`ip:port` of the server, or a target of gRPC. The kind scrape takes several, separated by commas")
	flags.StringVar(&c.Path, "path", "/work", "`path` of the POSTs. A client replaces {id} with its number")
	flags.StringVar(&c.Pod, "pod", "", "the `pod` at which the kind grpc-report begins")
	flags.IntVar(&c.Count, "count", 1, "number of clients")
	flags.DurationVar(&c.Interval, "every", time.Second, "mean time between two requests of a client. With 0s, it sends only one")
	flags.DurationVar(&c.RampUp, "ramp-up", 0, "the time over which the clients start")
	flags.DurationVar(&c.Backoff, "backoff", 100*time.Millisecond, "how long a client waits after a failure")
	flags.DurationVar(&c.Timeout, "timeout", 0, "how long a POST, a scrape or a gRPC call waits for its answer. With 0s, it waits for ever")
	flags.IntVar(&c.BodySize, "body", 0, "the number of `bytes` in the body of a POST")
	flags.DurationVar(&c.UploadTime, "upload-time", 0, "how long it takes to send the body of a POST")
	flags.StringVar(&c.Upgrade, "upgrade", "", "a protocol that each POST offers")
	flags.IntVar(&c.Pool, "pool", 1, "how many connections the kind retry opens first")
	flags.IntVar(&c.Attempts, "attempts", 3, "how often the kind retry sends its POST")
	flags.StringVar(&c.RetryAddresses, "retry-addresses", "", "the `ip:port,...` to which the kind retry connects in turn when its pool is empty")
	flags.BoolVar(&c.UsesTLS, "tls", false, "send the POSTs over TLS")
	flags.BoolVar(&c.UsesRoundRobin, "round-robin", false, "spread the gRPC calls over all addresses of the target")
	if err := flags.Parse(args); err != nil {
		return err
	}
	return service.RunClients(ctx, os.Stdout, c)
}

// runSubscribers runs clients of heartbeat servers, which only subscribe and wait.
func runSubscribers(ctx context.Context, flags *flag.FlagSet, args []string) error {
	c := service.SubscriberConfig{CAFile: "/etc/rollcall/tls/ca.crt", TokenFile: "/var/run/rollcall/token", StartsPerSecond: 50}
	flags.StringVar(&c.Address, "address", "", "`host:port` of the heartbeat servers")
	flags.StringVar(&c.ClientIDPrefix, "name", "patient", "prefix of the client IDs")
	flags.StringVar(&c.User, "user", "", "`namespace/name` of their Presence")
	flags.IntVar(&c.Count, "count", 500, "number of clients")
	flags.IntVar(&c.KeepAliveSeconds, "keepalive", 60, "keepalive in `seconds`")
	if err := flags.Parse(args); err != nil {
		return err
	}
	return service.RunSubscribers(ctx, c)
}
