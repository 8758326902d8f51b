// Package peers observes the nodes that are assigned to this agent. It pings their agents, and
// reports what internal/agent/suspicion concludes.
package peers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/internal/agent/suspicion"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Gossip is what a Reporter needs from *gossip.Gossip.
type Gossip interface {
	// Ping waits for an answer. It returns an error if there is none in time.
	Ping(node, address string) (time.Duration, error)
	Member(node string) (gossip.Member, bool)
	Changed() <-chan struct{}
}

// Target is a node to observe.
type Target struct {
	Node string
	// Agent is the address at which the node's agent gossips, "ip:port". If it is empty, gossip
	// must know it.
	Agent string
	// Ending means that the agent's pod is being deleted. The agent may then be silent although the
	// node is fine.
	Ending bool
	// Address is the IP address of the node. It may be empty.
	Address string
}

// at returns the address to connect to. It is empty if this way can't be used.
func (t *Target) at(w suspicion.DialPort, kubelet int) string {
	switch {
	case w == suspicion.GossipPort && !t.Ending:
		return t.Agent
	case w == suspicion.KubeletPort && t.Address != "":
		return net.JoinHostPort(t.Address, strconv.Itoa(kubelet))
	}
	return ""
}

// Config configures a Reporter.
type Config struct {
	Gossip Gossip
	// Port is the port of the kubelet: see suspicion.DialPort.
	Port int
	// Dial connects to an address. Its default uses TCP.
	Dial func(ctx context.Context, address string) error

	// Observe is called when the state of a node has changed, and Forget when a node with a known
	// state is no longer a target. All calls come from one goroutine. They must not block.
	Observe func(node string, s wire.Suspicion)
	Forget  func(node string)

	// Stall is shared by all loops of the process.
	Stall  *pausedetector.Detector
	Logger *slog.Logger
}

// Reporter observes a set of nodes.
type Reporter struct {
	cfg    Config
	events chan event
	done   chan struct{}
	wg     sync.WaitGroup

	mu      sync.Mutex
	targets map[string]Target
	fresh   chan struct{} // targets have changed; has room for one element

	subjects map[string]*subject // only Run uses them
}

type subject struct {
	*suspicion.NodeTracker
	target Target
	told   wire.NodeState
}

// event is the end of a ping, or of an attempt to connect.
type event struct {
	subject  *subject
	ping     bool
	answered bool
	way      suspicion.DialPort
	contact  suspicion.DialResult
	sent     time.Time
}

// New returns a Reporter without targets.
func New(cfg Config) *Reporter {
	if cfg.Dial == nil {
		cfg.Dial = dial
	}
	return &Reporter{
		cfg:      cfg,
		events:   make(chan event, 16),
		done:     make(chan struct{}),
		fresh:    make(chan struct{}, 1),
		subjects: map[string]*subject{},
	}
}

// SetTargets replaces the nodes to observe.
func (r *Reporter) SetTargets(targets []Target) {
	byNode := make(map[string]Target, len(targets))
	for _, t := range targets {
		byNode[t.Node] = t
	}
	r.mu.Lock()
	same := maps.Equal(byNode, r.targets)
	r.targets = byNode
	r.mu.Unlock()
	if same {
		return
	}
	timing.Wake(r.fresh)
}

// Run observes the targets until ctx ends.
func (r *Reporter) Run(ctx context.Context) error {
	defer r.wg.Wait()
	defer close(r.done)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		due := r.due()
		if due.IsZero() {
			timer.Stop()
		} else {
			timer.Reset(time.Until(due))
		}
		var ev *event
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-r.fresh:
			r.adopt(time.Now())
		case <-r.cfg.Gossip.Changed():
		case e := <-r.events:
			ev = &e
		}
		now := time.Now()
		if r.cfg.Stall.CheckForPause(due, now) {
			r.cfg.Logger.Debug("Reporter loop was stalled", "late", now.Sub(due))
			for _, s := range r.subjects {
				s.RecordPause(now)
			}
		}
		if ev != nil {
			r.take(*ev, now)
		}
		for _, s := range r.subjects {
			r.step(ctx, s, now)
		}
	}
}

