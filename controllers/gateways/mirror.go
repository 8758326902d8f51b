package gateways

import (
	"context"
	"math"
	"reflect"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	toolscache "k8s.io/client-go/tools/cache"
	"k8s.io/utils/clock"
)

// mirror keeps a summary of each object of one kind, and reports when a summary changes. It is the store of a
// reflector. Unlike an informer, it can go on with another version of the API, and reports when it has no access.
type mirror[T any] struct {
	// summarize returns nil for an object that doesn't matter.
	summarize func(metav1.Object) *T
	// onChange gets nil if an object is gone, or no longer matters.
	onChange func(types.NamespacedName, *T)
	// onAccess gets the reason why the objects can't be read, and nil when they can be read again.
	onAccess func(denial error)
	// onError gets the other errors.
	onError func(error)

	summaries map[types.NamespacedName]*T // only the goroutine that runs the reflector uses it
	lists     int                         // likewise

	mu       sync.Mutex
	isDenied bool
	isKnown  bool // the objects have been listed, or onAccess has got a denial
}

// summary replaces an object while the reflector collects a list.
type summary[T any] struct {
	metav1.ObjectMeta
	value *T
}

// run watches until ctx ends. It keeps trying after a refusal, so a new permission needs no restart.
func (m *mirror[T]) run(ctx context.Context, source *toolscache.ListWatch) {
	reflector := toolscache.NewReflector(source, nil, m, 0)
	delay := wait.Backoff{Duration: time.Second, Factor: 2, Jitter: 0.5, Steps: math.MaxInt32, Cap: maxRetryDelay}.DelayWithReset(clock.RealClock{}, 4*maxRetryDelay)
	_ = delay.Until(ctx, true, true, func(ctx context.Context) (bool, error) { // it fails only when ctx ends
		before := m.lists
		switch err := reflector.ListAndWatchWithContext(ctx); {
		case err == nil || ctx.Err() != nil:
		case m.lists == before && (apierrors.IsForbidden(err) || apierrors.IsNotFound(err)):
			m.setAccess(err)
		default:
			m.onError(err)
		}
		return false, nil //nolint:nilerr // an error would end the retries
	})
}

// clear forgets the objects of a kind that no longer exists. run must have returned.
func (m *mirror[T]) clear() { _ = m.Replace(nil, "") }

func (m *mirror[T]) setAccess(denial error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setAccessLocked(denial)
}

func (m *mirror[T]) setAccessLocked(denial error) {
	if isDenied := denial != nil; isDenied != m.isDenied {
		m.onAccess(denial)
		m.isDenied = isDenied
	}
	m.isKnown = true
}

// expectList makes hasAnswer false until the next list or denial.
func (m *mirror[T]) expectList() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isKnown = false
}

// denyUnlessKnown reports a denial, unless the objects have been listed, or their kind is known to be absent.
func (m *mirror[T]) denyUnlessKnown(denial error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.isKnown {
		m.setAccessLocked(denial)
	}
}

func (m *mirror[T]) hasAnswer() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.isKnown
}

func (m *mirror[T]) summaryOf(object any) *summary[T] {
	if s, isSummary := object.(*summary[T]); isSummary {
		return s
	}
	o := object.(metav1.Object)
	return &summary[T]{metav1.ObjectMeta{Namespace: o.GetNamespace(), Name: o.GetName()}, m.summarize(o)}
}

func (m *mirror[T]) set(key types.NamespacedName, value *T) {
	if reflect.DeepEqual(m.summaries[key], value) {
		return
	}
	if m.summaries == nil {
		m.summaries = map[types.NamespacedName]*T{}
	}
	m.summaries[key] = value
	if value == nil {
		delete(m.summaries, key)
	}
	m.onChange(key, value)
}

func keyOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}

// The remaining methods implement toolscache.TransformingStore.

func (m *mirror[T]) Transformer() toolscache.TransformFunc {
	return func(object any) (any, error) { return m.summaryOf(object), nil }
}

func (m *mirror[T]) Add(object any) error { return m.Update(object) }

func (m *mirror[T]) Update(object any) error {
	s := m.summaryOf(object)
	m.set(keyOf(s), s.value)
	return nil
}

func (m *mirror[T]) Delete(object any) error {
	m.set(keyOf(object.(metav1.Object)), nil)
	return nil
}

func (m *mirror[T]) Replace(objects []any, _ string) error {
	exists := make(map[types.NamespacedName]bool, len(objects))
	for _, object := range objects {
		s := m.summaryOf(object)
		exists[keyOf(s)] = true
		m.set(keyOf(s), s.value)
	}
	for key := range m.summaries {
		if !exists[key] {
			m.set(key, nil)
		}
	}
	m.lists++
	m.setAccess(nil)
	return nil
}

func (m *mirror[T]) Resync() error { return nil }
