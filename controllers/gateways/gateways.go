// Package gateways tells the core about Ingresses, routes and their policies. Package affinity says what they mean.
//
// It doesn't use the manager's cache, which would never be ready in a cluster that lacks one of the kinds, or in an
// installation whose role does.
package gateways

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	networkingv1client "k8s.io/client-go/kubernetes/typed/networking/v1"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"

	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/affinity"
)

// +kubebuilder:rbac:groups=networking.k8s.io,resources=ingresses,verbs=list;watch
// +kubebuilder:rbac:groups=apiextensions.k8s.io,resources=customresourcedefinitions,verbs=list;watch

const (
	// firstListTimeout is the longest that discovery, and then the kinds other than Ingresses, delay the start.
	firstListTimeout = 10 * time.Second
	// maxRetryDelay is the delay between the requests for a kind that is denied.
	maxRetryDelay = 30 * time.Second
	// Discovery shows a new CRD a moment late. So after a change, its interval doubles from minDiscoveryInterval on.
	minDiscoveryInterval = time.Second
	maxDiscoveryInterval = 30 * time.Minute
	// blindDiscoveryInterval is the limit if discovery has failed, or the controller may not watch CRDs.
	blindDiscoveryInterval = time.Minute
)

var crdResource = schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}

// Watcher watches Ingresses, and each of affinity.Kinds while the cluster has it.
type Watcher struct {
	enqueue   func(core.Input)
	log       *slog.Logger
	warnings  rate.Sometimes
	discovery rest.Interface
	dynamic   dynamic.Interface

	ingressSource, crdSource *toolscache.ListWatch
	ingresses                *mirror[affinity.Ingress]
	crds                     *mirror[string]
	kinds                    []*optionalKind

	crdsChanged   chan struct{}
	areCRDsDenied atomic.Bool
	// hasDiscovered is true once the first discovery has ended, even with an error.
	hasDiscovered atomic.Bool
}

// optionalKind is a kind that a cluster may lack. Only Run uses version and stop.
type optionalKind struct {
	affinity.Kind
	objects *mirror[affinity.Object]
	// version is the one that is watched, or empty. stop returns when that watch has ended.
	version string
	stop    func()
}

// New returns a Watcher that passes each change to enqueue. It sends no requests.
func New(config *rest.Config, enqueue func(core.Input), log *slog.Logger) (*Watcher, error) {
	config = rest.CopyConfig(config)
	config.WarningHandlerWithContext = rest.NoWarnings{} // a cluster may serve only a deprecated version
	networking, err := networkingv1client.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("creating the client for Ingresses: %w", err)
	}
	names, err := metadata.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("creating the client for CRDs: %w", err)
	}
	groups, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("creating the client for discovery: %w", err)
	}
	w := &Watcher{
		enqueue: enqueue, log: log, warnings: rate.Sometimes{Interval: 10 * time.Minute}, discovery: groups.RESTClient(), crdsChanged: make(chan struct{}, 1),
		ingressSource: sourceOf(networking.Ingresses(metav1.NamespaceAll)), crdSource: sourceOf(names.Resource(crdResource)),
	}
	if w.dynamic, err = dynamic.NewForConfig(config); err != nil {
		return nil, fmt.Errorf("creating the client for routes: %w", err)
	}
	w.ingresses, w.crds = w.mirrorIngresses(), w.mirrorCRDs()
	for _, kind := range affinity.Kinds {
		w.kinds = append(w.kinds, &optionalKind{Kind: kind, objects: w.mirrorKind(kind), stop: func() {}})
	}
	return w, nil
}

// Run watches until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { w.ingresses.run(ctx, w.ingressSource) })
	running.Go(func() { w.crds.run(ctx, w.crdSource) })
	defer func() {
		for _, kind := range w.kinds {
			kind.stop()
		}
	}()
	for interval := minDiscoveryInterval; ; {
		err := w.discoverKinds(ctx)
		w.hasDiscovered.Store(true)
		if err != nil && ctx.Err() == nil {
			w.warn(err)
		}
		if err != nil || w.areCRDsDenied.Load() {
			interval = min(interval, blindDiscoveryInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.crdsChanged:
			interval = minDiscoveryInterval
		case <-time.After(interval):
			interval = min(2*interval, maxDiscoveryInterval)
		}
	}
}

