package service

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// ClientsConfig configures RunClients.
type ClientsConfig struct {
	// Kind is a key of clientKinds. Address is the ip:port of the server, or a target of gRPC. The kind scrape takes
	// several, separated by commas.
	Kind, Address string
	// Path is the path of the kinds post and fresh. A client replaces {id} with its number.
	Path  string
	Count int
	// Interval is the mean time between two requests of a client. With 0, each client sends one request at once.
	Interval time.Duration
	// RampUp spreads the first requests over this time, if it is longer than Interval.
	RampUp time.Duration
	// Backoff is how long a client waits after a failure.
	Backoff time.Duration
	// Timeout is how long the kinds post, fresh, scrape, grpc and grpc-stream wait for an answer. Zero: for ever.
	Timeout time.Duration
	// BodySize is the number of bytes in the body of the kinds post and fresh. Zero: a few.
	BodySize int
	// UploadTime is how long the kinds post and fresh take to send a body.
	UploadTime time.Duration
	// Upgrade is a protocol that each POST offers, or empty. The server must ignore it.
	Upgrade string
	// Pod is the pod at which the kind grpc-report begins.
	Pod string
	// UsesTLS applies to the kinds post and fresh. They accept any certificate.
	UsesTLS bool
	// UsesRoundRobin lets a gRPC client connect to all addresses of its target, and use them in turn.
	UsesRoundRobin bool
	// The kind retry opens Pool connections, and makes up to Attempts attempts. RetryAddresses has an ip:port for each
	// further connection, separated by commas.
	Pool, Attempts int
	RetryAddresses string
}

// clientKinds are the ways to use a server. Each function serves one client until an error, or until ctx ends.
var clientKinds = map[string]func(*client, context.Context) error{
	"post": (*client).postOnOneConnection, "fresh": (*client).postOnNewConnections, "events": (*client).getEvents, "write": (*client).writeRecords,
	"upload": (*client).uploadForEver, "grpc": (*client).callGRPC, "grpc-stream": (*client).readGRPCStreams, "grpc-report": (*client).askForReports,
	"http": (*client).useNetHTTP, "dns": (*client).lookUpOnNewSockets, "dns-socket": (*client).lookUpOnOneSocket, "retry": (*client).retryPost,
	"scrape": (*client).scrape, "streamed-post": (*client).postForEvents, "download": (*client).downloadSlowly,
}

// RunClients runs clients until ctx ends. It prints their events to out, as programs/README.md describes.
func RunClients(ctx context.Context, out io.Writer, cfg ClientsConfig) error {
	use, ok := clientKinds[cfg.Kind]
	if !ok {
		return fmt.Errorf("there is no kind of client %q", cfg.Kind)
	}
	logger, body := log.New(out, "", 0), cmp.Or(strings.Repeat("x", cfg.BodySize), "order")
	var all sync.WaitGroup
	for id := range cfg.Count {
		c := &client{ClientsConfig: cfg, id: id, log: logger, body: body}
		c.Path = strings.ReplaceAll(cfg.Path, "{id}", strconv.Itoa(id))
		all.Go(func() {
			for wait := rand.N(max(cfg.Interval, cfg.RampUp) + 1); timing.Sleep(ctx, wait) == nil; wait = cfg.Backoff {
				if err := use(c, ctx); err != nil && ctx.Err() == nil {
					c.note("fails", err)
				}
				if cfg.Interval == 0 {
					return
				}
			}
		})
	}
	all.Wait()
	return nil
}

type client struct {
	ClientsConfig
	id  int
	log *log.Logger
	// body is that of each POST.
	body string
	// records counts the records that the client has written.
	records int
}

func (c *client) note(event ...any) {
	line := strings.Join(strings.Fields(fmt.Sprintln(event...)), " ") // an error can have several lines
	c.log.Println(time.Now().UnixMilli(), c.id, line)
}

// nextDelay returns the time until the next request.
func (c *client) nextDelay() time.Duration { return c.Interval/2 + rand.N(c.Interval+1) }

// repeat sends requests until ctx ends. ask returns the name of the server.
func (c *client) repeat(ctx context.Context, ask func() (string, error)) error {
	for {
		c.note("asks")
		server, err := ask()
		wait := c.nextDelay()
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			c.note("fails", err)
			wait = c.Backoff
		default:
			c.note("gets", server)
		}
		if c.Interval == 0 || timing.Sleep(ctx, wait) != nil {
			return ctx.Err()
		}
	}
}
