// Package gossip tracks which agents are alive. It uses hashicorp/memberlist, and exchanges only membership.
// The controller uses the result as one of several sources to find dead nodes.
package gossip

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// DefaultPort is the usual port of memberlist.
	DefaultPort = 7946
	// DefaultInterval is the default time between two of memberlist's own probes. Memberlist declares an
	// agent dead after suspicionTimeoutMultiplier intervals without an answer, or longer in clusters of more
	// than 10 members. In tests with 3 to 40 members, detection took 1.6 s in the median, and at most 2.5 s.
	DefaultInterval            = 400 * time.Millisecond
	suspicionTimeoutMultiplier = 2
	// retransmitMultiplier sets how often memberlist sends a message: retransmitMultiplier × log10(number of members)
	// times. Memberlist picks the receivers at random, even among members that just died. With its default of
	// 4, one of five agents missed a leave message in 3 % of tests, and considered the leaving agent dead.
	retransmitMultiplier = 10

	// joinTimeout limits an attempt to join another agent. It therefore also limits how long Run takes to
	// return.
	joinTimeout = time.Second
	// rejoinInterval is the average time between attempts to join lost agents.
	rejoinInterval = 5 * time.Second
	// isolatedRejoinInterval replaces rejoinInterval while this agent knows no other live agent.
	isolatedRejoinInterval = 500 * time.Millisecond
	// maxJoinAttemptsPerRound limits how many agents are contacted in one round of joining. One answer is enough,
	// because it lists the other members.
	maxJoinAttemptsPerRound = 3
	// gracefulLeaveTimeout is how long a stopping agent waits for its departure to be announced to the other
	// agents.
	gracefulLeaveTimeout = time.Second
)

