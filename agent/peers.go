package agent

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
	"github.com/rollcall-dev/rollcall/agent/suspicion"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file observes the nodes that are assigned to this agent. It pings their agents, dials their ports,
// and reports the node states that agent/suspicion derives.

// peerGossip is what a peerWatcher needs from *gossip.Gossip.
type peerGossip interface {
	// Ping waits for an answer from a node's agent. It returns an error if none arrives in time.
	Ping(node, address string) (time.Duration, error)
	Member(node string) (gossip.Member, bool)
	Changed() <-chan struct{}
}

// watchedPeer is a node to observe.
type watchedPeer struct {
	Node string
	// Agent is the gossip address of the node's agent, "ip:port". If it is empty, the address that gossip has
	// learned is used.
	Agent string
	// Ending means that the agent's pod is being deleted. The agent may then be silent although the
	// node is fine.
	Ending bool
	// Address is the IP address of the node. It may be empty.
	Address string
}

// dialAddress returns the address of a port on the target. It is empty if that port can't be dialed.
func (t *watchedPeer) dialAddress(port suspicion.DialPort, kubeletPort int) string {
	switch {
	case port == suspicion.GossipPort && !t.Ending:
		return t.Agent
	case port == suspicion.KubeletPort && t.Address != "":
		return net.JoinHostPort(t.Address, strconv.Itoa(kubeletPort))
	}
	return ""
}

// peerWatcherConfig configures a peerWatcher.
type peerWatcherConfig struct {
	Gossip peerGossip
	// Port is the kubelet's port, which the peerWatcher dials to check whether a node is alive.
	Port int
	// Dial connects to an address. Its default uses TCP.
	Dial func(ctx context.Context, address string) error

	// Observe is called when the state of a node has changed, and Forget when a node with a known
	// state is no longer a target, or this process starves. All calls come from one goroutine.
	// They must not block.
	Observe func(node string, s wire.Suspicion)
	Forget  func(node string)

	// Stall detects stalls of this process. All loops of the process share it.
	Stall  *report.StallDetector
	Logger *slog.Logger
}

// peerWatcher pings and dials a set of nodes, and reports changes of their state.
type peerWatcher struct {
	cfg                peerWatcherConfig
	pingAndDialResults chan pingOrDialResult
	done               chan struct{}
	wg                 sync.WaitGroup

	mu             sync.Mutex
	targets        map[string]watchedPeer
	targetsChanged chan struct{}

	trackedNodes map[string]*trackedNode // by node name; only Run uses it
}

type trackedNode struct {
	*suspicion.NodeTracker
	target            watchedPeer
	lastReportedState wire.NodeState
}

// pingOrDialResult is the outcome of a ping or a TCP dial.
type pingOrDialResult struct {
	node            *trackedNode
	isPing          bool
	wasPingAnswered bool
	port            suspicion.DialPort
	dialResult      suspicion.DialResult
	sentAt          time.Time
}

// newPeerWatcher returns a peerWatcher without targets.
func newPeerWatcher(cfg peerWatcherConfig) *peerWatcher {
	if cfg.Dial == nil {
		cfg.Dial = dialTCP
	}
	return &peerWatcher{
		cfg:                cfg,
		pingAndDialResults: make(chan pingOrDialResult, 16),
		done:               make(chan struct{}),
		targetsChanged:     make(chan struct{}, 1),
		trackedNodes:       map[string]*trackedNode{},
	}
}

// SetTargets replaces the nodes to observe.
func (r *peerWatcher) SetTargets(targets []watchedPeer) {
	byNode := make(map[string]watchedPeer, len(targets))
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
	timing.Wake(r.targetsChanged)
}

// Run observes the targets until ctx ends.
func (r *peerWatcher) Run(ctx context.Context) error {
	defer r.wg.Wait()
	defer close(r.done)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		wakeAt := r.nextPingOrDialAt()
		if wakeAt.IsZero() {
			timer.Stop()
		} else {
			timer.Reset(time.Until(wakeAt))
		}
		var ev *pingOrDialResult
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-r.targetsChanged:
			r.syncTargets(time.Now())
		case <-r.cfg.Gossip.Changed():
		case e := <-r.pingAndDialResults:
			ev = &e
		}
		now := time.Now()
		if r.cfg.Stall.CheckForStall(wakeAt, now) {
			r.cfg.Logger.Debug("Reporter loop was stalled", "late", now.Sub(wakeAt))
			for _, s := range r.trackedNodes {
				s.RecordProcessStall(now)
			}
		}
		if r.cfg.Stall.IsStarved(now) {
			r.suspend(now)
			continue
		}
		if ev != nil {
			r.recordResult(*ev, now)
		}
		for _, s := range r.trackedNodes {
			r.checkNode(ctx, s, now)
		}
	}
}

