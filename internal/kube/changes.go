package kube

import (
	"context"
	"reflect"
	"sync/atomic"

	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// OnChange calls handle when an object of the kind T changes in a cache. before is nil for a new object, and
// after for a deleted one. OnChange skips the updates that change only what the cache's transform drops.
func OnChange[T any, P interface {
	*T
	client.Object
}](ctx context.Context, c cache.Cache, handle func(before, after P)) error {
	withoutVersion := func(o P) P {
		clone := *o
		P(&clone).SetResourceVersion("")
		return &clone
	}
	return Handle(ctx, c, P(new(T)), toolscache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { handle(nil, o.(P)) },
		UpdateFunc: func(before, after any) {
			if !reflect.DeepEqual(withoutVersion(before.(P)), withoutVersion(after.(P))) {
				handle(before.(P), after.(P))
			}
		},
		DeleteFunc: func(o any) {
			if missed, ok := o.(toolscache.DeletedFinalStateUnknown); ok {
				o = missed.Obj
			}
			before, _ := o.(P)
			if before == nil { // the informer no longer knows the object
				before = new(T)
			}
			handle(before, nil)
		},
	})
}

// Freshness tracks whether a value that is computed from caches is up to date. The zero value is stale.
type Freshness struct{ isFresh atomic.Bool }

// Renew marks the value as up to date, and reports whether it was stale. If it was, the caller must compute it again.
func (f *Freshness) Renew() bool { return !f.isFresh.Swap(true) }

// Invalidate marks values as stale, and signals Follow.
func (d Changes) Invalidate(values ...*Freshness) {
	for _, f := range values {
		f.isFresh.Store(false)
	}
	timing.Wake(d)
}