// Config configures Gossip.
type Config struct {
	// Node is the name of this node. It also names the agent among the members.
	Node string
	// BindAddr is the IP address to listen on, for UDP and TCP. Empty means all addresses. BindPort
	// defaults to DefaultPort.
	BindAddr string
	BindPort int
	// AdvertiseAddr is the IP address at which others reach this agent. If it is empty, they use
	// BindAddr or an address of a private interface. AdvertisePort defaults to BindPort.
	AdvertiseAddr string
	AdvertisePort int
	// Key encrypts gossip messages with AES-GCM. It has 16, 24 or 32 bytes, and must be the same for all
	// agents. Without a key, messages aren't encrypted. OlderKeys are used only to decrypt, during a key
	// rotation (see Keys).
	Key       []byte
	OlderKeys [][]byte
	// Interval is the time between two probes of memberlist. Its default is DefaultInterval.
	Interval time.Duration

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

func (c *Config) validate() error {
	if c.Node == "" {
		return errors.New("gossip: no node name")
	}
	if c.Key == nil && len(c.OlderKeys) > 0 {
		return errors.New("gossip: OlderKeys without a Key")
	}
	if err := c.allKeys().validate(); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	for what, a := range map[string]string{"bind": c.BindAddr, "advertised": c.AdvertiseAddr} {
		if a != "" && net.ParseIP(a) == nil {
			return fmt.Errorf("gossip: %s address %q is not an IP address", what, a)
		}
	}
	for _, port := range []int{c.BindPort, c.AdvertisePort} {
		if port < 0 || port > 65535 {
			return fmt.Errorf("gossip: port %d is not between 1 and 65535", port)
		}
	}
	if c.BindPort == 0 {
		c.BindPort = DefaultPort
	}
	if c.AdvertisePort == 0 {
		c.AdvertisePort = c.BindPort
	}
	if c.BindAddr == "" {
		c.BindAddr = "0.0.0.0"
	}
	if c.Interval < 0 {
		return fmt.Errorf("gossip: interval %v is negative", c.Interval)
	}
	if c.Interval == 0 {
		c.Interval = DefaultInterval
	}
	return nil
}

func (c *Config) allKeys() Keys {
	if c.Key == nil {
		return nil
	}
	return append(Keys{c.Key}, c.OlderKeys...)
}

// Peer is another agent that is listed in the Kubernetes API, and so should be a member of the gossip
// cluster.
type Peer struct {
	Node    string
	Address string // "ip:port"
}

// Gossip is this agent's membership in the gossip cluster. It tracks which other agents are alive.
type Gossip struct {
	cfg        Config
	members    *memberTable
	metrics    *gossipMetrics
	keyring    *memberlist.Keyring // nil means no encryption
	memberlist atomic.Pointer[memberlist.Memberlist]

	mu           sync.Mutex
	peers        []Peer
	peersChanged chan struct{}

	skipGracefulLeave bool // set by tests to simulate a crash
}

// New validates cfg and returns a Gossip. It binds no port before Run.
func New(cfg Config) (*Gossip, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	g := &Gossip{cfg: cfg, members: newMemberTable(), peersChanged: make(chan struct{}, 1)}
	var err error
	if g.keyring, err = cfg.allKeys().newKeyring(); err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	if g.metrics, err = newMetrics(cfg.Registerer, g); err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	return g, nil
}

// Run takes part in gossip until ctx ends, and then leaves gracefully. It fails if the port is in use.
func (g *Gossip) Run(ctx context.Context) error {
	if len(g.cfg.Key) == 0 {
		g.cfg.Logger.Warn("Gossip isn't encrypted: anyone who can reach the port can send false messages", "port", g.cfg.BindPort)
	}
	// Wait for the next shared tick, because memberlist.Create starts tickers. They then fire together with the agent's
	// other periodic work, so the process wakes up less often.
	_ = timing.Sleep(ctx, time.Until(timing.NextTick(time.Now(), min(g.cfg.Interval, DefaultInterval))))
	address := net.JoinHostPort(g.cfg.BindAddr, strconv.Itoa(g.cfg.BindPort))
	sockets, err := listen(address)
	if err != nil {
		return fmt.Errorf("listen for gossip on %s: %w", address, err)
	}
	config := g.memberlistConfig()
	config.Transport = sockets
	list, err := memberlist.Create(config)
	if err != nil {
		_ = sockets.Shutdown() // memberlist may have done that
		return fmt.Errorf("start gossip on %s: %w", address, err)
	}
	sockets.start()
	g.memberlist.Store(list)
	defer g.leaveAndShutdown(list)

	// Memberlist forgets dead members. After a long network partition, the two sides would never
	// find each other again. So Run keeps joining the agents that the Kubernetes API knows.
	for {
		g.joinMissingPeers(ctx, list)
		wait := rejoinInterval
		if g.Alive() == 0 {
			wait = isolatedRejoinInterval
		}
		select {
		case <-ctx.Done():
			return nil
		case <-g.peersChanged:
		case <-time.After(timing.Jitter(wait, 0.5)):
		}
	}
}

func (g *Gossip) memberlistConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = g.cfg.Node
	c.BindAddr, c.BindPort = g.cfg.BindAddr, g.cfg.BindPort
	c.AdvertiseAddr, c.AdvertisePort = g.cfg.AdvertiseAddr, g.cfg.AdvertisePort
	c.Keyring = g.keyring
	c.ProbeInterval = g.cfg.Interval
	// If a probe gets no answer, memberlist asks other agents to probe indirectly. They also wait for
	// ProbeTimeout before they send a nack. If the nack arrives after ProbeInterval, memberlist considers
	// this agent unhealthy. So two ProbeTimeouts and the network latency must fit into ProbeInterval.
	c.ProbeTimeout = g.cfg.Interval * 3 / 8
	c.SuspicionMult = suspicionTimeoutMultiplier
	c.RetransmitMult = retransmitMultiplier
	c.TCPTimeout = joinTimeout
	// By default, memberlist refuses an agent that returns with a new address.
	c.DeadNodeReclaimTime = time.Second
	c.EnableCompression = false // messages are only tens of bytes long
	c.Events, c.Delegate, c.Ping = g.members, g.members, g.members
	c.Logger = log.New(&memberlistLogWriter{g.cfg.Logger}, "", 0)
	return c
}

