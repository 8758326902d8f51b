// Package sampler reads what the kernel of this node knows about the watched pods on it, except heartbeat servers:
//
//   - It enters the network namespaces of their pods, counts their connections, and finds input that they don't read
//     (severer/meter).
//   - It reads which requests wait, and how the others have ended (severer/outcomes).
//   - If unusually many requests wait, it looks for a hung application behind a proxy in the pod (severer/backend).
//   - It reads from the pods' cgroups what keeps them from running, such as a CPU limit, and how much of that limit
//     they use (severer/cgroup).
//   - If connections wait in a pod with several processes, it checks whether one of the processes hangs
//     (severer/hungprocess).
//   - It finds out whether callers send their users to a pod's own address (severer/origin).
//   - While a pod may hang, it looks for the cause (severer/hangcause).
//
// The sampler reports changes to the heartbeat servers, as agents do, under a separate observer name for the
// node's kernel. It changes nothing in any pod. It runs in the process of the severer, which has the
// privileges.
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
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/reporter"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/cgroup"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/sever"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// Config configures a Sampler. Node, Cluster, Presence, Servers, Token, Logger and Registerer are needed.
type Config struct {
	// Node is the node on which the sampler runs, and Zone its failure domain.
	Node, Zone string
	// Cluster knows the watched pods on the node.
	Cluster Cluster
	// Namespaces is the directory where the container runtime mounts the network namespaces of
	// pods. Its default is /run/netns.
	Namespaces string
	// Cgroups is the directory where the node's cgroups (v1 or v2) are mounted. If it is empty, the sampler
	// doesn't read cgroups.
	Cgroups string
	// ProcDir is the directory where the node's /proc is mounted. If it is empty, the sampler doesn't notice
	// that a single process of a pod hangs.
	ProcDir string
	// CannotClose means that the severer can't close connections on this node. CannotCloseDetail gives the cause.
	// It is empty if the kernel lacks the feature.
	CannotClose       bool
	CannotCloseDetail string
	// Handover may be nil. The sampler tells it which pods to follow.
	Handover *handover.Node
	// Origins and Witness tell how clients have reached the pods. If Origins is nil, the sampler doesn't report that.
	Origins sever.Origins
	Witness *origin.Witness
	// Counter counts requests in the kernel. If it is nil, the sampler counts none.
	Counter *outcomes.Counter
	// NodeSources are the addresses from which the kubelet probes pods. If they are zero, the sampler guesses them.
	NodeSources sockets.Sources
	// Presence is the "namespace/name" of the Presence that tracks nodes. Servers are the "host:port"
	// addresses of the heartbeat servers to connect to first.
	Presence string
	Servers  []string
	// Token returns the credential for each connection to a heartbeat server. The credential must be issued
	// for Node, and must allow sending reports.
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

// Cluster provides the state that the sampler needs from the Kubernetes API. It keeps the last known state
// while the API is down. Its methods don't block, and callers must not modify the results.
type Cluster interface {
	// Targets returns the watched pods on this node, sorted by name.
	Targets() []Target
	// Observers returns the addresses of the pods that probe other pods. Their connections don't count
	// as clients.
	Observers() map[netip.Addr]bool
	// HangRole returns the part that a pod plays in a possible hang. Changed signals when it changes.
	HangRole(podKey string) HangRole
	// Moving reports whether clients are currently being moved off any pod of a Presence.
	Moving(presence types.NamespacedName) bool
	// Doubted reports whether the status of a pod is Suspect or worse.
	Doubted(podKey string) bool
	// Awaited reports whether the controller needs this sampler's evidence to judge a pod: the pod is
	// Suspect or worse, and no agent on another node can probe it.
	Awaited(podKey string) bool
	// Changed returns a channel that signals when the results of Targets, Observers, HangRole or Awaited have changed.
	// Several changes may cause one signal. Only one goroutine may read the channel.
	Changed() <-chan struct{}
}

// Sampler observes the watched pods on one node.
type Sampler struct {
	*history

	cfg               Config
	collector         *report.Collector
	reporter          *reporter.Reporter
	openNamespace     func(ctx context.Context, addresses []netip.Addr) (podSockets, error)
	cgroupFS          fs.FS          // nil if the cgroups can't be read
	nodeProcesses     processReader  // nil if they can't be read
	source            *timing.Source // nil, except in the simulator
	stallDetector     report.StallDetector
	traceBudget       *traceBudget
	fullScansTotal    prometheus.Counter
	podsByProbeResult *prometheus.GaugeVec
	podsByPressure    *prometheus.GaugeVec
	movable           *prometheus.GaugeVec // nil in the simulator
	traffic           *nodeTraffic         // nil in the simulator
	requestMetrics    *requestMetrics      // nil in the simulator

	mu               sync.Mutex
	lastObservations map[string]wire.Observation // keyed by pod name
}

// processReader reads the processes of the node: see hungprocess.NodeProcesses.
type processReader interface {
	InNamespace(inode uint64) hungprocess.Processes
	ReadThreads(namespaceInode uint64, maxListAge time.Duration) ([]hungprocess.ProcessThreads, error)
}

// probeResultLabelValues are the values of the label "word" of the metric rollcall_kernel_servers.
var probeResultLabelValues = []wire.ProbeResult{wire.ProbeOK, wire.ProbeWorkersBusy, wire.ProbeAcceptQueueFull, wire.ProbeInputUnread, wire.ProbeUnanswered, wire.ProbePortClosed, wire.ProbeSocketsUnreadable}

// New validates cfg and returns a Sampler. It starts nothing before Run.
func New(cfg Config) (*Sampler, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := newSampler(cfg)
	for _, result := range probeResultLabelValues {
		s.podsByProbeResult.WithLabelValues(string(result))
	}
	for _, kind := range cgroup.PressureKinds {
		s.podsByPressure.WithLabelValues(string(kind))
	}
	stallsTotal := prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "rollcall_kernel_stalls_total",
		Help: "How often the severer was held up. Its reports then don't count for 3 s.",
	}, func() float64 { return float64(s.stallDetector.StallCount()) })
	s.requestMetrics, s.traffic, s.movable = newRequestMetrics(cfg.Logger), newNodeTraffic(), newMovableGauge()
	for _, c := range []prometheus.Collector{s.fullScansTotal, s.podsByProbeResult, s.podsByPressure, stallsTotal, s.requestMetrics, s.movable} {
		if err := cfg.Registerer.Register(c); err != nil {
			return nil, fmt.Errorf("sampler: %w", err)
		}
	}
	var err error
	if cfg.ProcDir != "" {
		if s.nodeProcesses, err = hungprocess.OpenNodeProcesses(cfg.ProcDir); err != nil {
			return nil, fmt.Errorf("sampler: %w", err)
		}
	}
	s.reporter, err = reporter.New(reporter.Config{
		Node: wire.KernelObserverName(cfg.Node), Zone: func() string { return cfg.Zone }, BootTime: time.Now().UnixNano(),
		Presence: cfg.Presence, Servers: cfg.Servers, Token: cfg.Token, TLS: cfg.TLS,
		Collector: s.collector, Endpoints: func() []report.ServerEndpoint { return nil },
		StallDetector: &s.stallDetector, Logger: cfg.Logger, Registerer: cfg.Registerer,
	})
	if err != nil {
		return nil, fmt.Errorf("sampler: %w", err)
	}
	return s, nil
}

