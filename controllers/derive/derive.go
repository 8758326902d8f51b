// Package derive writes status.fromService of the Presences that name a Service, and keeps the derived
// Presences. It runs on the leader. Package decision/derivation makes the decisions.
package derive

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/events"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/decision/derivation"
)

// maxBackoff is the longest wait before another attempt in a namespace. It is longer than retry.Last, because
// a quota or an admission policy may refuse derived Presences for good.
const maxBackoff = time.Minute

// Config configures Run.
type Config struct {
	Installation v1alpha1.Installation
	// WatchServices gives each Service a derived Presence. Without it, Run deletes the derived ones.
	WatchServices bool
	// Settings is a part of spec.servers, as JSON. The derived Presences in mode Automatic get it. It may be empty.
	Settings string
	// AddsPreStop fills in status.fromService.preStop. Run then also watches Deployments and StatefulSets.
	AddsPreStop bool
	// Cache has the objects without the fields that cluster.StripUnusedFields removes.
	Cache cache.Informers
	API   client.Client
	// Live reads from the API server, because cached pods have no probes.
	Live     client.Reader
	Recorder events.EventRecorder
	Logger   *slog.Logger
}

// deriver is the state of one leadership term.
type deriver struct {
	Config
	// queue has the namespaces that need a plan. Watches put changes into the planner, so mu guards it. No
	// request is sent while mu is held.
	queue   workqueue.TypedRateLimitingInterface[string]
	mu      sync.Mutex
	planner *derivation.Planner
}

// Run works until the context ends.
func Run(ctx context.Context, cfg Config) error {
	template, err := derivation.ParseTemplate(cfg.Settings)
	if err != nil {
		return fmt.Errorf("the field Settings %w", err)
	}
	d := &deriver{
		Config: cfg, planner: derivation.NewPlanner(derivation.Config{Installation: cfg.Installation, WatchServices: cfg.WatchServices, Template: template, AddsPreStop: cfg.AddsPreStop}),
		queue: workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](retry.First, maxBackoff)),
	}
	defer d.queue.ShutDown()
	defer context.AfterFunc(ctx, d.queue.ShutDown)()
	kinds := []client.Object{&v1alpha1.Presence{}, &corev1.Service{}, &corev1.Pod{}, &corev1.Namespace{}}
	if cfg.AddsPreStop {
		kinds = append(kinds, &appsv1.Deployment{}, &appsv1.StatefulSet{})
	}
	// Wait until the planner has all objects. If some were missing, the plan would delete Presences, and their history
	// would be lost.
	for _, kind := range kinds {
		stop, err := d.watch(ctx, kind)
		if err != nil {
			return fmt.Errorf("watching %T: %w", kind, err)
		}
		defer stop()
	}
	for {
		namespace, isShutDown := d.queue.Get()
		if isShutDown || ctx.Err() != nil {
			return nil
		}
		switch err := d.reconcile(ctx, namespace); {
		case err == nil:
			d.queue.Forget(namespace)
		case ctx.Err() == nil:
			if !errors.Is(err, errUnread) && !apierrors.IsConflict(err) {
				d.Logger.Warn("The Presences of Services could not be updated. The controller tries again", "namespace", namespace, "error", err)
			}
			d.queue.AddRateLimited(namespace)
		}
		d.queue.Done(namespace)
	}
}

// watch gives the planner the objects of one kind, and returns once it has all that exist.
func (d *deriver) watch(ctx context.Context, kind client.Object) (stop func(), err error) {
	informer, err := d.Cache.GetInformer(ctx, kind)
	if err != nil {
		return nil, err
	}
	put := func(o any) { d.withPlanner(func(p *derivation.Planner) { p.Put(o.(client.Object)) }) }
	handler, err := informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
		AddFunc:    put,
		UpdateFunc: func(_, o any) { put(o) },
		DeleteFunc: func(o any) {
			if tombstone, ok := o.(toolscache.DeletedFinalStateUnknown); ok {
				o = tombstone.Obj
			}
			if o, ok := o.(client.Object); ok {
				d.withPlanner(func(p *derivation.Planner) { p.Delete(o) })
			}
		},
	})
	if err != nil {
		return nil, err
	}
	stop = func() { _ = informer.RemoveEventHandler(handler) } // it fails only for the handler of another informer
	if !toolscache.WaitForCacheSync(ctx.Done(), handler.HasSynced) {
		stop()
		return nil, ctx.Err()
	}
	return stop, nil
}

// withPlanner calls use with the planner while it holds d.mu. Then it queues the namespaces that have changed.
func (d *deriver) withPlanner(use func(*derivation.Planner)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	use(d.planner)
	for _, namespace := range d.planner.TakeChanged() {
		d.queue.Add(namespace)
	}
}
