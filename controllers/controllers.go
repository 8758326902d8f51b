// Package controllers runs Rollcall's controller. Package core decides what to do. This package passes the
// changes in etcd and in the Kubernetes API to the core, and package execute carries its decisions out. To
// follow a decision, begin with controlLoop.run.
//
// All replicas watch and judge, so that each can take over at once. Only the leader acts. It is elected in
// etcd, which refuses the writes of a former leader.
package controllers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/go-logr/logr"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/config"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	metricsserver "sigs.k8s.io/controller-runtime/pkg/metrics/server"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/dispatch"
	"github.com/rollcall-dev/rollcall/controllers/execute"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/controllers/gateways"
	"github.com/rollcall-dev/rollcall/controllers/guard"
	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/controllers/pause"
	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/derivation"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/store"
)

const (
	// cacheSyncTimeout is practically unlimited, so that the controller keeps waiting for its caches while
	// the API server is down.
	cacheSyncTimeout = 365 * 24 * time.Hour
	// shutdownTimeout limits how long the controllers may take to stop.
	shutdownTimeout = 10 * time.Second
)

// Config configures one replica of the controller.
type Config struct {
	// Store is an open connection to etcd. The caller closes it after Run has returned.
	Store *store.Store
	// RestConfig is the configuration of the clients for the API server. If it sets no limit for the rate of
	// requests, there is none, because the API server has its own limit.
	RestConfig *rest.Config
	// Namespace is the namespace of this installation.
	Namespace string
	// LabelledOnly restricts this installation to Presences whose label names it. See v1alpha1.Installation.
	LabelledOnly bool
	// GossipOnNodes is true if agents gossip over the host network, while their heartbeats use the pod
	// network.
	GossipOnNodes bool
	// GatesNewPods is true if an admission policy adds the readiness gate AcceptingGate to new pods of
	// Presences that use the gate.
	GatesNewPods bool
	// DivertsInSlices is true if an admission policy or webhook marks endpoints as not ready while an
	// annotation of their EndpointSlice lists their pods: see v1alpha1.OutOfServiceAnnotation.
	DivertsInSlices bool
	// NodeFailoverMode is the mode in which the leader keeps the default Presence that tracks nodes, also if a user
	// changes it. If it is empty, that Presence starts in mode Advise.
	NodeFailoverMode v1alpha1.FailoverMode
	// WatchServices gives each Service a derived Presence. Without it, the leader deletes the derived ones.
	WatchServices bool
	// DerivedSettings are the settings of the derived Presences in mode Automatic: the fields failover,
	// followEndpoints, interchangeable, overload and rebalance of spec.servers, as JSON. It may be empty.
	DerivedSettings string
	// PreStopDelay is the length of the preStop hook that the webhook adds to new pods of labelled Services, or 0 if
	// there is none.
	PreStopDelay time.Duration
	// ObserveOnly makes all Presences advise, whatever their modes say. Only Rollcall's own heartbeat servers
	// still fail over.
	ObserveOnly bool
	// ID names this replica in the election. The routes of Handle answer the API server only if it is the name
	// of the replica's pod.
	ID     string
	Logger *slog.Logger
	// Witness probes servers in place of the agents, while this replica leads and too few agents can probe them.
	// Its name must be record.ControllerObserverName(ID). If Witness is nil, this replica probes no servers.
	Witness *prober.Fallback
	// Registerer registers the metrics. They are served on MetricsAddress only if Registerer is
	// controller-runtime's registry (sigs.k8s.io/controller-runtime/pkg/metrics.Registry).
	Registerer prometheus.Registerer
	// MetricsAddress serves /metrics, and HealthAddress /healthz and /readyz. An empty address or "0" turns them
	// off.
	MetricsAddress, HealthAddress string
	// RecordingTime is how far back the recording of this replica's inputs and decisions goes. RecordingMemory
	// limits its size in memory, in bytes. If one of them is 0, nothing is recorded.
	RecordingTime   time.Duration
	RecordingMemory int64
	// Readers may read the routes of Handle without going through the API server. It lists namespaces, IP
	// addresses and CIDRs, separated by commas.
	Readers string
}

