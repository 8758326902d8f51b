// Package sever closes client connections of servers that hang, so that the clients reconnect
// elsewhere. The controller asks for it in the status of a Failover, and keeps renewing this order
// for as long as it stands. The severer acts on pods of its own node only. It enters the pod's
// network namespace and has the kernel reset connections to the given port, at the given pace. This
// works whatever the server's process does. Before each wave, it checks that the server still makes
// no progress, if the order says so.
//
// It doesn't end MQTT sessions: these last until their lease expires. It runs in a process of its
// own, because it needs privileges that an agent must not have.
package sever

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// Config configures a Severer.
type Config struct {
	// RestConfig connects to the Kubernetes API.
	RestConfig *rest.Config
	// Node is the node on which the severer runs.
	Node string
	// Namespace is the namespace of the installation.
	Namespace string
	// Namespaces is the directory where the container runtime mounts the network namespaces of
	// pods. Its default is /run/netns.
	Namespaces string
	// Sweeper gets the Failovers of nodes. Nil: the severer ignores them.
	Sweeper    Sweeper
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Sweeper closes the connections of this node's clients to the pods of a failed node. Its methods must not
// block.
type Sweeper interface {
	// Follow takes the current state of a Failover, and Forget one that was deleted.
	Follow(*v1alpha1.Failover)
	Forget(*v1alpha1.Failover)
}

func (c *Config) validate() error {
	switch {
	case c.RestConfig == nil:
		return errors.New("sever: RestConfig is needed")
	case c.Node == "":
		return errors.New("sever: Node is needed: the name of the node that it runs on")
	case c.Namespace == "":
		return errors.New("sever: Namespace is needed: the namespace of the installation")
	case c.Logger == nil || c.Registerer == nil:
		return errors.New("sever: Logger and Registerer are needed")
	}
	if c.Namespaces == "" {
		c.Namespaces = "/run/netns"
	}
	return nil
}

// namespace is the network namespace of a pod.
type namespace interface {
	List(ctx context.Context, q sockets.Query, each func(sockets.Socket) error) error
	Destroy(ctx context.Context, s sockets.Socket) error
	Close() error
}

// cluster is what the severer needs from Kubernetes.
type cluster interface {
	// target checks a pod as it is now. It returns a refusal if no connections may be closed.
	target(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder) (target, error)
	report(ctx context.Context, fo *v1alpha1.Failover, s v1alpha1.Severed, c saying) error
	// ended creates an Event with the result.
	ended(fo *v1alpha1.Failover, connections int)
}

// target is a pod whose connections may be closed.
type target struct {
	addresses []netip.Addr
	port      uint16
	// spared are the addresses of the pods that probe servers. Their connections stay.
	spared map[netip.Addr]bool
}

// Severer closes connections as Failovers ask for it.
type Severer struct {
	cfg     Config
	kube    *kubeCluster // nil in tests
	cluster cluster
	enter   func(ctx context.Context, addresses []netip.Addr) (namespace, error)
	metrics *metrics

	mu   sync.Mutex
	ctx  context.Context // the context of Run; nil before and after it
	jobs map[types.NamespacedName]*job
	wg   sync.WaitGroup
}

// New checks cfg and prepares a Severer. It sends nothing before Run.
func New(cfg Config) (*Severer, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	k, err := newKube(cfg)
	if err != nil {
		return nil, err
	}
	s, err := newSeverer(cfg, k, func(ctx context.Context, addresses []netip.Addr) (namespace, error) {
		conn, err := Enter(ctx, cfg.Namespaces, addresses)
		if err != nil {
			return nil, err
		}
		return conn, nil
	})
	if err != nil {
		return nil, err
	}
	s.kube = k
	return s, nil
}

func newSeverer(cfg Config, c cluster, enter func(context.Context, []netip.Addr) (namespace, error)) (*Severer, error) {
	m, err := newMetrics(cfg.Registerer)
	if err != nil {
		return nil, fmt.Errorf("sever: %w", err)
	}
	return &Severer{cfg: cfg, cluster: c, enter: enter, metrics: m, jobs: map[types.NamespacedName]*job{}}, nil
}

// Enter opens the network namespace on this node that has all addresses of a pod.
func Enter(ctx context.Context, dir string, addresses []netip.Addr) (*sockets.DiagConn, error) {
	ns, err := sockets.FindNamespace(ctx, dir, addresses)
	if err != nil {
		return nil, err
	}
	conn, err := sockets.Open(ns)
	if err := errors.Join(err, ns.Close()); err != nil { // the open socket keeps the namespace
		return nil, err
	}
	return conn, nil
}

// Ready returns nil if the severer follows Failovers, or an error that says why it doesn't.
func (s *Severer) Ready() error { return s.kube.ready() }

// Run follows Failovers until ctx ends. While the API is down, it closes no connections.
func (s *Severer) Run(ctx context.Context) error {
	if _, err := os.ReadDir(s.cfg.Namespaces); err != nil {
		s.cfg.Logger.Warn("Can't read the network namespaces of pods, so no connections can be closed on this node",
			"directory", s.cfg.Namespaces, "error", err)
	}
	stop := s.begin(ctx)
	defer stop()
	return s.kube.run(ctx, toolscache.ResourceEventHandlerFuncs{
		AddFunc:    func(o any) { s.see(o) },
		UpdateFunc: func(_, o any) { s.see(o) },
		DeleteFunc: func(o any) { s.gone(o) },
	})
}

// begin allows jobs to run. stop ends all jobs and waits for them.
func (s *Severer) begin(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	s.mu.Lock()
	s.ctx = ctx
	s.mu.Unlock()
	return func() {
		s.mu.Lock()
		s.ctx = nil
		s.mu.Unlock()
		cancel()
		s.wg.Wait()
	}
}

// see takes the current state of a Failover.
func (s *Severer) see(o any) {
	fo, ok := o.(*v1alpha1.Failover)
	if !ok {
		return
	}
	if fo.OfNode() {
		if s.cfg.Sweeper != nil {
			s.cfg.Sweeper.Follow(fo)
		}
		return
	}
	key, order := client.ObjectKeyFromObject(fo), s.asked(fo)
	s.mu.Lock()
	defer s.mu.Unlock()
	j := s.jobs[key]
	if j != nil && j.uid != fo.UID {
		j.stop()
		j = nil
	}
	if j == nil {
		if s.ctx == nil || finished(fo) && !s.unfinished(fo) {
			delete(s.jobs, key)
			return
		}
		// Start the job even if there is no order yet. The job then knows that a later order is
		// new.
		j = s.newJob(fo)
		s.jobs[key] = j
	}
	j.follow(fo, order, time.Now())
	if finished(fo) {
		j.stop()
		delete(s.jobs, key)
	}
}

func (s *Severer) gone(o any) {
	if last, ok := o.(toolscache.DeletedFinalStateUnknown); ok {
		o = last.Obj
	}
	fo, ok := o.(*v1alpha1.Failover)
	if !ok {
		return
	}
	if fo.OfNode() && s.cfg.Sweeper != nil {
		s.cfg.Sweeper.Forget(fo)
	}
	name := client.ObjectKeyFromObject(fo)
	s.mu.Lock()
	defer s.mu.Unlock()
	if j := s.jobs[name]; j != nil {
		j.stop()
		delete(s.jobs, name)
	}
}

// asked returns the order in a Failover for this node's severer, or nil.
func (s *Severer) asked(fo *v1alpha1.Failover) *v1alpha1.SeverOrder {
	o := fo.Status.Sever
	if o == nil || o.Node != s.cfg.Node || o.Installation != s.cfg.Namespace || finished(fo) ||
		!meta.IsStatusConditionTrue(fo.Status.Conditions, v1alpha1.ConditionProcessing) {
		return nil
	}
	return o
}

// unfinished reports whether the status says that the severer of this node is closing connections.
// An earlier process has written that.
func (s *Severer) unfinished(fo *v1alpha1.Failover) bool {
	d := fo.Status.Severed
	return d != nil && d.Node == s.cfg.Node && meta.IsStatusConditionTrue(fo.Status.Conditions, v1alpha1.ConditionSevering)
}

func finished(fo *v1alpha1.Failover) bool {
	return meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing)
}
