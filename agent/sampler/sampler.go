// Package sampler reads what the kernel of this node knows about the servers on it, except
// heartbeat servers. It counts their connections, and finds out whether the servers accept and read
// them (internal/severer/sockethealth). For that it enters the network namespaces of their pods. From the pods'
// cgroups it learns what keeps them from running, such as a CPU limit, and how much of that limit
// they use (internal/severer/cgroup).
//
// It reports changes to the heartbeat servers, as agents do, under the name that
// wire.KernelObserver returns. It changes nothing in any pod. It runs in the process of the
// severer, because that has the privileges.
package sampler

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/agent/internal/reporter"
	"github.com/rollcall-dev/rollcall/agent/sever"
	"github.com/rollcall-dev/rollcall/internal/agent/report"
	"github.com/rollcall-dev/rollcall/internal/probe/pausedetector"
	"github.com/rollcall-dev/rollcall/internal/severer/cgroup"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Config configures a Sampler. All fields are needed except TLS, Zone, Namespaces and Cgroups.
type Config struct {
	// Node is the node on which the sampler runs, and Zone its failure domain.
	Node, Zone string
	// Cluster knows the servers on the node.
	Cluster Cluster
	// Namespaces is the directory where the container runtime mounts the network namespaces of
	// pods. Its default is /run/netns.
	Namespaces string
	// Cgroups is the directory where the node's cgroups are mounted, of version 1 or 2. Without it,
	// the sampler doesn't look at cgroups.
	Cgroups string
	// CannotClose means that the kernel of this node can't close connections.
	CannotClose bool
	// Presence is the Presence of nodes for which the sampler reports, "namespace/name". Servers
	// are addresses of heartbeat servers to connect to first, "host:port".
	Presence string
	Servers  []string
	// Token returns the credential for each connection. It must name Node, and needs the permission
	// to report.
	Token func(context.Context) (string, error)
	// TLS returns the settings for each connection to a heartbeat server. Nil means plain TCP.
	TLS func() *tls.Config

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

func (c *Config) validate() error {
	switch {
	case c.Node == "":
		return errors.New("sampler: Node is needed: the name of the node that it runs on")
	case c.Cluster == nil || c.Token == nil || c.Logger == nil || c.Registerer == nil:
		return errors.New("sampler: Cluster, Token, Logger and Registerer are needed")
	case len(c.Servers) == 0:
		return errors.New("sampler: Servers is needed: an address of the heartbeat servers, host:port")
	}
	if _, _, err := wire.ParseUserName(c.Presence); err != nil {
		return fmt.Errorf("sampler: Presence: %w", err)
	}
	if c.Namespaces == "" {
		c.Namespaces = "/run/netns"
	}
	return nil
}

// Cluster is the state of the Kubernetes API. It keeps the last known state while the API is down.
// Its methods don't block, and callers must not change what they return.
type Cluster interface {
	// Targets returns the servers on this node, sorted by name.
	Targets() []Target
	// Observers returns the addresses of the pods that probe servers. Their connections don't count
	// as clients.
	Observers() map[netip.Addr]bool
	// Moving reports whether any server of a Presence is currently losing its clients.
	Moving(presence types.NamespacedName) bool
	// Doubted reports whether the status of a server is Suspect or worse.
	Doubted(server string) bool
	// Awaited reports whether the controller needs this sampler to judge a server, because it is
	// doubted and no agent on another node can probe it.
	Awaited(server string) bool
	// Changed receives an element after Targets or Awaited have changed. Several changes may cause
	// one element. Only one goroutine may read it.
	Changed() <-chan struct{}
}

// Sampler observes the servers on one node.
type Sampler struct {
	cfg      Config
	board    *report.Collector
	reporter *reporter.Reporter
	enter    func(ctx context.Context, addresses []netip.Addr) (namespace, error)
	cgroups  fs.FS // nil if they can't be read
	stall    pausedetector.Detector
	looks    prometheus.Counter
	servers  *prometheus.GaugeVec
	strained *prometheus.GaugeVec

	mu   sync.Mutex
	said map[string]wire.Observation // the last observation of each watched server
}

// words are the values of the label word in the metrics.
var words = []wire.ProbeResult{wire.ProbeOK, wire.ProbeWorkersBusy, wire.ProbeAcceptQueueFull, wire.ProbeInputUnread, wire.ProbeUnanswered, wire.ProbePortClosed, wire.ProbeSocketsUnreadable}

// New checks cfg. It does nothing else before Run.
func New(cfg Config) (*Sampler, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Sampler{
		cfg: cfg, board: report.NewCollector(), said: map[string]wire.Observation{},
		enter: func(ctx context.Context, addresses []netip.Addr) (namespace, error) {
			conn, err := sever.Enter(ctx, cfg.Namespaces, addresses)
			if err != nil {
				return nil, err
			}
			return conn, nil
		},
		looks: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_kernel_looks_total", Help: "How often the severer has looked at the connections of servers on its node.",
		}),
		servers: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "rollcall_kernel_servers", Help: "Servers on this node, by what the kernel reports.",
		}, []string{"word"}),
		strained: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "rollcall_kernel_strained_servers", Help: "Servers on this node that are kept from running, by cause.",
		}, []string{"kind"}),
	}
	for _, word := range words {
		s.servers.WithLabelValues(string(word))
	}
	for _, kind := range cgroup.PressureKinds {
		s.strained.WithLabelValues(string(kind))
	}
	stalls := prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "rollcall_kernel_stalls_total",
		Help: "How often the severer was held up. Its reports then don't count for 3 s.",
	}, func() float64 { return float64(s.stall.PauseCount()) })
	for _, c := range []prometheus.Collector{s.looks, s.servers, s.strained, stalls} {
		if err := cfg.Registerer.Register(c); err != nil {
			return nil, fmt.Errorf("sampler: %w", err)
		}
	}
	var err error
	s.reporter, err = reporter.New(reporter.Config{
		Node: wire.KernelObserver(cfg.Node), Zone: func() string { return cfg.Zone }, BootTime: time.Now().UnixNano(),
		Presence: cfg.Presence, Servers: cfg.Servers, Token: cfg.Token, TLS: cfg.TLS,
		Collector: s.board, Endpoints: func() []report.ServerEndpoint { return nil },
		Logger: cfg.Logger, Registerer: cfg.Registerer,
	})
	if err != nil {
		return nil, fmt.Errorf("sampler: %w", err)
	}
	return s, nil
}

