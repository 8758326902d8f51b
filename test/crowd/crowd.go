// Package crowd runs many clients in one process, for demos, tests and measurements. It starts them
// at a given rate, and collects their events.
package crowd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/rollcall-dev/rollcall/client"
)

// Defaults of Config.
const (
	DefaultPrefix     = "crowd"
	DefaultInterval   = 5 * time.Second
	DefaultAckTimeout = time.Second
	DefaultMisses     = 1
	DefaultStartRate  = 500
)

const (
	// reservedFileDescriptors is how many open files stay free for the rest of the process.
	reservedFileDescriptors = 64
	// maxParallelCloses is how many clients are closed at the same time.
	maxParallelCloses = 128
)

// Config configures a Crowd. Count, Servers and Presence are required.
type Config struct {
	// Count is the number of clients. Each needs an open file.
	Count int
	// Prefix is the prefix of the client IDs, which are "<prefix>-0", "<prefix>-1" and so on. Empty:
	// DefaultPrefix.
	Prefix string

	// The following settings are passed to each client. See client.Config.
	Servers  []string
	Presence string
	Token    func(context.Context) (string, error)
	Password string
	Jitter   float64
	Dialer   func(ctx context.Context, network, address string) (net.Conn, error)
	// The following settings are passed to each client. Their defaults differ from those of client.Config.
	Interval, AckTimeout, MinAckTimeout time.Duration
	Misses                              int

	// StartRate is how many clients start per second. Zero: DefaultStartRate.
	StartRate float64
	// Events receives each client event as one line of JSON (see Line). It may be nil.
	Events io.Writer
	// OnLine is called for each event, one at a time. Nil: none.
	OnLine func(Line)
	// Registerer gets the metrics of the clients. Nil: none.
	Registerer prometheus.Registerer
	// Logger gets messages about the whole crowd, but not those of its clients. Nil: none.
	Logger *slog.Logger
}

// Line is one entry of the event log. It describes a connection event of one simulated client.
type Line struct {
	At     time.Time   `json:"at"`
	Client string      `json:"client"`
	Kind   client.Kind `json:"kind"`
	// From is the previous server, and To the new one. Each is a name, or an address if the name is unknown.
	// In a Late event, To is the server that answered late. In an Offline event, To is empty.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	// Reason is why the client left the previous server: late, broken or directed.
	Reason string `json:"reason,omitempty"`
	Error  string `json:"error,omitempty"`
}

// Snapshot is the state of a crowd.
type Snapshot struct {
	// Count is the number of clients. Started is how many have started.
	Count, Started int
	// Connected is the number of connected clients for each server, by its name or else its
	// address.
	Connected map[string]int
	// Moves is how often clients have moved to another server. MovesBy counts the same moves by reason.
	Moves   int
	MovesBy map[string]int
	// Late is how many answers were late. Offline is how often clients went offline, or couldn't
	// connect at first.
	Late, Offline int
}

// Crowd is a group of simulated clients in one process.
type Crowd struct {
	cfg Config

	mu          sync.Mutex
	clients     []*client.Client
	eventCounts Snapshot

	outputMu sync.Mutex // held while a line is written and OnLine runs
	writeErr error      // the error that stopped writing to Events
}

// New returns a Crowd. Call Run to start it. The error lists everything that is wrong in the
// Config.
func New(cfg Config) (*Crowd, error) {
	cfg.Prefix = cmp.Or(cfg.Prefix, DefaultPrefix)
	cfg.Interval = cmp.Or(cfg.Interval, DefaultInterval)
	cfg.AckTimeout = cmp.Or(cfg.AckTimeout, DefaultAckTimeout)
	cfg.Misses = cmp.Or(cfg.Misses, DefaultMisses)
	cfg.StartRate = cmp.Or(cfg.StartRate, DefaultStartRate)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("crowd config: %w", err)
	}
	return &Crowd{cfg: cfg, eventCounts: Snapshot{Count: cfg.Count, MovesBy: map[string]int{}}}, nil
}