// suspend withdraws the states of all nodes, and postpones their pings and dials.
func (r *peerWatcher) suspend(now time.Time) {
	for node, s := range r.trackedNodes {
		s.Suspend(now)
		if s.lastReportedState != "" {
			s.lastReportedState = ""
			r.cfg.Forget(node)
		}
	}
}

// nextPingOrDialAt returns when the next ping or dial is due, or zero if none is scheduled.
func (r *peerWatcher) nextPingOrDialAt() time.Time {
	var next time.Time
	for _, s := range r.trackedNodes {
		ping, dial := s.NextPingAndDialTimes()
		next = timing.Earliest(next, ping, dial)
	}
	return next
}

// syncTargets adds and removes tracked nodes, so that there is one for each target.
func (r *peerWatcher) syncTargets(now time.Time) {
	r.mu.Lock()
	targets := maps.Clone(r.targets)
	r.mu.Unlock()
	for node, s := range r.trackedNodes {
		if _, ok := targets[node]; !ok {
			delete(r.trackedNodes, node)
			if s.lastReportedState != "" {
				r.cfg.Forget(node)
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(targets)) {
		if s, ok := r.trackedNodes[node]; ok {
			previous := s.target
			s.target = targets[node]
			for port := range suspicion.NumDialPorts {
				if previous.dialAddress(port, r.cfg.Port) != s.target.dialAddress(port, r.cfg.Port) {
					s.ResetPort(port)
				}
			}
			continue
		}
		r.trackedNodes[node] = &trackedNode{NodeTracker: suspicion.NewNodeTracker(now, rand.N(suspicion.PortCheckInterval/4)), target: targets[node]}
	}
}

func (r *peerWatcher) recordResult(e pingOrDialResult, now time.Time) {
	if r.trackedNodes[e.node.target.Node] != e.node {
		return // the node is no longer a target
	}
	if e.isPing {
		e.node.RecordPingResult(e.wasPingAnswered, e.sentAt, now)
	} else {
		e.node.RecordDialResult(e.port, e.dialResult, e.sentAt, now)
	}
}

// checkNode starts the ping and dials that are due for one node, and reports a change of its state.
func (r *peerWatcher) checkNode(ctx context.Context, s *trackedNode, now time.Time) {
	if m, ok := r.cfg.Gossip.Member(s.target.Node); ok {
		s.RecordGossipAck(m.Answered, now) // Record the answer before the gossip state, because the agent may have left since it answered.
		s.RecordGossipState(m.State == gossip.Lost, m.State == gossip.Left, now)
	}
	ping, dial := s.NextPingAndDialTimes()
	if !ping.After(now) {
		s.RecordPingSent(now)
		r.startPing(s, now)
	}
	if !dial.IsZero() && !dial.After(now) {
		s.RecordDialStarted(now)
		r.startDials(ctx, s, now)
	}
	if current, ok := s.Suspicion(); ok && current.State != s.lastReportedState {
		if s.lastReportedState != "" || current.State != wire.NodeAlive {
			r.cfg.Logger.Info("State of a node changed", "node", s.target.Node, "from", s.lastReportedState, "to", current.State, "detail", current.Detail)
		}
		s.lastReportedState = current.State
		if _, port, err := net.SplitHostPort(s.target.Agent); current.State == wire.NodeUDPBlocked && err == nil {
			current.Detail = "UDP port " + port
		}
		r.cfg.Observe(s.target.Node, current)
	}
}

func (r *peerWatcher) startPing(s *trackedNode, now time.Time) {
	node, address := s.target.Node, s.target.Agent
	r.wg.Go(func() {
		_, err := r.cfg.Gossip.Ping(node, address)
		if errors.Is(err, gossip.ErrNotRunning) {
			return // no ping was sent
		}
		r.sendResult(pingOrDialResult{node: s, isPing: true, wasPingAnswered: err == nil, sentAt: now})
	})
}

// startDials dials all ports of the node concurrently.
func (r *peerWatcher) startDials(ctx context.Context, s *trackedNode, now time.Time) {
	for port := range suspicion.NumDialPorts {
		address := s.target.dialAddress(port, r.cfg.Port)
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
			r.sendResult(pingOrDialResult{node: s, port: port, dialResult: classifyDialError(err), sentAt: now})
		})
	}
}

func (r *peerWatcher) sendResult(e pingOrDialResult) {
	select {
	case r.pingAndDialResults <- e:
	case <-r.done:
	}
}

func dialTCP(ctx context.Context, address string) error {
	d := net.Dialer{KeepAlive: -1}
	c, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", address, err)
	}
	return c.Close()
}

// classifyDialError returns what the result of a dial shows about the remote node.
func classifyDialError(err error) suspicion.DialResult {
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
	return suspicion.DialInconclusive
}