func (c *Config) validate() error {
	switch {
	case c.Store == nil:
		return errors.New("controllers: Store is missing")
	case c.RestConfig == nil:
		return errors.New("controllers: RestConfig is missing")
	case c.Namespace == "":
		return errors.New("controllers: Namespace is missing: that of the installation")
	case c.ID == "":
		return errors.New("controllers: ID is missing: the name of this replica")
	case c.Logger == nil || c.Registerer == nil:
		return errors.New("controllers: Logger or Registerer is missing")
	}
	if _, err := derivation.ParseTemplate(c.DerivedSettings); err != nil {
		return fmt.Errorf("controllers: DerivedSettings %w", err)
	}
	if c.MetricsAddress == "" {
		c.MetricsAddress = "0"
	}
	if c.HealthAddress == "" {
		c.HealthAddress = "0"
	}
	return nil
}

// Controllers is one replica of the controller.
type Controllers struct {
	cfg             Config
	manager         manager.Manager
	loop            *controlLoop
	elector         *lead.Elector
	pauseReconciler *pause.Reconciler
	apiRetrier      *retry.Retrier
	explainHandler  *explain.Handler
	routeGuard      *guard.Guard
	cachedPods      podStore
	podAddresses    addressIndex
	leaderTasks     []leaderTask
}

// New returns a replica of the controller. It sends no requests.
func New(cfg Config) (*Controllers, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	c := &Controllers{cfg: cfg}
	c.leaderTasks = c.newLeaderTasks()
	if err := c.initComponents(); err != nil {
		return nil, fmt.Errorf("controllers: %w", err)
	}
	return c, nil
}

func (c *Controllers) initComponents() (err error) {
	cfg := c.cfg
	throttle, restConfig := dispatch.NewThrottle(cfg.Logger), rest.CopyConfig(cfg.RestConfig)
	restConfig.Wrap(throttle.Wrap)
	if c.manager, err = newManager(restConfig, cfg.Logger, cfg.MetricsAddress, cfg.HealthAddress); err != nil {
		return err
	}
	coreConfig := core.Config{
		Installation:        v1alpha1.Installation{Namespace: cfg.Namespace, LabelledOnly: cfg.LabelledOnly},
		DerivedSettings:     cfg.DerivedSettings,
		GossipOnHostNetwork: cfg.GossipOnNodes, InjectsReadinessGate: cfg.GatesNewPods, HasEndpointSliceAdmission: cfg.DivertsInSlices, ObserveOnly: cfg.ObserveOnly,
		PreStopDelay: cfg.PreStopDelay,
	}
	if cfg.Witness != nil {
		self := cfg.Witness.Identity()
		coreConfig.FallbackObserver = &self
	}
	c.loop = newControlLoop(coreConfig, recording.New(recording.Config{Time: cfg.RecordingTime, Memory: cfg.RecordingMemory, Logger: cfg.Logger}))
	c.loop.store, c.loop.logger = cfg.Store, cfg.Logger
	if c.loop.metrics, err = newMetrics(cfg.Registerer); err != nil {
		return err
	}
	if c.apiRetrier, err = retry.New(cfg.Logger, cfg.Registerer, retry.Operations...); err != nil {
		return err
	}
	if c.loop.probeLists, err = c.newProbeListPublisher(); err != nil {
		return err
	}
	api, apiReader := c.manager.GetClient(), c.manager.GetAPIReader()
	c.pauseReconciler = &pause.Reconciler{API: api, Live: apiReader, Namespace: cfg.Namespace, Switch: c, Retry: c.apiRetrier, Logger: cfg.Logger}
	if c.elector, err = lead.New(lead.Config{Store: cfg.Store, ID: cfg.ID, Logger: cfg.Logger, Registerer: cfg.Registerer, Callbacks: c}); err != nil {
		return err
	}
	workloads, err := kube.NewWorkloadReader(c.manager.GetConfig())
	if err != nil {
		return err
	}
	c.loop.effects = dispatch.New(throttle, c.loop.Enqueue)
	c.loop.executor, err = execute.New(execute.Config{
		Client: api, APIReader: apiReader, Store: cfg.Store, Installation: coreConfig.Installation, Workloads: workloads,
		Recorder: c.manager.GetEventRecorder("rollcall-controller"), Retrier: c.apiRetrier, Logger: cfg.Logger, Registerer: cfg.Registerer, Results: c.loop.effects,
	})
	if err != nil {
		return err
	}
	c.loop.elector, c.loop.pauseReconciler = c.elector, c.pauseReconciler
	c.explainHandler, err = explain.New(explain.Config{Judge: c, Sessions: sessionFinder{Store: cfg.Store, Known: c}, ID: cfg.ID})
	if err != nil {
		return err
	}
	if c.routeGuard, err = c.newRouteGuard(); err != nil {
		return err
	}
	cfg.Store.OnDataLoss(func() { c.loop.Enqueue(core.StoreDataLost{}) })
	starter := &execute.GateStarter{Pods: execute.PodWriter{API: api, Live: apiReader}, Logger: cfg.Logger, Forgotten: c}
	return errors.Join(
		starter.Register(c.manager),
		c.manager.AddHealthzCheck("alive", func(*http.Request) error { return nil }),
		c.manager.AddReadyzCheck("judging", func(*http.Request) error { return c.Ready() }),
		c.manager.Add(manager.RunnableFunc(c.runComponents)),
	)
}