// newSampler returns a Sampler without a reporter.
func newSampler(cfg Config) *Sampler {
	return &Sampler{
		cfg: cfg, collector: report.NewCollector(), lastObservations: map[string]wire.Observation{}, history: newHistory(), traceBudget: newTraceBudget(),
		openNamespace: func(ctx context.Context, addresses []netip.Addr) (podSockets, error) {
			conn, err := sever.Enter(ctx, cfg.Namespaces, addresses)
			if err != nil {
				return nil, err
			}
			conn.SetFilter(cfg.Handover.Conceal)
			return podNamespace{conn, cfg.Counter}, nil
		},
		fullScansTotal: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_kernel_looks_total", Help: "How often the severer has looked at the connections of servers on its node.",
		}),
		podsByProbeResult: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "rollcall_kernel_servers", Help: "Servers on this node, by what the kernel reports.",
		}, []string{"word"}),
		podsByPressure: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "rollcall_kernel_strained_servers", Help: "Servers on this node that are kept from running, by cause.",
		}, []string{"kind"}),
	}
}

// podNamespace implements podSockets with the kernel.
type podNamespace struct {
	*sockets.DiagConn
	counter *outcomes.Counter
}

func (n podNamespace) CountRequests(t outcomes.Target) (outcomes.Tap, error) {
	return n.counter.Watch(n.RunInNamespace, t)
}

