// Package agent runs on each node and observes the other nodes. It gossips with their agents, probes the
// pods and pings the agents that are assigned to it, and reports the results to the heartbeat servers. The
// controller makes the decisions.
//
// Package verdict computes which agent observes which pod or node. For nodes, and for the pods in the
// installation's namespace, agents and the controller use the same data, so they agree without messages. For all
// other pods, the controller publishes the result: see pods.ProbeTarget.
package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/agent/gossip"
	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/reporter"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// DefaultKubeletPort is the default port of the kubelet.
const DefaultKubeletPort = 10250

// Cluster provides the nodes, agents and pods that the Kubernetes API knows. It keeps the last known state
// while the API is down. Its methods don't block, and callers must not modify the results. See NewCluster.
type Cluster interface {
	Nodes() []Node
	Agents() []Peer
	Targets() []Target
	// Changed returns a channel that signals when the nodes, agents or pods have changed. Several changes
	// may cause one signal. Only one goroutine may read the channel.
	Changed() <-chan struct{}
}

// Node is a node of the cluster.
type Node struct {
	Name string
	// Zone is the failure domain. It may be empty.
	Zone string
	// Address is the node's IP address, or empty if there is none.
	Address string
}

// Peer describes the agent that runs on one node.
type Peer struct {
	Node string
	// GossipAddress is "ip:port".
	GossipAddress string
	// Ending means that the agent's pod is being deleted.
	Ending bool
}

// Target is a pod that agents probe.
type Target struct {
	prober.Target
	Node     string // Node is the node on which the pod runs.
	Presence string // Presence is the "namespace/name" of the pod's Presence.

	// assignedTurn is this agent's place among the pod's observers, if the controller has chosen them. If it
	// is zero, the agent computes the observers.
	assignedTurn metricsScrapeTurn
}

// Config configures an Agent. It needs Node, Cluster, Presence, Logger and Registerer.
type Config struct {
	// Node is the name of the node, and Zone its failure domain. Without a Zone, the agent takes it
	// from Cluster.
	Node, Zone string
	// Boot is the start time of this process, in Unix nanoseconds. The controller uses it to distinguish
	// reports sent after an agent's restart from older ones. Its default is the current time.
	Boot    int64
	Cluster Cluster
	// Servers are the "host:port" addresses of the heartbeat servers that the agent connects to first. If the
	// list is empty, the agent waits until it learns of servers from Cluster.
	Servers []string
	// Presence is the "namespace/name" of the Presence that tracks nodes. The agent sends its heartbeats for
	// this Presence, which is in Rollcall's own namespace. The servers of all Presences in that namespace are
	// heartbeat servers.
	Presence string
	// Token returns the credential that the agent presents on each connection. The credential must allow
	// sending reports. If Token is nil, the agent sends no credential.
	Token func(context.Context) (string, error)
	// TLS returns the settings for each connection to a server, so that renewed certificates are
	// used. Nil means plain TCP.
	TLS func() *tls.Config
	// Gossip configures gossip. The agent sets its fields Node, Logger and Registerer.
	Gossip gossip.Config
	// Secret reads a Secret that holds HTTP headers for probes. If it is nil, probes that need such headers
	// don't work.
	Secret GetSecret
	// KubeletPort is the kubelet's TCP port. If agents can reach it, they dial it to distinguish a dead node
	// from a dead agent. Its default is DefaultKubeletPort.
	KubeletPort int

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

func (c *Config) validate() error {
	switch {
	case c.Cluster == nil, c.Logger == nil, c.Registerer == nil:
		return errors.New("agent: Cluster, Logger and Registerer are needed")
	case c.KubeletPort < 0 || c.KubeletPort > 65535:
		return fmt.Errorf("agent: kubelet port %d is not between 1 and 65535", c.KubeletPort)
	case !wire.ValidClientID(probeClientID(c.Node, 0)):
		return fmt.Errorf("agent: node name %q is too long or invalid for the client ID %q", c.Node, probeClientID(c.Node, 0))
	}
	if _, _, err := wire.ParseUserName(c.Presence); err != nil {
		return fmt.Errorf("agent: Presence: %w", err)
	}
	if c.KubeletPort == 0 {
		c.KubeletPort = DefaultKubeletPort
	}
	if c.Boot == 0 {
		c.Boot = time.Now().UnixNano()
	}
	if c.Secret == nil {
		c.Secret = func(_ context.Context, name types.NamespacedName) (map[string][]byte, error) {
			return nil, apierrors.NewForbidden(corev1.Resource("secrets"), name.Name, errors.New("this agent reads no Secrets"))
		}
	}
	if c.Token == nil {
		c.Token = func(context.Context) (string, error) { return "", nil }
	}
	return nil
}

// Agent runs on one node. It probes pods and other nodes, and reports the results.
type Agent struct {
	cfg             Config
	stallDetector   report.StallDetector
	reportCollector *report.Collector
	gossip          *gossip.Gossip
	nodeObserver    *peerWatcher
	reporter        *reporter.Reporter

	reportEndpoints  atomic.Pointer[[]report.ServerEndpoint]
	scrapeTurnsByPod atomic.Pointer[map[string]metricsScrapeTurn]
	probers          *prober.Group // used only by the goroutine that runs applyAssignments
	secretCache      *secretCache

	// isStarved is what monitorOwnHealth last found. It signals each change on starvationChanged.
	isStarved         atomic.Bool
	starvationChanged chan struct{}
}

// New validates cfg and returns an Agent. It opens no port or connection before Run.
func New(cfg Config) (*Agent, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	a := &Agent{cfg: cfg, reportCollector: report.NewCollector(), starvationChanged: make(chan struct{}, 1)}
	a.reportEndpoints.Store(&[]report.ServerEndpoint{})
	a.scrapeTurnsByPod.Store(&map[string]metricsScrapeTurn{})
	metrics, err := prober.NewMetrics(cfg.Registerer)
	if err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	if a.secretCache, err = newSecretCache(cfg.Secret, cfg.Registerer, cfg.Logger); err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	a.probers = prober.NewGroup(prober.GroupConfig{
		BaseConfig: prober.Config{
			ClientID: func(index int) string { return probeClientID(cfg.Node, index) },
			User:     cfg.Presence, Token: cfg.Token, TLS: cfg.TLS,
			StallDetector: &a.stallDetector, Logger: cfg.Logger, Metrics: metrics,
		},
		OnObservation: func(t prober.Target, o wire.Observation) {
			a.reportCollector.SetObservation(t.Pod, t.Limits.MaxAnswerTime, withPodUID(t, withProbePortAdvice(t, o)))
		},
		OnPodRemoved: a.reportCollector.RemovePod,
		ProtocolFor:  func(t prober.Target) prober.Protocol { return probeProtocolFor(t, a.secretCache) },
		IntervalOffsetFor: func(podName string, interval time.Duration) time.Duration {
			return probeTimeOffsetFor(cfg.Node, podName, interval)
		},
		ScraperFor: func(t prober.Target, onProgress func(progress.WorkStatus)) (prober.Protocol, time.Duration) {
			return progressProbeFor(t, a.secretCache, onProgress)
		},
		ObserverIndex: func(podName string) (index, observerCount int) {
			t := (*a.scrapeTurnsByPod.Load())[podName]
			return t.observerIndex, t.observerCount
		},
	})
	err = cfg.Registerer.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "rollcall_agent_stalls_total",
		Help: "How often this agent was held up. Its observations then don't count for a moment.",
	}, func() float64 { return float64(a.stallDetector.StallCount()) }))
	if err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	cfg.Gossip.Node, cfg.Gossip.Logger, cfg.Gossip.Registerer = cfg.Node, cfg.Logger, cfg.Registerer
	a.gossip, err = gossip.New(cfg.Gossip)
	if err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	a.nodeObserver = newPeerWatcher(peerWatcherConfig{
		Gossip: a.gossip, Port: cfg.KubeletPort,
		Observe: a.reportCollector.SetSuspicion, Forget: a.reportCollector.RemoveNode,
		Stall: &a.stallDetector, Logger: cfg.Logger,
	})
	a.reporter, err = reporter.New(reporter.Config{
		Node: cfg.Node, Zone: a.zone, BootTime: cfg.Boot,
		Presence: cfg.Presence, Servers: cfg.Servers, Token: cfg.Token, TLS: cfg.TLS,
		Collector: a.reportCollector, Endpoints: func() []report.ServerEndpoint { return *a.reportEndpoints.Load() },
		StallDetector: &a.stallDetector, Logger: cfg.Logger, Registerer: cfg.Registerer,
	})
	if err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	return a, nil
}