// newManager returns a manager whose cache keeps only the fields that the controller reads.
func newManager(restConfig *rest.Config, log *slog.Logger, metricsAddress, healthAddress string) (manager.Manager, error) {
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	rc := rest.CopyConfig(restConfig)
	if rc.QPS == 0 {
		rc.QPS = -1
	}
	timeout := shutdownTimeout
	return manager.New(rc, manager.Options{
		Scheme:                  scheme,
		MapperProvider:          newStaticRESTMapper,
		Logger:                  logr.FromSlogHandler(log.Handler()),
		LeaderElection:          false, // the leader is elected in etcd: see package lead
		Metrics:                 metricsserver.Options{BindAddress: metricsAddress},
		HealthProbeBindAddress:  healthAddress,
		GracefulShutdownTimeout: &timeout,
		Controller: config.Controller{
			SkipNameValidation: new(true), // several replicas may run in one process, in tests
			CacheSyncTimeout:   cacheSyncTimeout,
		},
		Cache: cache.Options{ByObject: map[client.Object]cache.ByObject{
			&corev1.Pod{}: {Transform: new(podSlimmer).Transform}, &corev1.Node{}: {Transform: cluster.StripUnusedFields}, &corev1.Service{}: {Transform: cluster.StripUnusedFields},
			&v1alpha1.Presence{}: {Transform: cluster.StripUnusedFields}, &v1alpha1.Failover{}: {Transform: cluster.StripUnusedFields},
			&discoveryv1.EndpointSlice{}: {Transform: cluster.StripUnusedFields}, &corev1.Namespace{}: {Transform: cluster.StripUnusedFields},
			&appsv1.Deployment{}: {Transform: cluster.StripUnusedFields}, &appsv1.StatefulSet{}: {Transform: cluster.StripUnusedFields},
		}},
	})
}

// newStaticRESTMapper maps the kinds that the controllers use to their resources. With a fixed list, the clients don't have to
// ask the API server, which can fail while an aggregated API service is down.
func newStaticRESTMapper(*rest.Config, *http.Client) (meta.RESTMapper, error) {
	m := meta.NewDefaultRESTMapper(nil)
	m.Add(corev1.SchemeGroupVersion.WithKind("Pod"), meta.RESTScopeNamespace)
	m.Add(corev1.SchemeGroupVersion.WithKind("Node"), meta.RESTScopeRoot)
	m.Add(corev1.SchemeGroupVersion.WithKind("Namespace"), meta.RESTScopeRoot)
	m.Add(corev1.SchemeGroupVersion.WithKind("Service"), meta.RESTScopeNamespace)
	m.Add(corev1.SchemeGroupVersion.WithKind("ConfigMap"), meta.RESTScopeNamespace)
	m.Add(appsv1.SchemeGroupVersion.WithKind("Deployment"), meta.RESTScopeNamespace)
	m.Add(appsv1.SchemeGroupVersion.WithKind("StatefulSet"), meta.RESTScopeNamespace)
	m.Add(discoveryv1.SchemeGroupVersion.WithKind("EndpointSlice"), meta.RESTScopeNamespace)
	m.Add(authorizationv1.SchemeGroupVersion.WithKind("SelfSubjectAccessReview"), meta.RESTScopeRoot)
	m.Add(v1alpha1.GroupVersion.WithKind("Presence"), meta.RESTScopeNamespace)
	m.Add(v1alpha1.GroupVersion.WithKind("Failover"), meta.RESTScopeNamespace)
	return m, nil
}