func (c Config) validate() error {
	var errs []error
	addError := func(field, format string, args ...any) {
		errs = append(errs, fmt.Errorf(field+": "+format, args...))
	}
	if c.Count < 1 {
		addError("Count", "%d is less than 1", c.Count)
	}
	if !(c.StartRate > 0) {
		addError("StartRate", "%v is not above 0", c.StartRate)
	}
	if limit, known := openFileLimit(); known && c.Count > 0 && uint64(c.Count)+reservedFileDescriptors > limit {
		addError("Count", "%d clients need %d open files, and this process may have %d (see ulimit -n)",
			c.Count, uint64(c.Count)+reservedFileDescriptors, limit)
	}
	errs = append(errs, c.clientConfig(max(c.Count-1, 0)).Validate())
	return errors.Join(errs...)
}

// clientConfig returns the Config of client n.
func (c Config) clientConfig(n int) client.Config {
	return client.Config{
		Servers: c.Servers, Presence: c.Presence, ClientID: fmt.Sprintf("%s-%d", c.Prefix, n),
		Token: c.Token, Password: c.Password, Dialer: c.Dialer,
		Interval: c.Interval, Jitter: c.Jitter, AckTimeout: c.AckTimeout, MinAckTimeout: c.MinAckTimeout, Misses: c.Misses,
		Registerer: c.Registerer,
	}
}

// Run starts the clients. When ctx ends, it closes all of them and returns. Call it only once.
func (c *Crowd) Run(ctx context.Context) error {
	limiter := rate.NewLimiter(rate.Limit(c.cfg.StartRate), max(1, int(c.cfg.StartRate/20)))
	for n := range c.cfg.Count {
		if limiter.Wait(ctx) != nil {
			break
		}
		cfg := c.cfg.clientConfig(n)
		cfg.OnEvent = func(_ *client.Client, e client.Event) { c.handleEvent(cfg.ClientID, e) }
		cl, err := client.New(cfg)
		if err != nil {
			c.closeClients()
			return err
		}
		c.mu.Lock()
		c.clients = append(c.clients, cl)
		c.mu.Unlock()
	}
	if ctx.Err() == nil {
		c.cfg.Logger.Info("Crowd started", "clients", c.cfg.Count)
	}
	<-ctx.Done()
	c.closeClients()
	c.outputMu.Lock()
	defer c.outputMu.Unlock()
	return c.writeErr
}

func (c *Crowd) closeClients() {
	c.mu.Lock()
	clients := c.clients
	c.mu.Unlock()
	var g errgroup.Group
	g.SetLimit(maxParallelCloses)
	for _, cl := range clients {
		// Ignore errors of Close: they only mean that the server is gone.
		g.Go(func() error { _ = cl.Close(); return nil })
	}
	_ = g.Wait()
}

// handleEvent counts and writes one event.
func (c *Crowd) handleEvent(id string, e client.Event) {
	to := cmp.Or(e.Server, e.Address)
	line := Line{At: e.At, Client: id, Kind: e.Kind, From: e.Previous, To: to, Reason: e.Reason}
	if e.Err != nil {
		line.Error = e.Err.Error()
	}
	c.countEvent(e)
	c.outputMu.Lock()
	defer c.outputMu.Unlock()
	if c.cfg.Events != nil && c.writeErr == nil {
		if err := json.NewEncoder(c.cfg.Events).Encode(line); err != nil {
			c.writeErr = fmt.Errorf("write events: %w", err)
			c.cfg.Logger.Error("Events are lost from here on", "error", err)
		}
	}
	if c.cfg.OnLine != nil {
		c.cfg.OnLine(line)
	}
}

func (c *Crowd) countEvent(e client.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e.Kind {
	case client.Moved:
		c.eventCounts.Moves++
		c.eventCounts.MovesBy[e.Reason]++
	case client.Late:
		c.eventCounts.Late++
	case client.Offline:
		c.eventCounts.Offline++
	}
}

// Snapshot returns the state of the crowd.
func (c *Crowd) Snapshot() Snapshot {
	c.mu.Lock()
	s, clients := c.eventCounts, c.clients
	s.MovesBy = maps.Clone(s.MovesBy)
	c.mu.Unlock()
	s.Started, s.Connected = len(clients), map[string]int{}
	for _, cl := range clients {
		if address, server := cl.Server(); address != "" {
			s.Connected[cmp.Or(server, address)]++
		}
	}
	return s
}
