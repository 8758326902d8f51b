package controllers

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/retry"
)

// maxNodeModeBackoff is longer than retry.Last, because an admission policy may refuse the change for good.
const maxNodeModeBackoff = time.Minute

// nodeModeReconciler keeps nodes.failover.mode of the Presence DefaultNodesPresence at Mode. It changes no other field.
type nodeModeReconciler struct {
	Namespace string
	Mode      v1alpha1.FailoverMode
	Cache     cache.Cache
	API       client.Writer
	Logger    *slog.Logger
}

// Run works until the context ends.
func (r nodeModeReconciler) Run(ctx context.Context) error {
	queue := workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[string](retry.First, maxNodeModeBackoff))
	defer queue.ShutDown()
	defer context.AfterFunc(ctx, queue.ShutDown)()
	enqueue := func(o any) {
		if p := o.(client.Object); p.GetNamespace() == r.Namespace && p.GetName() == DefaultNodesPresence {
			queue.Add(DefaultNodesPresence)
		}
	}
	informer, err := r.Cache.GetInformer(ctx, &v1alpha1.Presence{})
	if err != nil {
		return err
	}
	handler, err := informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{AddFunc: enqueue, UpdateFunc: func(_, o any) { enqueue(o) }})
	if err != nil {
		return err
	}
	defer func() { _ = informer.RemoveEventHandler(handler) }() // it fails only for the handler of another informer
	for {
		if _, isShutDown := queue.Get(); isShutDown {
			return nil
		}
		switch err := client.IgnoreNotFound(r.reconcile(ctx)); {
		case err == nil:
			queue.Forget(DefaultNodesPresence)
		case ctx.Err() == nil:
			r.Logger.Warn("The mode for nodes could not be set. The controller tries again", "error", err)
			queue.AddRateLimited(DefaultNodesPresence)
		}
		queue.Done(DefaultNodesPresence)
	}
}

func (r nodeModeReconciler) reconcile(ctx context.Context) error {
	var p v1alpha1.Presence
	if err := r.Cache.Get(ctx, client.ObjectKey{Namespace: r.Namespace, Name: DefaultNodesPresence}, &p); err != nil {
		return err
	}
	if p.Spec.Nodes == nil || p.Spec.Nodes.Failover.Mode == r.Mode {
		return nil
	}
	patch := fmt.Appendf(nil, `{"spec": {"nodes": {"failover": {"mode": %q}}}}`, r.Mode)
	if err := r.API.Patch(ctx, &p, client.RawPatch(types.MergePatchType, patch)); err != nil {
		return err
	}
	r.Logger.Info("Mode for nodes set to the Helm value controller.nodeFailover", "presence", r.Namespace+"/"+DefaultNodesPresence, "mode", string(r.Mode))
	return nil
}