// Run runs the controllers until the context ends. While the API server or etcd is down, they wait, and aren't
// Ready.
func (c *Controllers) Run(ctx context.Context) error {
	err := c.manager.Start(ctx)
	c.loop.executor.Wait()
	c.pauseReconciler.Wait()
	if err != nil {
		return fmt.Errorf("controllers: %w", err)
	}
	return nil
}

// runComponents runs all components that need the manager's caches. The manager calls it once the caches have
// started.
func (c *Controllers) runComponents(ctx context.Context) error {
	leases, err := coordinationv1client.NewForConfig(c.manager.GetConfig())
	if err != nil {
		return err
	}
	routes, err := gateways.New(c.manager.GetConfig(), c.loop.Enqueue, c.cfg.Logger)
	if err != nil {
		return err
	}
	g, groupCtx := errgroup.WithContext(ctx)
	g.Go(func() error { return routes.Run(groupCtx) })
	g.Go(func() error { return c.loop.recording.Run(groupCtx) })
	g.Go(func() error { return c.loop.effects.Run(groupCtx, c.loop.executor) })
	g.Go(func() error {
		watchStore(groupCtx, c.cfg.Store, c.cfg.Namespace, c.loop)
		return nil
	})
	g.Go(func() error {
		// The controller must not make decisions or become the leader until it has loaded all Kubernetes
		// objects.
		if err := watchKubernetes(groupCtx, c.manager.GetCache(), c.kindsToWatch(), c.apiRetrier, c.loop); err != nil {
			return err
		}
		if err := routes.WaitForSync(groupCtx); err != nil {
			return err
		}
		if err := c.cachedPods.attach(groupCtx, c.manager.GetCache()); err != nil {
			return err
		}
		if err := c.podAddresses.attach(groupCtx, c.manager.GetCache()); err != nil {
			return err
		}
		c.pauseReconciler.Read(groupCtx)
		g.Go(func() error { return c.elector.Run(groupCtx) })
		for _, task := range c.leaderTasks {
			g.Go(func() error { return task.run(groupCtx) })
		}
		g.Go(func() error {
			return pollNodeLeases(groupCtx, leases.Leases(corev1.NamespaceNodeLease), c.loop, c.cfg.Logger)
		})
		return c.loop.run(groupCtx)
	})
	if err := g.Wait(); ctx.Err() == nil {
		return err
	}
	return nil // errors after ctx has ended are part of a normal shutdown
}

// kindsToWatch returns the kinds that the core needs. It includes EndpointSlices and Namespaces only with
// DivertsInSlices.
func (c *Controllers) kindsToWatch() []client.Object {
	all := []client.Object{&v1alpha1.Presence{}, &corev1.Pod{}, &corev1.Node{}, &corev1.Service{}, &v1alpha1.Failover{}}
	if c.cfg.DivertsInSlices {
		all = append(all, &discoveryv1.EndpointSlice{}, &corev1.Namespace{})
	}
	return all
}

// Begin is called when this replica has won the leader election, before it acts as the leader. It implements
// lead.LeaderCallbacks.
func (c *Controllers) Begin(ctx context.Context, l *store.Leadership) {
	c.pauseReconciler.Begin(ctx, l)
}

// Changed is called when this replica becomes the leader or stops being the leader. It implements
// lead.LeaderCallbacks.
func (c *Controllers) Changed(t *lead.Term) {
	if t == nil {
		c.loop.Enqueue(core.LeadershipChange{})
		return
	}
	c.loop.Enqueue(core.LeadershipChange{Term: t.Term()})
	for _, task := range c.leaderTasks {
		task.notifyNewTerm(t)
	}
}

// Leading reports whether this replica is the leader.
func (c *Controllers) Leading() bool { return c.elector.CurrentTerm() != nil }

// Ready returns nil once this replica can make decisions, and otherwise the reason why it can't yet.
func (c *Controllers) Ready() error {
	r := c.loop.loadLatestJudgement()
	switch {
	case r == nil:
		return errors.New("the API server or etcd hasn't sent everything that is needed yet")
	case !r.Controller.WarmedUp:
		return errors.New("warming up")
	case r.Controller.StoreUnavailableFor > 0:
		return fmt.Errorf("etcd hasn't answered for %v", r.Controller.StoreUnavailableFor.Round(time.Millisecond))
	}
	return nil
}
