// Package sweep closes the connections of this node's clients to the pods of a failed node. The failed node
// can't send a reset, so the clients would wait until TCP gives up, after about 15 minutes.
//
// The controller writes an order into the status of the node's Failover. On each renewal of the order, the
// sweeper goes once through this node's conntrack table, that of Cilium, and the sockets of all its pods. One pass
// serves all orders that are due, which an OrderBook decides. It never closes connections to a pod that gives a sign of
// life, even if the order lists that pod.
//
// The sweeper runs in the process of the severer, which has the privileges.
package sweep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/handover"
)

// prerequisiteCheckInterval is how often the sweeper checks that it has the permissions and kernel features to close
// connections. The second check already follows after secondCheckDelay. By then, this process has its connection to the
// API server, which checkServiceRouting needs.
const prerequisiteCheckInterval, secondCheckDelay = time.Minute, 3 * time.Second

// After a pass, the sweeper rests for as long as the pass took, but at most for maxRest. If many nodes have failed, some
// order is always due.
const maxRest = 500 * time.Millisecond

// Config configures a Sweeper. Node, Namespace, Namespaces, Logger and Registerer are needed.
type Config struct {
	// Node is the node on which the sweeper runs, and Namespace the namespace of the installation.
	Node, Namespace string
	// Namespaces is the directory where the container runtime mounts the network namespaces of pods.
	Namespaces string
	// NodeNetnsPath is the file of the node's own network namespace. Without it, the sweeper only finds
	// connections straight from a pod to a pod.
	NodeNetnsPath string
	// NodeRoot is the root of the node's file system. With it, the sweeper also finds the connections that Cilium
	// leads through Services.
	NodeRoot string
	// APIServerClusterIP is the cluster IP of the Service kubernetes. With it, the sweeper notices before an
	// incident if the network plugin bypasses conntrack.
	APIServerClusterIP netip.Addr
	// ObserverAddresses returns the addresses of the pods that probe other pods. Their connections stay open.
	ObserverAddresses func() map[netip.Addr]bool
	// Handover closes connections if the kernel can't. It may be nil.
	Handover *handover.Node
	// Reporter receives the results of sweeps. It may be nil.
	Reporter   Reporter
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Reporter passes the results of sweeps to the controller. Its methods must not block.
type Reporter interface {
	ReportSweep(node string, s wire.SweepReport)
	ForgetSweep(node string)
}

// noopReporter is the Reporter of a severer that doesn't connect to heartbeat servers.
type noopReporter struct{}

func (noopReporter) ReportSweep(string, wire.SweepReport) {}
func (noopReporter) ForgetSweep(string)                   {}

func (c *Config) validate() error {
	if c.Node == "" || c.Namespace == "" || c.Namespaces == "" || c.Logger == nil || c.Registerer == nil {
		return errors.New("sweep: Node, Namespace, Namespaces, Logger and Registerer are needed")
	}
	if c.Reporter == nil {
		c.Reporter = noopReporter{}
	}
	if c.ObserverAddresses == nil {
		c.ObserverAddresses = func() map[netip.Addr]bool { return nil }
	}
	return nil
}

// Sweeper closes the connections from clients on this node to the pods of a failed node, when that node's
// Failover orders it to.
type Sweeper struct {
	cfg                                 Config
	closedConnsTotal, deletedFlowsTotal prometheus.Counter
	wake                                chan struct{}
	// canSeeServiceBackends is true once checkServiceRouting has found the backend of a connection through a Service.
	// Only the goroutine of Run uses it, and ownReport.
	canSeeServiceBackends bool
	dialer                dialer
	ownReport             wire.SweepReport

	mu     sync.Mutex
	orders *OrderBook
}

// New validates cfg and returns a Sweeper. It starts nothing before Run.
func New(cfg Config) (*Sweeper, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Sweeper{
		cfg: cfg, wake: make(chan struct{}, 1), dialer: newDialer(), orders: NewOrderBook(cfg.Reporter),
		closedConnsTotal: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_sweep_connections_total", Help: "Connections to pods of failed nodes that this severer has closed.",
		}),
		deletedFlowsTotal: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_sweep_flows_total", Help: "Other conntrack entries for pods of failed nodes that this severer has removed.",
		}),
	}
	if err := errors.Join(cfg.Registerer.Register(s.closedConnsTotal), cfg.Registerer.Register(s.deletedFlowsTotal)); err != nil {
		return nil, fmt.Errorf("sweep: %w", err)
	}
	return s, nil
}

