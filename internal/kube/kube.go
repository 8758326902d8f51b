// Package kube connects the agent and the severer to the Kubernetes API. Both cache the objects that they
// need, and continue with the last known state while the API is down. The package also has other requests to
// Kubernetes that several parts need.
package kube

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// changeDebounceDelay is how long Changes.Follow collects changes before it reads the caches again.
const changeDebounceDelay = 50 * time.Millisecond

// API is a connection to one Kubernetes API.
type API struct {
	// Client reads and writes without a cache.
	client.Client
	Config *rest.Config

	httpClient *http.Client
}

// New returns a client for the API server in config. It sends no request.
func New(config *rest.Config) (*API, error) {
	scheme := runtime.NewScheme()
	if err := errors.Join(corev1.AddToScheme(scheme), discoveryv1.AddToScheme(scheme), networkingv1.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return nil, fmt.Errorf("build a scheme: %w", err)
	}
	// With a fixed mapper, no discovery is needed, so the process can start while the API is down.
	mapper := meta.NewDefaultRESTMapper(nil)
	mapper.Add(corev1.SchemeGroupVersion.WithKind("Secret"), meta.RESTScopeNamespace)
	for _, list := range []string{"", "List"} { // caches also look up the list kinds
		mapper.Add(corev1.SchemeGroupVersion.WithKind("Node"+list), meta.RESTScopeRoot)
		mapper.Add(corev1.SchemeGroupVersion.WithKind("Pod"+list), meta.RESTScopeNamespace)
		mapper.Add(corev1.SchemeGroupVersion.WithKind("ConfigMap"+list), meta.RESTScopeNamespace)
		mapper.Add(corev1.SchemeGroupVersion.WithKind("Service"+list), meta.RESTScopeNamespace)
		mapper.Add(discoveryv1.SchemeGroupVersion.WithKind("EndpointSlice"+list), meta.RESTScopeNamespace)
		mapper.Add(networkingv1.SchemeGroupVersion.WithKind("NetworkPolicy"+list), meta.RESTScopeNamespace)
		mapper.Add(v1alpha1.GroupVersion.WithKind("Presence"+list), meta.RESTScopeNamespace)
		mapper.Add(v1alpha1.GroupVersion.WithKind("Failover"+list), meta.RESTScopeNamespace)
	}
	a := &API{Config: rest.CopyConfig(config)}
	if a.Config.QPS == 0 {
		a.Config.QPS = -1 // disable client-side rate limiting, because the API server has its own
	}
	var err error
	if a.httpClient, err = rest.HTTPClientFor(a.Config); err != nil {
		return nil, fmt.Errorf("client of the Kubernetes API: %w", err)
	}
	if a.Client, err = client.New(a.Config, client.Options{HTTPClient: a.httpClient, Scheme: scheme, Mapper: mapper}); err != nil {
		return nil, fmt.Errorf("client of the Kubernetes API: %w", err)
	}
	return a, nil
}

// Cache returns an informer cache for these kinds of objects. The caller must start it.
func (a *API) Cache(objects map[client.Object]cache.ByObject) (cache.Cache, error) {
	c, err := cache.New(a.Config, cache.Options{
		HTTPClient: a.httpClient, Scheme: a.Scheme(), Mapper: a.RESTMapper(), ByObject: objects,
		ReaderFailOnMissingInformer: true,
	})
	if err != nil {
		return nil, fmt.Errorf("cache of the Kubernetes API: %w", err)
	}
	return c, nil
}

// Handle calls handler for each change of an object of this kind in a cache.
func Handle(ctx context.Context, c cache.Cache, kind client.Object, handler toolscache.ResourceEventHandler) error {
	informer, err := c.GetInformer(ctx, kind, cache.BlockUntilSynced(false))
	if err != nil {
		return fmt.Errorf("watch %T: %w", kind, err)
	}
	if _, err := informer.AddEventHandler(handler); err != nil {
		return fmt.Errorf("watch %T: %w", kind, err)
	}
	return nil
}

// Changes is a channel that signals changes of informer caches to Follow. Create it with a buffer of one.
type Changes chan struct{}

// Add subscribes d to changes of these kinds of objects in the cache c. It ignores updates for which
// isUnchanged returns true. isUnchanged may be nil.
func (d Changes) Add(ctx context.Context, c cache.Cache, isUnchanged func(before, after any) bool, kinds ...client.Object) error {
	handler := toolscache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { timing.Wake(d) }, DeleteFunc: func(any) { timing.Wake(d) },
		UpdateFunc: func(before, after any) {
			if isUnchanged == nil || !isUnchanged(before, after) {
				timing.Wake(d)
			}
		},
	}
	for _, kind := range kinds {
		if err := Handle(ctx, c, kind, handler); err != nil {
			return err
		}
	}
	return nil
}

// Follow calls read now and after each change, until ctx ends or read fails. It reacts to a single change at
// once, so that a severer sees the first connections of a new pod. Changes that follow quickly share one call.
func (d Changes) Follow(ctx context.Context, read func(context.Context) error) error {
	for ctx.Err() == nil {
		if err := read(ctx); err != nil && ctx.Err() == nil {
			return fmt.Errorf("read the cache of the Kubernetes API: %w", err)
		}
		_ = timing.Sleep(ctx, changeDebounceDelay) // ignore the error, because the loop checks ctx itself
		select {
		case <-ctx.Done():
		case <-d:
		}
	}
	return nil
}
