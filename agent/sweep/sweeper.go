// Package sweep closes the connections of this node's clients to the pods of a failed node. The failed
// node can't send a reset, so the clients would wait until TCP gives up, after about 15 minutes.
//
// The controller asks for it in the status of the node's Failover. Each time it renews the order, the
// sweeper goes through this node's conntrack table and the sockets of all its pods once. At other times it
// lists nothing. It leaves every pod alone that gives a sign of life, whatever the order says.
//
// It runs in the process of the severer, because that has the privileges.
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
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// checkEvery is how often the sweeper checks that it could sweep.
const checkEvery = time.Minute

// Config configures a Sweeper. Node, Namespace, Namespaces, Logger and Registerer are needed.
type Config struct {
	// Node is the node on which the sweeper runs, and Namespace the namespace of the installation.
	Node, Namespace string
	// Namespaces is the directory where the container runtime mounts the network namespaces of pods.
	Namespaces string
	// NodeNamespace is the file of the node's own network namespace. Without it, the sweeper only finds
	// connections straight from a pod to a pod.
	NodeNamespace string
	// Observers returns the addresses of the pods that probe servers. Their connections stay open.
	Observers func() map[netip.Addr]bool
	// Reporter gets the results.
	Reporter   Reporter
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Reporter tells the controller about sweeps. Its methods must not block.
type Reporter interface {
	ReportSweep(node string, s wire.SweepReport)
	ForgetSweep(node string)
}

// noReporter is the Reporter of a severer that doesn't connect to heartbeat servers.
type noReporter struct{}

func (noReporter) ReportSweep(string, wire.SweepReport) {}
func (noReporter) ForgetSweep(string)                   {}

func (c *Config) validate() error {
	if c.Node == "" || c.Namespace == "" || c.Namespaces == "" || c.Logger == nil || c.Registerer == nil {
		return errors.New("sweep: Node, Namespace, Namespaces, Logger and Registerer are needed")
	}
	if c.Reporter == nil {
		c.Reporter = noReporter{}
	}
	if c.Observers == nil {
		c.Observers = func() map[netip.Addr]bool { return nil }
	}
	return nil
}

// Sweeper follows the orders in the Failovers of other nodes.
type Sweeper struct {
	cfg                Config
	connections, flows prometheus.Counter
	wake               chan struct{} // has room for one element

	mu   sync.Mutex
	jobs map[types.UID]*job // by Failover
}

// job is the Failover of one node.
type job struct {
	node string
	// order is the latest one. due tells that no sweep has begun since it arrived.
	order *v1alpha1.SweepOrder
	due   bool
	total wire.SweepReport
}

// New checks cfg. It does nothing else before Run.
func New(cfg Config) (*Sweeper, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Sweeper{
		cfg: cfg, wake: make(chan struct{}, 1), jobs: map[types.UID]*job{},
		connections: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_sweep_connections_total", Help: "Connections to pods of failed nodes that this severer has closed.",
		}),
		flows: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "rollcall_sweep_flows_total", Help: "Other conntrack entries for pods of failed nodes that this severer has removed.",
		}),
	}
	if err := errors.Join(cfg.Registerer.Register(s.connections), cfg.Registerer.Register(s.flows)); err != nil {
		return nil, fmt.Errorf("sweep: %w", err)
	}
	return s, nil
}

// Follow takes the current state of a node's Failover. An order that is there at the first call may be old,
// so only its next renewal counts.
func (s *Sweeper) Follow(fo *v1alpha1.Failover) {
	// Users may write Failovers in their own namespaces.
	if fo.Namespace != s.cfg.Namespace || fo.Spec.Server == s.cfg.Node {
		return
	}
	if meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing) {
		s.Forget(fo)
		return
	}
	var order *v1alpha1.SweepOrder
	if fo.Status.Node != nil {
		order = fo.Status.Node.Sweep
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch j := s.jobs[fo.UID]; {
	case j == nil:
		s.jobs[fo.UID] = &job{node: fo.Spec.Server, order: order, total: wire.SweepReport{FailoverUID: string(fo.UID)}}
	case order == nil:
		j.order, j.due = nil, false
	case j.order == nil || !order.RenewedAt.Equal(&j.order.RenewedAt):
		j.order, j.due = order, true
		timing.Wake(s.wake)
	}
}

// Forget drops a Failover that has ended or was deleted.
func (s *Sweeper) Forget(fo *v1alpha1.Failover) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if j := s.jobs[fo.UID]; j != nil {
		delete(s.jobs, fo.UID)
		s.cfg.Reporter.ForgetSweep(j.node)
	}
}

// Run sweeps when an order is renewed, until ctx ends.
func (s *Sweeper) Run(ctx context.Context) error {
	check := time.NewTimer(0)
	defer check.Stop()
	var last wire.SweepReport
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-check.C:
			now := withProblem(wire.SweepReport{}, s.check(ctx))
			if now != last && now.Problem != "" {
				s.cfg.Logger.Warn("If another node dies, the severer can't close all connections to its pods", "error", now.Detail)
			}
			last = now
			s.cfg.Reporter.ReportSweep(s.cfg.Node, now)
			check.Reset(checkEvery)
		case <-s.wake:
			for uid, j := range s.takeDue() {
				s.run(ctx, uid, j)
			}
		}
	}
}

// takeDue returns copies of the jobs that need a sweep.
func (s *Sweeper) takeDue() map[types.UID]job {
	s.mu.Lock()
	defer s.mu.Unlock()
	due := map[types.UID]job{}
	for uid, j := range s.jobs {
		if j.due {
			due[uid], j.due = *j, false
		}
	}
	return due
}

// run sweeps once for a job, and reports the result.
func (s *Sweeper) run(ctx context.Context, uid types.UID, j job) {
	began := time.Now()
	done, err := s.sweep(ctx, newTargets(j.order))
	s.connections.Add(float64(done.ClosedConnections))
	s.flows.Add(float64(done.DeletedFlows))
	total := withProblem(wire.SweepReport{
		FailoverUID: j.total.FailoverUID, Round: j.order.Round, AnsweringAddresses: done.AnsweringAddresses,
		ClosedConnections: j.total.ClosedConnections + done.ClosedConnections, DeletedFlows: j.total.DeletedFlows + done.DeletedFlows,
	}, err)
	log := s.cfg.Logger.With("node", j.node, "connections", done.ClosedConnections, "flows", done.DeletedFlows, "answering", done.AnsweringAddresses, "took", time.Since(began))
	switch {
	case total == j.total:
	case err != nil:
		log.Warn("Not all connections to the pods of a failed node could be closed", "error", err)
	default:
		log.Info("Connections to the pods of a failed node closed")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if current := s.jobs[uid]; current != nil {
		current.total = total
		s.cfg.Reporter.ReportSweep(j.node, total)
	}
}