// ReportSweep reports what this node's severer has done about another node. About this node, it reports
// whether the severer could do that.
func (s *Sampler) ReportSweep(node string, sweep wire.SweepReport) {
	s.board.SetSuspicion(node, wire.Suspicion{State: wire.NodeSweep, Sweep: sweep})
}

// ForgetSweep takes the report about a node back.
func (s *Sampler) ForgetSweep(node string) { s.board.RemoveNode(node) }

// Run observes and reports until ctx ends.
func (s *Sampler) Run(ctx context.Context) error {
	if _, err := os.ReadDir(s.cfg.Namespaces); err != nil {
		s.cfg.Logger.Warn("Can't read the network namespaces of pods, so connections on this node aren't counted",
			"directory", s.cfg.Namespaces, "error", err)
	}
	if s.cfg.Cgroups != "" {
		s.cgroups = os.DirFS(s.cfg.Cgroups)
		if err := cgroup.CheckMounted(s.cgroups); err != nil {
			s.cgroups = nil
			s.cfg.Logger.Warn("Can't read the cgroups of pods, so Rollcall doesn't notice what keeps servers on this node from running",
				"directory", s.cfg.Cgroups, "error", err)
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.reporter.Run(ctx) })
	group.Go(func() error { return s.follow(ctx) })
	return group.Wait()
}

// follow runs one watch per server.
func (s *Sampler) follow(ctx context.Context) error {
	type running struct {
		target Target
		stop   context.CancelFunc
		done   chan struct{}
		wake   chan<- struct{}
	}
	now := map[string]running{}
	end := func(server string) {
		r := now[server]
		r.stop()
		<-r.done
		delete(now, server)
	}
	defer func() {
		for server := range now {
			end(server)
		}
	}()
	for {
		wanted := map[string]bool{}
		for _, t := range s.cfg.Cluster.Targets() {
			wanted[t.Server] = true
			if r, there := now[t.Server]; there {
				if r.target.equal(t) {
					if s.cfg.Cluster.Awaited(t.Server) {
						timing.Wake(r.wake)
					}
					continue
				}
				end(t.Server)
			}
			watching, stop := context.WithCancel(ctx)
			w := s.watch(t)
			r := running{target: t, stop: stop, done: make(chan struct{}), wake: w.wake}
			now[t.Server] = r
			go func() {
				defer close(r.done)
				w.run(watching)
			}()
		}
		for server := range now {
			if !wanted[server] {
				end(server)
				s.forget(server)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.cfg.Cluster.Changed():
		}
	}
}

func (s *Sampler) watch(t Target) *watch {
	w := &watch{
		target: t, enter: s.enter, spared: s.cfg.Cluster.Observers,
		moving:  func() bool { return s.cfg.Cluster.Moving(t.Presence) },
		doubted: func() bool { return s.cfg.Cluster.Doubted(t.Server) },
		awaited: func() bool { return s.cfg.Cluster.Awaited(t.Server) }, wake: make(chan struct{}, 1),
		log: s.cfg.Logger, looks: s.looks.Inc, woke: s.woke,
		tell: func(o wire.Observation) { s.tell(t.Server, o) },
	}
	if s.cgroups != nil {
		w.open = func(t Target) (cgroups, error) {
			pod, err := cgroup.Open(s.cgroups, string(t.UID), t.Containers)
			if err != nil {
				return nil, err
			}
			return pod, nil
		}
	}
	return w
}

// woke updates whether the reports of this process count. They don't for a while after a stall.
// Each watch calls it before it looks at anything, and often enough to notice the end of that time.
func (s *Sampler) woke(due, now time.Time) {
	s.mu.Lock() // otherwise an older result could replace a newer one
	defer s.mu.Unlock()
	s.stall.CheckForPause(due, now)
	s.board.SetHealth(s.stall.HealthPenalty(now))
}

func (s *Sampler) tell(server string, o wire.Observation) {
	o.CannotClose = s.cfg.CannotClose
	s.board.SetObservation(server, 0, o)
	s.mu.Lock()
	defer s.mu.Unlock()
	if was, known := s.said[server]; known {
		s.count(was, -1)
	}
	s.count(o, 1)
	s.said[server] = o
}

func (s *Sampler) forget(server string) {
	s.board.RemoveServer(server)
	s.mu.Lock()
	defer s.mu.Unlock()
	if was, known := s.said[server]; known {
		s.count(was, -1)
		delete(s.said, server)
	}
}

// count adds by to the metrics for an observation.
func (s *Sampler) count(o wire.Observation, by float64) {
	s.servers.WithLabelValues(string(o.Result)).Add(by)
	if o.Pressure.Kind != "" {
		s.strained.WithLabelValues(o.Pressure.Kind).Add(by)
	}
}
