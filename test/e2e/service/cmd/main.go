// Command cmd runs the server or the clients of package service. hack/e2e builds an image with it:
//
//	service serve -speech grpc
//	service use -speech grpc -address chat.shop:8080 -count 300
//	service post -address web.shop:8080 -kept-alive 60 -fresh 15
//	service ask grpc 10.96.0.7:8080 15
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
	"strconv"
	"syscall"
	"time"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "service:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) > 0 && args[0] == "wait" {
		return runSubscribers(ctx, args[1:])
	}
	if len(args) > 0 && args[0] == "ask" {
		return runLibraryClients(ctx, args[1:])
	}
	flags := flag.NewFlagSet("service", flag.ContinueOnError)
	protocol := flags.String("speech", string(service.HTTP), "`protocol`: http, grpc, websocket or engine")
	control := flags.String("control", ":8081", "`address` for commands of the tests")
	var command func(context.Context, service.Protocol, net.Listener) error
	switch {
	case len(args) > 0 && args[0] == "serve":
		command = newServeCommand(flags)
	case len(args) > 0 && args[0] == "use":
		command = newClientsCommand(flags)
	case len(args) > 0 && args[0] == "post":
		command = newPostCommand(flags)
	default:
		return errors.New("the first argument must be serve, use, post, ask or wait")
	}
	if err := flags.Parse(args[1:]); err != nil {
		return err
	}
	l, err := net.Listen("tcp", *control)
	if err != nil {
		return err
	}
	return command(ctx, service.Protocol(*protocol), l)
}

// runLibraryClients runs clients of a library at its default settings.
func runLibraryClients(ctx context.Context, args []string) error {
	if len(args) != 3 {
		return errors.New("ask needs a library, an address and the number of clients")
	}
	count, err := strconv.ParseUint(args[2], 10, 16)
	if err != nil {
		return fmt.Errorf("reading the number of clients: %w", err)
	}
	return service.RunLibraryClients(ctx, os.Stdout, args[0], args[1], int(count))
}

// runSubscribers runs clients of heartbeat servers, which only subscribe and wait.
func runSubscribers(ctx context.Context, args []string) error {
	c := service.SubscriberConfig{CAFile: "/etc/rollcall/tls/ca.crt", TokenFile: "/var/run/rollcall/token", StartsPerSecond: 50}
	flags := flag.NewFlagSet("wait", flag.ContinueOnError)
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

func newServeCommand(flags *flag.FlagSet) func(context.Context, service.Protocol, net.Listener) error {
	address := flags.String("listen", ":8080", "`address` for clients and probes")
	queue := flags.Int("queue", 16, "how many connections can wait until the server accepts them")
	slow := flags.Duration("slow", 5*time.Second, "how long an answer takes in the mode slow")
	needs := flags.String("needs", "", "`host:port` of an HTTP server that must answer before each answer")
	return func(ctx context.Context, protocol service.Protocol, control net.Listener) error {
		name, err := os.Hostname()
		if err != nil {
			return err
		}
		l, err := net.Listen("tcp", *address)
		if err != nil {
			return err
		}
		if err := service.SetListenBacklog(l.(*net.TCPListener), *queue); err != nil {
			return err
		}
		return service.Serve(ctx, service.ServerConfig{Name: name, Protocol: protocol, Listener: l, ControlListener: control, SlowAnswerDelay: *slow, DependencyAddress: *needs})
	}
}

func newClientsCommand(flags *flag.FlagSet) func(context.Context, service.Protocol, net.Listener) error {
	c := service.ClientsConfig{}
	flags.StringVar(&c.Address, "address", "", "`host:port` of the service")
	flags.IntVar(&c.Count, "count", 300, "number of clients")
	flags.IntVar(&c.StartsPerSecond, "per-second", 100, "how many clients start each second")
	flags.DurationVar(&c.RequestInterval, "every", time.Second, "time between two requests of a client")
	flags.IntVar(&c.WorkUnitsPerAnswer, "units", 0, "work for each answer over HTTP (default: the server's usual amount)")
	return func(ctx context.Context, protocol service.Protocol, control net.Listener) error {
		c.Protocol, c.ControlListener = protocol, control
		return service.RunClients(ctx, c)
	}
}

func newPostCommand(flags *flag.FlagSet) func(context.Context, service.Protocol, net.Listener) error {
	c := service.PostClientsConfig{}
	flags.StringVar(&c.Address, "address", "", "`host:port` of the service")
	keptAlive := flags.Int("kept-alive", 0, "number of clients that keep their connection")
	fresh := flags.Int("fresh", 0, "number of clients that open a connection for each request")
	slow := flags.Int("slow", 0, "number of clients that ask for /slow now and then")
	flags.DurationVar(&c.RequestInterval, "every", time.Second, "mean time between two requests of a client")
	flags.DurationVar(&c.MinRetryBackoff, "backoff", 100*time.Millisecond, "shortest time that a client waits after a failure")
	return func(ctx context.Context, _ service.Protocol, control net.Listener) error {
		c.ControlListener = control
		c.ClientCountByKind = map[service.ClientKind]int{service.KeepAliveClient: *keptAlive, service.NewConnectionClient: *fresh, service.SlowRequestClient: *slow}
		return service.RunPostClients(ctx, c)
	}
}
