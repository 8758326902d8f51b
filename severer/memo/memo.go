// Package memo remembers the results of slow lookups, such as requests to the API server. Callers that need the same
// key at the same time share one lookup.
package memo

import (
	"context"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/cache"
)

const (
	// lookupTimeout limits a lookup. It goes on if its caller gives up, so that the next caller finds the result.
	lookupTimeout = 10 * time.Second
	// errorLifetime is how long a failed lookup isn't repeated.
	errorLifetime = 250 * time.Millisecond
)

// Memo is safe for concurrent use.
type Memo[K comparable, V any] struct {
	lookUp   func(context.Context, K) (V, error)
	lifetime time.Duration

	mu      sync.Mutex
	results *cache.LRUExpireCache
}

// result has its value and its error once done is closed.
type result[V any] struct {
	done  chan struct{}
	value V
	err   error
}

// New returns a Memo that keeps up to size results, each for lifetime.
func New[K comparable, V any](size int, lifetime time.Duration, lookUp func(context.Context, K) (V, error)) *Memo[K, V] {
	return &Memo[K, V]{lookUp: lookUp, lifetime: lifetime, results: cache.NewLRUExpireCache(size)}
}

// Get returns the result for a key. It waits for a lookup until ctx ends.
func (m *Memo[K, V]) Get(ctx context.Context, key K) (value V, _ error) {
	r := m.resultOf(ctx, key)
	select {
	case <-r.done:
		return r.value, r.err
	case <-ctx.Done():
		return value, ctx.Err()
	}
}

// Has reports whether Get would begin no lookup.
func (m *Memo[K, V]) Has(key K) bool {
	_, isKnown := m.results.Get(key)
	return isKnown
}

// Forget drops a result that has turned out to be outdated.
func (m *Memo[K, V]) Forget(key K) { m.results.Remove(key) }

func (m *Memo[K, V]) resultOf(ctx context.Context, key K) *result[V] {
	m.mu.Lock()
	defer m.mu.Unlock()
	if known, ok := m.results.Get(key); ok {
		return known.(*result[V])
	}
	r := &result[V]{done: make(chan struct{})}
	m.results.Add(key, r, lookupTimeout)
	go func() {
		defer close(r.done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupTimeout)
		defer cancel()
		lifetime := m.lifetime
		r.value, r.err = m.lookUp(ctx, key)
		if r.err != nil {
			lifetime = errorLifetime
		}
		m.results.Add(key, r, lifetime)
	}()
	return r
}
