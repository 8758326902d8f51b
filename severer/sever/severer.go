// Package sever closes client connections of pods that hang, so that the clients reconnect elsewhere. The controller
// writes an order into the status of a Failover, and renews it for as long as it applies. The severer acts only on pods
// of its own node. It enters the pod's network namespace and makes the kernel reset connections to the given ports, at
// the given rate. This works whatever the application does.
//
// If the order asks for a check of the pod's progress, package policy chooses the connections before each batch. If
// only one process of a pod hangs, the severer closes only the connections of that process. Package handover can save
// unread requests from the reset.
//
// If Kubernetes takes a pod out of a Service, the severer needs no order: see podFollower. Either way, package routes
// reads from the EndpointSlices where the clients can go, and a drainer moves them. A caller that has picked the pod by
// its address doesn't move: see routes.Callers.
//
// The severer doesn't end MQTT sessions: these last until their lease expires. It runs in a separate process,
// because it needs privileges that an agent must not have.
package sever

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/channel"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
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
	// ProcDir is the directory where the node's /proc is mounted. If it is empty, the severer can't close the
	// connections of a single hung process.
	ProcDir string
	// Sweeper receives the Failovers of nodes. If it is nil, the severer ignores them.
	Sweeper Sweeper
	// History may be nil. The severer then misses the requests on connections that begin and end between its own scans.
	History History
	// Followed has the pods with servers.followEndpoints. If it is nil, the severer ignores that setting.
	Followed FollowedPods
	// NodeSources are the addresses from which the kubelet probes pods. If they are zero, the severer guesses them.
	NodeSources sockets.Sources
	// ProxyDelay is how long the cluster's proxies need to follow an EndpointSlice. Its default is routes.ProxyDelay.
	ProxyDelay time.Duration
	// Handover passes unread requests to other pods. If it is nil, no request is handed over.
	Handover *handover.Node
	// Origins tells which Service a connection came through. If it is nil, all callers count as pinned.
	Origins Origins
	// Channel leads to the severers of other nodes. Handover needs it.
	Channel    *channel.Channel
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Sweeper closes the connections of this node's clients to the pods of a failed node. Its methods must not
// block.
type Sweeper interface {
	// Follow receives the current state of a Failover. Forget receives a deleted Failover.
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

// podSockets gives access to the sockets in the network namespace of a pod.
type podSockets interface {
	podconns.Namespace
	NamespaceInode() (uint64, error)
	Refresh(ctx context.Context, connections []sockets.Socket, visit func(sockets.Socket)) error
	Destroy(ctx context.Context, s sockets.Socket) error
	CanDiscard() bool
	Peek(sockets.Socket) []byte
	Discard(ctx context.Context, pod types.UID, s sockets.Socket) error
	Close() error
}

// kernelSockets implements podSockets.
type kernelSockets struct {
	*sockets.DiagConn
	handover.Discarder
}

// openPodSockets opens the network namespace in dir that has the addresses. node may be nil.
func openPodSockets(ctx context.Context, dir string, addresses []netip.Addr, node *handover.Node) (podSockets, error) {
	conn, err := Enter(ctx, dir, addresses)
	if err != nil {
		return nil, err
	}
	conn.SetFilter(node.Conceal)
	node.AllowResets(conn)
	return kernelSockets{conn, node.NewDiscarder(conn)}, nil
}

// clusterAPI is what the severer needs from Kubernetes.
type clusterAPI interface {
	// resolveTarget checks the current state of a pod. It returns a cannotSeverError if no connections may be
	// closed.
	resolveTarget(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder) (severTarget, error)
	updateStatus(ctx context.Context, fo *v1alpha1.Failover, s v1alpha1.Severed, c severCondition) error
	// emitSeveredEvent records an Event on the Failover with the number of closed connections.
	emitSeveredEvent(fo *v1alpha1.Failover, connections int)
}

// severTarget is a pod for which the severer may close connections.
type severTarget struct {
	podconns.Pod
	endsAt time.Time // see endOf
	// routes are those of the pod's Services, and callers says which of them a connection uses.
	routes  []routes.Route
	callers routes.Callers
	// obstacles is the result of findObstacles. The clients of these routes stay.
	obstacles map[routeKey]string
	// receivers is set only if the order asks for handovers, or for drains to any pod.
	receivers receivers
}

// Severer closes client connections to the pods on one node, when the status of a Failover orders it to.
type Severer struct {
	cfg           Config
	kube          *kubeCluster // nil in tests
	cluster       clusterAPI
	openNamespace func(ctx context.Context, addresses []netip.Addr) (podSockets, error)
	// findProcesses returns the processes in a network namespace. It is nil if they can't be read.
	findProcesses func(namespaceInode uint64) hungprocess.Processes
	taker         requestTaker
	limitWarnings rate.Sometimes
	metrics       *severMetrics
	// Only the simulator changes source and startJob.
	source   *timing.Source
	startJob func(context.Context, *severJob)

	mu   sync.Mutex
	ctx  context.Context // the context of Run; nil before and after it
	jobs map[types.NamespacedName]*severJob
	wg   sync.WaitGroup
}

// New validates cfg and returns a Severer. It sends no request before Run.
func New(cfg Config) (*Severer, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	k, err := newKubeCluster(cfg)
	if err != nil {
		return nil, err
	}
	s, err := newSeverer(cfg, k, func(ctx context.Context, addresses []netip.Addr) (podSockets, error) {
		return openPodSockets(ctx, cfg.Namespaces, addresses, cfg.Handover)
	})
	if err != nil {
		return nil, err
	}
	s.kube = k
	if cfg.Channel != nil {
		channel.HandleTunnels(cfg.Channel, hopPath, newHopKeeper(cfg, k.api, k.listResources).open)
	}
	if cfg.ProcDir != "" {
		processes, err := hungprocess.OpenNodeProcesses(cfg.ProcDir)
		if err != nil {
			return nil, fmt.Errorf("sever: %w", err)
		}
		s.findProcesses = processes.InNamespace
	}
	return s, nil
}

func newSeverer(cfg Config, c clusterAPI, openNamespace func(context.Context, []netip.Addr) (podSockets, error)) (*Severer, error) {
	m, err := newMetrics(cfg.Registerer, cfg.Handover)
	if err != nil {
		return nil, fmt.Errorf("sever: %w", err)
	}
	cfg.ProxyDelay = cmp.Or(cfg.ProxyDelay, routes.ProxyDelay)
	if cfg.History == nil {
		cfg.History = noHistory{}
	}
	s := &Severer{cfg: cfg, cluster: c, openNamespace: openNamespace, taker: cfg.Handover, metrics: m, jobs: map[types.NamespacedName]*severJob{}}
	s.limitWarnings.Interval = time.Minute
	s.startJob = func(ctx context.Context, j *severJob) {
		m.activeJobs.Inc()
		context.AfterFunc(ctx, m.activeJobs.Dec)
		j.launch = func() { s.wg.Go(func() { j.run(ctx) }) }
	}
	return s, nil
}

// Enter finds the network namespace in dir that has all addresses of a pod, and returns a connection for
// listing and closing its sockets.
func Enter(ctx context.Context, dir string, addresses []netip.Addr) (*sockets.DiagConn, error) {
	ns, err := sockets.FindNamespace(ctx, dir, addresses)
	if err != nil {
		return nil, err
	}
	conn, err := sockets.Open(ns)
	// ns can be closed now, because the netlink socket keeps the namespace alive.
	if err := errors.Join(err, ns.Close()); err != nil {
		return nil, err
	}
	return conn, nil
}

// Ready returns nil once the severer watches Failovers, and otherwise an error with the reason.
func (s *Severer) Ready() error { return s.kube.checkSynced() }

// Run follows Failovers and EndpointSlices until ctx ends. While the API is down, no order is renewed, so the
// severer stops closing connections for Failovers within v1alpha1.SeverOrderGood.
func (s *Severer) Run(ctx context.Context) error {
	if _, err := os.ReadDir(s.cfg.Namespaces); err != nil {
		s.cfg.Logger.Warn("Can't read the network namespaces of pods, so no connections can be closed on this node",
			"directory", s.cfg.Namespaces, "error", err)
	}
	stop := s.enableJobs(ctx)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	if s.cfg.Followed != nil {
		group.Go(func() error { return s.followEndpoints(ctx) })
	}
	group.Go(func() error {
		return s.kube.run(ctx, toolscache.ResourceEventHandlerFuncs{
			AddFunc:    func(o any) { s.onFailoverChanged(o) },
			UpdateFunc: func(_, o any) { s.onFailoverChanged(o) },
			DeleteFunc: func(o any) { s.onFailoverDeleted(o) },
		})
	})
	return group.Wait()
}

// enableJobs allows jobs to run. stop ends all jobs and waits for them.
func (s *Severer) enableJobs(ctx context.Context) (stop func()) {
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

// onFailoverChanged starts, updates or stops the job for a Failover.
func (s *Severer) onFailoverChanged(o any) {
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
	key, order := client.ObjectKeyFromObject(fo), s.orderForThisNode(fo)
	s.mu.Lock()
	defer s.mu.Unlock()
	j := s.jobs[key]
	if j != nil && j.failoverUID != fo.UID {
		j.stop()
		j = nil
	}
	if j == nil {
		if s.ctx == nil || isFailoverFinished(fo) && !s.hasUnfinishedSevering(fo) {
			delete(s.jobs, key)
			return
		}
		// Create the job even if the Failover has no order to close connections yet. If the job sees the order
		// arrive, it knows that the order isn't stale.
		j = s.newJob(fo)
		s.jobs[key] = j
	}
	j.setFailover(fo, order, s.source.Now())
	if j.launch != nil && s.ctx != nil && (order != nil || j.hasReceivedOrder) {
		j.launch()
		j.launch = nil
	}
	if isFailoverFinished(fo) {
		j.stop()
		delete(s.jobs, key)
	}
}

func (s *Severer) onFailoverDeleted(o any) {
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

// orderForThisNode returns the Failover's order to close connections if it is addressed to this node's
// severer, and otherwise nil.
func (s *Severer) orderForThisNode(fo *v1alpha1.Failover) *v1alpha1.SeverOrder {
	o := fo.Status.Sever
	if o == nil || o.Node != s.cfg.Node || o.Installation != s.cfg.Namespace || isFailoverFinished(fo) ||
		!meta.IsStatusConditionTrue(fo.Status.Conditions, v1alpha1.ConditionProcessing) {
		return nil
	}
	return o
}

// hasUnfinishedSevering reports whether the Failover's status shows that this node's severer is closing
// connections. A previous severer process has written that status.
func (s *Severer) hasUnfinishedSevering(fo *v1alpha1.Failover) bool {
	d := fo.Status.Severed
	return d != nil && d.Node == s.cfg.Node && meta.IsStatusConditionTrue(fo.Status.Conditions, v1alpha1.ConditionSevering)
}

func isFailoverFinished(fo *v1alpha1.Failover) bool {
	return meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing)
}
