package store

import (
	"context"
	"sync"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// valueMerger accumulates values and merges them into a single value.
type valueMerger[T any] interface {
	add(T)
	take() T
}

// mergingQueue passes values from a watch, which must not block, to a reader that may be slow. It merges the
// values that the reader hasn't received yet.
type mergingQueue[T any] struct {
	out      chan T
	notEmpty chan struct{} // signals that values are pending

	mu      sync.Mutex
	pending valueMerger[T]
}

func newMergingQueue[T any](m valueMerger[T]) *mergingQueue[T] {
	return &mergingQueue[T]{out: make(chan T), notEmpty: make(chan struct{}, 1), pending: m}
}

func (m *mergingQueue[T]) put(v T) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pending.add(v)
	timing.Wake(m.notEmpty)
}

func (m *mergingQueue[T]) takeMerged() T {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.notEmpty: // discard the signal of a later put, whose value is included in this take
	default:
	}
	return m.pending.take()
}

// run sends the pending values to m.out until ctx ends, and then closes m.out.
func (m *mergingQueue[T]) run(ctx context.Context) {
	defer close(m.out)
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.notEmpty:
		}
		select {
		case <-ctx.Done():
			return
		case m.out <- m.takeMerged():
		}
	}
}