// Follow receives the current state of a node's Failover. If the Failover already has a sweep order at the
// first call, that order may be stale, so the sweeper waits for its next renewal.
func (s *Sweeper) Follow(fo *v1alpha1.Failover) {
	// Users may write Failovers in their own namespaces, so only those in Rollcall's namespace are trusted.
	if fo.Namespace != s.cfg.Namespace || fo.Spec.Server == s.cfg.Node {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.orders.Follow(fo) {
		timing.Wake(s.wake)
	}
}

// Forget drops a Failover that has ended or was deleted.
func (s *Sweeper) Forget(fo *v1alpha1.Failover) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.orders.Forget(fo.UID)
}

// Run closes connections to a failed node's pods each time the controller renews its order, until ctx ends.
func (s *Sweeper) Run(ctx context.Context) error {
	check := time.NewTimer(0)
	defer check.Stop()
	checkInterval := secondCheckDelay
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-check.C:
			current := reportWithError(wire.SweepReport{Batch: s.ownReport.Batch}, s.checkPrerequisites(ctx))
			if current != s.ownReport && current.SweepFailureReason != "" {
				s.cfg.Logger.Warn("If another node dies, the severer can't close all connections to its pods", "error", current.Detail)
			}
			s.ownReport = current
			s.cfg.Reporter.ReportSweep(s.cfg.Node, current)
			check.Reset(checkInterval)
			checkInterval = prerequisiteCheckInterval
		case <-s.wake:
			began := time.Now()
			s.runDuePass(ctx)
			_ = timing.Sleep(ctx, min(time.Since(began), maxRest)) // the loop checks ctx
		}
	}
}

func (s *Sweeper) beginPass() Pass {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.orders.BeginPass()
}

// runDuePass makes one pass for all orders that were renewed, and reports the results.
func (s *Sweeper) runDuePass(ctx context.Context) {
	began, pass := time.Now(), s.beginPass()
	if len(pass.Sweeps) == 0 {
		return
	}
	states := make([]*sweepState, len(pass.Sweeps))
	for i := range pass.Sweeps {
		states[i] = newSweepState(newSweepTargets(pass.Sweeps[i].Order))
		states[i].failoverUID = pass.Sweeps[i].Previous.FailoverUID
	}
	if err := s.sweepAll(ctx, states); err != nil {
		pass.Problem = err.Error()
	}
	took, hasWarned := time.Since(began), map[string]bool{}
	for i := range pass.Sweeps {
		due, result, err := &pass.Sweeps[i], states[i].result, states[i].err
		due.IsPostponed = states[i].isPostponed
		if due.IsPostponed {
			pass.Batch = 0 // a later pass confirms it
			continue
		}
		due.Result = reportWithError(result, err)
		s.closedConnsTotal.Add(float64(result.ClosedConnections))
		s.deletedFlowsTotal.Add(float64(result.DeletedConntrackEntries))
		details := []any{"node", due.FailedNode, "connections", result.ClosedConnections, "flows", result.DeletedConntrackEntries, "answering", result.RespondingPodAddresses, "took", took}
		switch {
		case due.Total() == due.Previous:
		case err != nil && !hasWarned[due.Result.Detail]:
			hasWarned[due.Result.Detail] = true
			s.cfg.Logger.Warn("Not all connections to the pods of a failed node could be closed", append(details, "error", err)...)
		case result != wire.SweepReport{}:
			s.cfg.Logger.Info("Connections to the pods of a failed node closed", details...)
		}
	}
	s.endPass(pass)
}

func (s *Sweeper) endPass(pass Pass) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if batch := s.orders.EndPass(pass); pass.Batch != 0 {
		s.ownReport.Batch = batch
		s.cfg.Reporter.ReportSweep(s.cfg.Node, s.ownReport)
	}
}
