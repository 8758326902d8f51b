package execute

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/retry"
)

const (
	// maxConcurrentGateUpdates is how many pods are changed in parallel, because a rollout may create many.
	maxConcurrentGateUpdates = 16
	// readinessGateRequeueDelay is how long to wait before a pod that can't become ready yet is reconciled again.
	readinessGateRequeueDelay = 30 * time.Second
	// podListPageSize is how many pods ReleasePods lists in one request. ReleasePods starts to change each page
	// before it lists the next, because it may soon lose the permission to change pods.
	podListPageSize = 500
)

// GateStarter sets the condition AcceptingGate on every new pod that has Rollcall's readiness gate. Such a pod
// can't become ready until the condition is set, so the GateStarter must work without a Presence, a leader or
// etcd. Every controller replica runs a GateStarter.
type GateStarter struct {
	Pods   PodWriter
	Logger *slog.Logger
	// ForgottenPods identifies pods that are still out of service although no failover directive exists for them,
	// so that the GateStarter can put them back. It is nil while etcd is down, because the directives are unknown
	// then.
	Forgotten ForgottenPods

	hasLoggedForbidden atomic.Bool
}

// ForgottenPods reports whether a pod ("namespace/pod") is still out of service although etcd has no failover
// directive for it. This happens, for example, if etcd has lost its data.
type ForgottenPods interface{ Forgotten(podName string) bool }

// Register adds the GateStarter to a manager, which runs it.
func (s *GateStarter) Register(m manager.Manager) error {
	waitsForGate := predicate.NewPredicateFuncs(func(o client.Object) bool {
		pod, ok := o.(*corev1.Pod)
		return ok && v1alpha1.Gated(pod) && v1alpha1.GateOf(pod) != corev1.ConditionTrue
	})
	return builder.ControllerManagedBy(m).Named("readinessgate").For(&corev1.Pod{}, builder.WithPredicates(waitsForGate)).
		WithOptions(controller.Options{MaxConcurrentReconciles: maxConcurrentGateUpdates, RateLimiter: retry.Limiter()}).
		Complete(s)
}

// Reconcile sets the condition AcceptingGate of one pod to True, unless a failover keeps the pod out of
// service.
func (s *GateStarter) Reconcile(ctx context.Context, req reconcile.Request) (reconcile.Result, error) {
	var pod corev1.Pod
	if err := s.Pods.API.Get(ctx, req.NamespacedName, &pod); err != nil {
		return reconcile.Result{}, client.IgnoreNotFound(err)
	}
	cachedStatus := v1alpha1.GateOf(&pod)
	switch {
	case !v1alpha1.Gated(&pod) || cachedStatus == corev1.ConditionTrue || pod.DeletionTimestamp != nil:
		return reconcile.Result{}, nil
	case cachedStatus == corev1.ConditionFalse && (s.Forgotten == nil || !s.Forgotten.Forgotten(req.String())):
		return reconcile.Result{RequeueAfter: readinessGateRequeueDelay}, nil
	}
	changed, err := s.Pods.setGateConditionIf(ctx, req.NamespacedName, pod.UID, corev1.ConditionTrue, func(current corev1.ConditionStatus) bool { return current == cachedStatus })
	if apierrors.IsForbidden(err) {
		if !s.hasLoggedForbidden.Swap(true) {
			s.Logger.Error("New pods with Rollcall's readiness gate don't become ready: the controller isn't allowed to write the status of pods. Set the Helm value controller.readinessGates=true",
				"server", req.String(), "error", err)
		}
		return reconcile.Result{RequeueAfter: readinessGateRequeueDelay}, nil
	}
	if err == nil && changed {
		s.hasLoggedForbidden.Store(false)
		s.Logger.Info("New pod accepts clients", "server", req.String())
	}
	return reconcile.Result{}, client.IgnoreNotFound(err)
}

// ReleasePods sets the condition AcceptingGate of every pod that still lacks it, in all namespaces. It is for
// uninstalling Rollcall, because then no controller is left to set the condition.
func ReleasePods(ctx context.Context, api client.Client, log *slog.Logger) error {
	s := GateStarter{Pods: PodWriter{API: api, Live: api}, Logger: log}
	var group errgroup.Group // use no context, so that an error for one pod doesn't cancel the updates of the others
	group.SetLimit(maxConcurrentGateUpdates)
	for continueToken := ""; ; {
		var pods corev1.PodList
		if err := api.List(ctx, &pods, client.Limit(podListPageSize), client.Continue(continueToken)); err != nil {
			return errors.Join(fmt.Errorf("listing pods: %w", err), group.Wait())
		}
		for i := range pods.Items {
			if pod := &pods.Items[i]; v1alpha1.Gated(pod) && v1alpha1.GateOf(pod) == "" {
				group.Go(func() error {
					_, err := s.Reconcile(ctx, reconcile.Request{NamespacedName: client.ObjectKeyFromObject(pod)})
					return err
				})
			}
		}
		continueToken = pods.Continue
		if continueToken == "" {
			return group.Wait()
		}
	}
}