// WaitForSync returns once the core has all objects, or knows which kinds it lacks.
func (w *Watcher) WaitForSync(ctx context.Context) error {
	toolscache.WaitForCacheSync(ctx.Done(), w.ingresses.hasAnswer, w.hasDiscovered.Load, func() bool {
		return !slices.ContainsFunc(w.kinds, func(k *optionalKind) bool { return !k.objects.hasAnswer() })
	})
	return ctx.Err()
}

func (w *Watcher) mirrorIngresses() *mirror[affinity.Ingress] {
	return &mirror[affinity.Ingress]{
		summarize: func(o metav1.Object) *affinity.Ingress { return affinity.OfIngress(o.(*networkingv1.Ingress)) },
		onChange: func(key types.NamespacedName, in *affinity.Ingress) {
			w.enqueue(core.IngressUpdate{Namespace: key.Namespace, Name: key.Name, Ingress: in})
		},
		onAccess: func(denial error) {
			w.enqueue(core.IngressAccessChange{IsDenied: denial != nil})
			w.logDenial("ingresses.networking.k8s.io", denial)
		},
		onError: w.warn,
	}
}

func (w *Watcher) mirrorKind(kind affinity.Kind) *mirror[affinity.Object] {
	return &mirror[affinity.Object]{
		summarize: func(o metav1.Object) *affinity.Object { return kind.Read(o.(*unstructured.Unstructured)) },
		onChange: func(key types.NamespacedName, object *affinity.Object) {
			w.enqueue(core.GatewayObjectUpdate{Ref: affinity.Ref{Kind: kind.Name, Namespace: key.Namespace, Name: key.Name}, Object: object})
		},
		onAccess: func(denial error) {
			w.enqueue(core.GatewayAccessChange{Kind: kind.Name, IsDenied: denial != nil})
			w.logDenial(crdNameOf(kind), denial)
		},
		onError: w.warn,
	}
}

// mirrorCRDs starts a discovery whenever the CRD of a kind changes.
func (w *Watcher) mirrorCRDs() *mirror[string] {
	wake := func() {
		select {
		case w.crdsChanged <- struct{}{}:
		default:
		}
	}
	return &mirror[string]{
		summarize: func(o metav1.Object) *string {
			if !slices.ContainsFunc(affinity.Kinds, func(k affinity.Kind) bool { return crdNameOf(k) == o.GetName() }) {
				return nil
			}
			return new(o.GetResourceVersion())
		},
		onChange: func(types.NamespacedName, *string) { wake() },
		onAccess: func(denial error) {
			w.areCRDsDenied.Store(denial != nil)
			if denial != nil {
				w.log.Info("The controller can't watch CRDs, so it notices new kinds of routes up to a minute late", "error", denial)
				wake()
			}
		},
		onError: w.warn,
	}
}

func crdNameOf(k affinity.Kind) string { return k.Resource + "." + k.Group }

func (w *Watcher) logDenial(resource string, denial error) {
	if denial != nil {
		w.log.Warn("The controller can't read a resource that shows sticky sessions, so a gateway's requests may stay with a hung pod. Allow it to list and watch the resource", "resource", resource, "error", denial)
	}
}

func (w *Watcher) warn(err error) {
	w.warnings.Do(func() { w.log.Warn("Can't watch Ingresses or routes. The controller tries again", "error", err) })
}

// resourceClient is a typed, a dynamic or a metadata client.
type resourceClient[List runtime.Object] interface {
	List(context.Context, metav1.ListOptions) (List, error)
	Watch(context.Context, metav1.ListOptions) (watch.Interface, error)
}

func sourceOf[List runtime.Object](client resourceClient[List]) *toolscache.ListWatch {
	return &toolscache.ListWatch{
		ListWithContextFunc:  func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return client.List(ctx, o) },
		WatchFuncWithContext: client.Watch,
	}
}