// SetPeers sets the agents that should be members of the gossip cluster. Run keeps trying to contact the
// missing ones.
func (g *Gossip) SetPeers(peers []Peer) {
	g.mu.Lock()
	changed := !slices.Equal(g.peers, peers)
	g.peers = slices.Clone(peers)
	g.mu.Unlock()
	if !changed {
		return
	}
	g.members.pruneDeadMembers(peers)
	timing.Wake(g.peersChanged)
}

// joinMissingPeers tries to contact some of the peers that are missing from the gossip cluster.
func (g *Gossip) joinMissingPeers(ctx context.Context, list *memberlist.Memberlist) {
	g.mu.Lock()
	missing := slices.DeleteFunc(slices.Clone(g.peers), func(p Peer) bool {
		m, ok := g.members.get(p.Node)
		return p.Node == g.cfg.Node || ok && m.State == Alive
	})
	g.mu.Unlock()
	rand.Shuffle(len(missing), func(i, j int) { missing[i], missing[j] = missing[j], missing[i] })
	for _, p := range missing[:min(len(missing), maxJoinAttemptsPerRound)] {
		if ctx.Err() != nil {
			return
		}
		if _, err := list.Join([]string{p.Address}); err != nil {
			g.metrics.joinsTotal.WithLabelValues("failed").Inc()
			g.cfg.Logger.Debug("Can't reach an agent", "node", p.Node, "address", p.Address, "error", err)
			continue
		}
		g.metrics.joinsTotal.WithLabelValues("joined").Inc()
		return // one join is enough, because the peer lists the other members
	}
}

// leaveAndShutdown announces this agent's departure in its node metadata, and stops memberlist. It doesn't call
// memberlist's Leave, because other agents can't distinguish the leave message from a crash. If that message arrived
// first, they would also ignore the new metadata.
func (g *Gossip) leaveAndShutdown(list *memberlist.Memberlist) {
	g.memberlist.Store(nil)
	if !g.skipGracefulLeave {
		g.members.isLeaving.Store(true)
		if err := list.UpdateNode(gracefulLeaveTimeout); err != nil {
			g.cfg.Logger.Debug("Not all agents received the goodbye", "error", err)
		}
	}
	if err := list.Shutdown(); err != nil {
		g.cfg.Logger.Warn("Can't shut down gossip", "error", err)
	}
}

// ErrNotRunning is the error of Ping before and after Run.
var ErrNotRunning = errors.New("gossip is not running")

// Ping sends a direct ping to a node's agent, and returns the round-trip time. It waits for 3/8 of Config.Interval. It
// uses the address that gossip knows if the agent is alive, or if address is empty. It may be called concurrently.
func (g *Gossip) Ping(node, address string) (time.Duration, error) {
	list := g.memberlist.Load()
	if list == nil {
		return 0, ErrNotRunning
	}
	if m, ok := g.members.get(node); ok && (address == "" || m.State == Alive) {
		address = m.Address
	}
	addr, err := net.ResolveUDPAddr("udp", address)
	if err != nil {
		return 0, fmt.Errorf("ping %s: %w", node, err)
	}
	took, err := list.Ping(node, addr)
	if err != nil {
		g.metrics.pingsTotal.WithLabelValues("unanswered").Inc()
		return 0, fmt.Errorf("ping %s at %s: %w", node, address, err)
	}
	g.metrics.pingsTotal.WithLabelValues("answered").Inc()
	return took, nil
}

// Member returns what gossip knows about a node's agent, or false if it knows nothing.
func (g *Gossip) Member(node string) (Member, bool) { return g.members.get(node) }

// Alive returns the number of other agents that are alive.
func (g *Gossip) Alive() int { return g.members.countAlive(g.cfg.Node) }

// Changed returns a channel that signals when a member has joined, left, died or answered a memberlist probe.
// Several changes may cause one signal. Only one goroutine may read the channel.
func (g *Gossip) Changed() <-chan struct{} { return g.members.changed }

// Health returns the health score of memberlist for this agent. 0 is healthy.
func (g *Gossip) Health() int {
	if list := g.memberlist.Load(); list != nil {
		return list.GetHealthScore()
	}
	return 0
}