// ReportSweep reports the result of a sweep, which closes local clients' connections to the pods of a failed
// node. If node is the severer's own node, the report instead shows whether this node is able to sweep.
func (s *Sampler) ReportSweep(node string, sweep wire.SweepReport) {
	s.collector.SetSuspicion(node, wire.Suspicion{State: wire.NodeSweepReportOnly, Sweep: sweep})
}

// ForgetSweep removes the result that ReportSweep recorded for a node from future reports.
func (s *Sampler) ForgetSweep(node string) { s.collector.RemoveNode(node) }

// Run observes and reports until ctx ends.
func (s *Sampler) Run(ctx context.Context) error {
	if _, err := os.ReadDir(s.cfg.Namespaces); err != nil {
		s.cfg.Logger.Warn("Can't read the network namespaces of pods, so connections on this node aren't counted",
			"directory", s.cfg.Namespaces, "error", err)
	}
	if s.cfg.Cgroups != "" {
		s.cgroupFS = os.DirFS(s.cfg.Cgroups)
		if err := cgroup.CheckMounted(s.cgroupFS); err != nil {
			s.cgroupFS = nil
			s.cfg.Logger.Warn("Can't read the cgroups of pods, so Rollcall doesn't notice what keeps servers on this node from running",
				"directory", s.cfg.Cgroups, "error", err)
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return s.reporter.Run(ctx) })
	group.Go(func() error { return s.syncWatchers(ctx) })
	return group.Wait()
}

// runningWatcher is a podWatcher that has started. stop returns when it has ended. Until then, use only its
// fields target and wake.
type runningWatcher struct {
	*podWatcher
	stop func()
}

// syncWatchers keeps one podWatcher running for each target, until ctx ends.
func (s *Sampler) syncWatchers(ctx context.Context) error {
	watchers := map[string]runningWatcher{}
	defer func() {
		for _, r := range watchers {
			r.stop()
			r.closeTap()
		}
	}()
	start := func(w *podWatcher) (stop func()) {
		watchCtx, cancel := context.WithCancel(ctx)
		var done sync.WaitGroup
		done.Go(func() { w.run(watchCtx) })
		return func() {
			cancel()
			done.Wait()
		}
	}
	for {
		s.updateWatchers(watchers, start)
		select {
		case <-ctx.Done():
			return nil
		case <-s.cfg.Cluster.Changed():
		}
	}
}

// updateWatchers starts, wakes and stops watchers, so that each target has one. watchers is keyed by pod.
func (s *Sampler) updateWatchers(watchers map[string]runningWatcher, start func(*podWatcher) (stop func())) {
	targets := slices.Clone(s.cfg.Cluster.Targets())
	for i, t := range targets {
		if r, ok := watchers[t.PodKey]; ok && r.target.UID == t.UID {
			targets[i] = t.withFormerPorts(r.target)
		}
	}
	s.cfg.Handover.Watch(handoverTargets(targets))
	if err := s.cfg.Counter.SetObservers(s.cfg.Cluster.Observers()); err != nil {
		s.cfg.Logger.Warn("Can't tell the kernel which pods send probes, so some probes count as requests", "error", err)
	}
	wanted := map[string]bool{}
	for _, t := range targets {
		wanted[t.PodKey] = true
		var tap podTap
		pinned := s.newPinnedCallers()
		if r, ok := watchers[t.PodKey]; ok {
			if r.target.equal(t) {
				if s.cfg.Cluster.Awaited(t.PodKey) || s.cfg.Cluster.HangRole(t.PodKey) != (HangRole{}) {
					timing.Wake(r.wake)
				}
				continue
			}
			r.stop()
			if r.target.UID != t.UID {
				r.closeTap()
			} else {
				pinned = r.pinnedCallers
			}
			tap = r.podTap
		}
		w := s.newWatcher(t)
		w.podTap, w.pinnedCallers = tap, pinned
		watchers[t.PodKey] = runningWatcher{w, start(w)}
	}
	for podKey, r := range watchers {
		if !wanted[podKey] {
			r.stop()
			r.closeTap()
			delete(watchers, podKey)
			s.removePod(podKey)
		}
	}
}