// Run runs the agent until ctx ends. Then it leaves gossip and disconnects from the servers gracefully.
func (a *Agent) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return a.gossip.Run(ctx) })
	group.Go(func() error { return a.nodeObserver.Run(ctx) })
	group.Go(func() error { return a.reporter.Run(ctx) })
	group.Go(func() error { return a.monitorOwnHealth(ctx) })
	group.Go(func() error { return a.applyAssignments(ctx) })
	group.Go(func() error { return a.secretCache.run(ctx) })
	if k, ok := a.cfg.Cluster.(*KubeCluster); ok {
		group.Go(func() error { return k.watchProbeList(ctx, a.cfg.Node) })
	}
	return group.Wait()
}

// SetGossipKeys replaces the gossip encryption keys without a restart: see gossip.Keys.
func (a *Agent) SetGossipKeys(keys gossip.Keys) (changed bool, err error) {
	return a.gossip.SetKeys(keys)
}

// Ready returns nil once the agent has loaded the cluster's state and can send reports.
func (a *Agent) Ready() error {
	if len(a.cfg.Cluster.Nodes()) == 0 {
		return errors.New("no nodes are known yet: check the connection to the Kubernetes API")
	}
	if a.reporter.ConnectedSessions() == 0 {
		return errors.New("not connected to a heartbeat server yet")
	}
	return nil
}

// zone returns the failure domain of this node.
func (a *Agent) zone() string {
	if a.cfg.Zone != "" {
		return a.cfg.Zone
	}
	for _, n := range a.cfg.Cluster.Nodes() {
		if n.Name == a.cfg.Node {
			return n.Zone
		}
	}
	return ""
}

// probeClientID returns the client ID of probe session n. Two sessions that exist at the same time have
// different IDs.
func probeClientID(node string, n int) string { return fmt.Sprintf("probe:%s:%d", node, n%10) }
