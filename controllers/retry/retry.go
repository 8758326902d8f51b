// Package retry repeats failed calls to the API server and to etcd, with random waits in between, and counts
// them.
package retry

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/rollcall-dev/rollcall/internal/store"
)

// Each wait is a random time up to a bound. The bound doubles from First to Last.
const (
	First = 50 * time.Millisecond
	Last  = 5 * time.Second
)

// Operations are the values of the label "operation" of the metric.
var Operations = []string{
	"createFailover", "failoverStatus", "pruneFailovers", "putDirective", "deleteDirective", "countSessions", "label", "gate", "mayGate",
	"evict", "mayEvict", "presenceStatus", "presenceRepair", "taint", "mayTaint", "markNode", "mayMarkNodes", "defaultPresence", "watch", "keep", "keepPause",
	"unseat", "readWorkload", "endpointSlice",
}

// Retrier repeats calls.
type Retrier struct {
	logger  *slog.Logger
	retries *prometheus.CounterVec
}

// New makes a Retrier for some operations.
func New(logger *slog.Logger, registerer prometheus.Registerer, what ...string) (*Retrier, error) {
	r := &Retrier{logger: logger, retries: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "rollcall_controller_retries_total",
		Help: "Failed calls to the API server or etcd that were repeated, by operation.",
	}, []string{"operation"})}
	for _, w := range what {
		r.retries.WithLabelValues(w)
	}
	return r, registerer.Register(r.retries)
}

// Do calls f until it succeeds, until the context ends, or until another attempt can't help. It returns the last
// error.
func (r *Retrier) Do(ctx context.Context, operation string, f func(context.Context) error) error {
	for bound := First; ; bound = min(2*bound, Last) {
		err := f(ctx)
		if err == nil || ctx.Err() != nil || Final(err) {
			return err
		}
		r.retries.WithLabelValues(operation).Inc()
		wait := rand.N(bound)
		if asked, ok := apierrors.SuggestsClientDelay(err); ok {
			wait += time.Duration(asked) * time.Second
		}
		r.logger.Warn("Call failed. The controller repeats it", "operation", operation, "after", wait, "error", err)
		t := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			t.Stop()
			return err
		case <-t.C:
		}
	}
}

// Count counts a retry that the caller makes without Do.
func (r *Retrier) Count(operation string) { r.retries.WithLabelValues(operation).Inc() }

// Final tells whether another attempt can't help: the object is gone, the API server refuses the change, or this
// replica doesn't lead any more.
func Final(err error) bool {
	return apierrors.IsNotFound(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err) ||
		apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) ||
		apierrors.HasStatusCause(err, "NamespaceTerminating") ||
		errors.Is(err, store.ErrNotLeader) || errors.Is(err, store.ErrLost)
}

// Limiter returns a rate limiter that makes a reconciler wait in the same way.
func Limiter() workqueue.TypedRateLimiter[reconcile.Request] {
	return jittered{workqueue.NewTypedItemExponentialFailureRateLimiter[reconcile.Request](First, Last)}
}

type jittered struct {
	workqueue.TypedRateLimiter[reconcile.Request]
}

func (j jittered) When(r reconcile.Request) time.Duration {
	return rand.N(j.TypedRateLimiter.When(r) + 1)
}