// newPinnedCallers returns nil if the sampler has no Origins.
func (s *Sampler) newPinnedCallers() *pinnedCallers {
	if s.cfg.Origins == nil {
		return nil
	}
	return &pinnedCallers{
		origins: s.cfg.Origins, budget: s.traceBudget, nodeProblem: s.cfg.Witness.Problem, listCallers: s.cfg.Handover.UserCallers,
		callers: map[callerKey]*tracedCaller{},
	}
}

func (s *Sampler) newWatcher(t Target) *podWatcher {
	w := &podWatcher{
		target: t, source: s.source, handover: s.cfg.Handover, requestMetrics: s.requestMetrics, traffic: s.traffic, movable: s.movable,
		openNamespace: s.openNamespace, observerAddresses: s.cfg.Cluster.Observers, nodeSources: s.cfg.NodeSources, hasMissedStart: s.cfg.Counter.HasMissedStart,
		isMovingClients:         func() bool { return s.cfg.Cluster.Moving(t.Presence) },
		isPodSuspect:            func() bool { return s.cfg.Cluster.Doubted(t.PodKey) },
		doesControllerNeedScans: func() bool { return s.cfg.Cluster.Awaited(t.PodKey) }, wake: make(chan struct{}, 1),
		log: s.cfg.Logger, onFullScan: s.fullScansTotal.Inc, onWakeup: s.checkForOwnStall, history: s.history,
		publish: func(o wire.Observation) { s.publishObservation(t.PodKey, o) },
	}
	if k, ok := s.cfg.Cluster.(*KubeCluster); ok {
		w.followed = k.followed
	}
	w.causeFinder = s.newCauseFinder(t)
	if s.nodeProcesses != nil {
		w.findProcesses = s.nodeProcesses.InNamespace
	}
	if s.cgroupFS != nil {
		w.openCgroups = func(t Target) (cgroupReader, error) {
			pod, err := cgroup.Open(s.cgroupFS, string(t.UID), t.Containers)
			if err != nil {
				return nil, err
			}
			return pod, nil
		}
	}
	return w
}

// checkForOwnStall checks for a stall of this process, and updates the health score in the reports. The
// controller ignores the reports for report.UnreliableAfterStall after a stall. Each watcher calls
// checkForOwnStall before it scans, and often enough to notice the end of that period.
func (s *Sampler) checkForOwnStall(due, now time.Time) {
	s.mu.Lock() // hold the lock, so that an older health score can't overwrite a newer one
	defer s.mu.Unlock()
	s.stallDetector.CheckForStall(due, now)
	s.collector.SetObserverHealthScore(s.stallDetector.RecentStallPenalty(now))
}

func (s *Sampler) publishObservation(podKey string, o wire.Observation) {
	o.CannotCloseConnections, o.CannotCloseDetail = s.cfg.CannotClose, s.cfg.CannotCloseDetail
	s.collector.SetObservation(podKey, 0, o)
	s.mu.Lock()
	defer s.mu.Unlock()
	if previous, known := s.lastObservations[podKey]; known {
		s.addToPodGauges(previous, -1)
	}
	s.addToPodGauges(o, 1)
	s.lastObservations[podKey] = o
}

func (s *Sampler) removePod(podKey string) {
	s.collector.RemovePod(podKey)
	s.mu.Lock()
	defer s.mu.Unlock()
	if previous, known := s.lastObservations[podKey]; known {
		s.addToPodGauges(previous, -1)
		delete(s.lastObservations, podKey)
	}
}

// addToPodGauges adds delta to the gauges that count pods with this observation.
func (s *Sampler) addToPodGauges(o wire.Observation, delta float64) {
	s.podsByProbeResult.WithLabelValues(string(o.Result)).Add(delta)
	if o.Pressure.Kind != "" {
		s.podsByPressure.WithLabelValues(o.Pressure.Kind).Add(delta)
	}
}
