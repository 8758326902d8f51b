package sever

import (
	"context"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

// namespaceWatch has the Services and EndpointSlices of one namespace. It wakes a follower only for its own Services.
type namespaceWatch struct {
	stop func()
	// synced is closed once the index has the whole namespace.
	synced chan struct{}

	mu    sync.Mutex
	index *routes.Index
	// Only the goroutine of followEndpoints changes this map, and it reads the map without the lock.
	subscriptions map[types.UID]*subscription
}

// subscription is what a namespaceWatch knows about one follower.
type subscription struct {
	follower *podFollower
	pod      *corev1.Pod
	// own has the names of the Services that have ever listed the pod. The follower has yet to read those in changed.
	own, changed map[string]bool
}

func newNamespaceWatch() *namespaceWatch {
	return &namespaceWatch{synced: make(chan struct{}), index: routes.NewIndex(), subscriptions: map[types.UID]*subscription{}}
}

func (s *Severer) watchNamespace(ctx context.Context, namespace string) (*namespaceWatch, error) {
	scope := func() cache.ByObject {
		return cache.ByObject{Namespaces: map[string]cache.Config{namespace: {}}, Transform: strip}
	}
	c, err := s.kube.api.Cache(map[client.Object]cache.ByObject{&corev1.Service{}: scope(), &discoveryv1.EndpointSlice{}: scope()})
	if err != nil {
		return nil, err
	}
	w := newNamespaceWatch()
	handler := toolscache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { w.replace(nil, o) }, UpdateFunc: w.replace, DeleteFunc: func(o any) { w.replace(o, nil) },
	}
	var handled []toolscache.InformerSynced
	for _, kind := range []client.Object{&corev1.Service{}, &discoveryv1.EndpointSlice{}} {
		informer, err := c.GetInformer(ctx, kind, cache.BlockUntilSynced(false))
		if err != nil {
			return nil, err
		}
		registration, err := informer.AddEventHandler(handler)
		if err != nil {
			return nil, err
		}
		handled = append(handled, registration.HasSynced)
	}
	ctx, w.stop = context.WithCancel(ctx)
	s.wg.Go(func() { _ = c.Start(ctx) }) // it fails only if it was started before
	s.wg.Go(func() {
		if toolscache.WaitForCacheSync(ctx.Done(), handled...) {
			close(w.synced)
		}
	})
	return w, nil
}

// replace applies the change of a Service or a slice. before is nil for a new object, and after for a deleted one.
func (w *namespaceWatch) replace(before, after any) {
	if missed, ok := before.(toolscache.DeletedFinalStateUnknown); ok {
		before = missed.Obj
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch o := before.(type) {
	case *corev1.Service:
		w.index.RemoveService(o)
		w.notify(o.Name)
	case *discoveryv1.EndpointSlice:
		w.index.RemoveSlice(o)
		w.notify(routes.ServiceNameOf(o))
	}
	switch o := after.(type) {
	case *corev1.Service:
		w.index.SetService(o)
		w.notify(o.Name)
	case *discoveryv1.EndpointSlice:
		w.index.AddSlice(o)
		w.notify(routes.ServiceNameOf(o))
		for _, sub := range w.subscriptions {
			w.findOwnServices(sub)
		}
	}
}

func (w *namespaceWatch) notify(service string) {
	for _, sub := range w.subscriptions {
		if sub.own[service] {
			sub.noteChange(service)
		}
	}
}

func (w *namespaceWatch) findOwnServices(sub *subscription) {
	for _, name := range w.index.Listing(sub.pod) {
		if !sub.own[name] {
			sub.own[name] = true
			sub.noteChange(name)
		}
	}
}

func (sub *subscription) noteChange(service string) {
	sub.changed[service] = true
	timing.Wake(sub.follower.wake)
}

// subscribe adds a follower, or updates its pod.
func (w *namespaceWatch) subscribe(f *podFollower, pod *corev1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	sub := w.subscriptions[pod.UID]
	if sub == nil {
		sub = &subscription{follower: f, own: map[string]bool{}, changed: map[string]bool{}}
		w.subscriptions[pod.UID] = sub
	}
	sub.pod = pod
	w.findOwnServices(sub)
}

// keepOnly stops the followers of all other pods.
func (w *namespaceWatch) keepOnly(wanted map[types.UID]FollowedPod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for uid, sub := range w.subscriptions {
		if _, isWanted := wanted[uid]; !isWanted {
			sub.follower.stop()
			delete(w.subscriptions, uid)
		}
	}
}

// takeChanges returns those of a pod's Services that have changed since the last call. The first call returns them all.
func (w *namespaceWatch) takeChanges(f *podFollower) (changed []routes.Service) {
	w.mu.Lock()
	defer w.mu.Unlock()
	sub := w.subscriptions[f.Pod.UID]
	if sub == nil || sub.follower != f { // the follower has just been stopped
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(sub.changed)) {
		changed = append(changed, w.index.Service(name))
	}
	clear(sub.changed)
	return changed
}

// selecting returns the Services that may select a pod.
func (w *namespaceWatch) selecting(pod *corev1.Pod) (_ []corev1.Service, hasSynced bool) {
	select {
	case <-w.synced:
	default:
		return nil, false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.index.Selecting(pod), true
}