// due returns when Run must act next. Zero means that it only waits for events.
func (r *Reporter) due() time.Time {
	var due time.Time
	for _, s := range r.subjects {
		ping, dial := s.NextPingAndDial()
		due = timing.Earliest(due, ping, dial)
	}
	return due
}

// adopt adds and removes subjects, so that there is one for each target.
func (r *Reporter) adopt(now time.Time) {
	r.mu.Lock()
	targets := maps.Clone(r.targets)
	r.mu.Unlock()
	for node, s := range r.subjects {
		if _, ok := targets[node]; !ok {
			delete(r.subjects, node)
			if s.told != "" {
				r.cfg.Forget(node)
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(targets)) {
		if s, ok := r.subjects[node]; ok {
			was := s.target
			s.target = targets[node]
			for w := range suspicion.NumPorts {
				if was.at(w, r.cfg.Port) != s.target.at(w, r.cfg.Port) {
					s.ResetPort(w)
				}
			}
			continue
		}
		r.subjects[node] = &subject{NodeTracker: suspicion.NewNodeTracker(now, rand.N(suspicion.PortCheckInterval/4)), target: targets[node]}
	}
}

func (r *Reporter) take(e event, now time.Time) {
	if r.subjects[e.subject.target.Node] != e.subject {
		return // it is no longer a target
	}
	if e.ping {
		e.subject.RecordPingResult(e.answered, e.sent, now)
	} else {
		e.subject.RecordDialResult(e.way, e.contact, e.sent, now)
	}
}

// step does what is due for one node, and reports changes.
func (r *Reporter) step(ctx context.Context, s *subject, now time.Time) {
	if m, ok := r.cfg.Gossip.Member(s.target.Node); ok {
		s.RecordGossipAck(m.Answered, now) // must come first: the agent may have said goodbye after this answer
		s.RecordGossipState(m.State == gossip.Lost, m.State == gossip.Left, now)
	}
	ping, dial := s.NextPingAndDial()
	if !ping.After(now) {
		s.RecordPingSent(now)
		r.ping(s, now)
	}
	if !dial.IsZero() && !dial.After(now) {
		s.RecordDialStarted(now)
		r.dial(ctx, s, now)
	}
	if w, ok := s.Suspicion(); ok && w.State != s.told {
		if s.told != "" || w.State != wire.NodeAlive {
			r.cfg.Logger.Info("State of a node changed", "node", s.target.Node, "from", s.told, "to", w.State, "detail", w.Detail)
		}
		s.told = w.State
		if _, port, err := net.SplitHostPort(s.target.Agent); w.State == wire.NodeNoUDP && err == nil {
			w.Detail = "UDP port " + port
		}
		r.cfg.Observe(s.target.Node, w)
	}
}

func (r *Reporter) ping(s *subject, now time.Time) {
	node, address := s.target.Node, s.target.Agent
	r.wg.Go(func() {
		_, err := r.cfg.Gossip.Ping(node, address)
		if errors.Is(err, gossip.ErrNotRunning) {
			return // no ping was sent
		}
		r.send(event{subject: s, ping: true, answered: err == nil, sent: now})
	})
}

// dial tries to connect to the node in every way at once.
func (r *Reporter) dial(ctx context.Context, s *subject, now time.Time) {
	for w := range suspicion.NumPorts {
		address := s.target.at(w, r.cfg.Port)
		if address == "" {
			continue
		}
		r.wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, suspicion.DialTimeout)
			defer cancel()
			err := r.cfg.Dial(ctx, address)
			if errors.Is(ctx.Err(), context.Canceled) {
				return
			}
			r.send(event{subject: s, way: w, contact: contact(err), sent: now})
		})
	}
}

func (r *Reporter) send(e event) {
	select {
	case r.events <- e:
	case <-r.done:
	}
}

func dial(ctx context.Context, address string) error {
	d := net.Dialer{KeepAlive: -1}
	c, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", address, err)
	}
	return c.Close()
}

// contact turns the result of an attempt to connect into a sign of life, or the lack of one.
func contact(err error) suspicion.DialResult {
	var ne net.Error
	switch {
	case err == nil:
		return suspicion.DialAccepted
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ECONNRESET):
		return suspicion.DialRefused
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.EHOSTDOWN),
		errors.As(err, &ne) && ne.Timeout():
		return suspicion.DialNoAnswer
	}
	return suspicion.DialUnknown
}
