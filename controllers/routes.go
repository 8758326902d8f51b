package controllers

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/controllers/guard"
	"github.com/rollcall-dev/rollcall/controllers/recording"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Handle adds the HTTP routes of packages explain and recording. They answer only the API server, localhost and
// Config.Readers. To recognize the API server, the controller calls its own pod through it. For that, Handle also
// adds the route /caller, and the controller needs the permission "get pods/proxy" in its namespace.
func (c *Controllers) Handle(mux *http.ServeMux) {
	routes := http.NewServeMux()
	c.explainHandler.Register(routes)
	(&recording.Handler{Recording: c.loop.recording, ID: c.cfg.ID, Leading: c.Leading}).Register(routes)
	c.routeGuard.Register(mux, routes, explain.JudgementPath, explain.SessionsPath, explain.OverviewPath, recording.Path, recording.StatePath)
}

// HandleRelay adds the routes that lead to Rollcall's other pods, for the same callers as Handle. It needs Handle on
// the same mux. It returns the routes for the owners of namespaces, which need a guard: see wire.OwnerService.
func (c *Controllers) HandleRelay(mux *http.ServeMux, tokenFile string) (ownerRoutes http.Handler) {
	findPod := func(name string) *corev1.Pod { return c.cachedPods.find(c.cfg.Namespace, name) }
	severers := func(yield func(*corev1.Pod) bool) {
		for pod := range c.cachedPods.All {
			if pod.Namespace == c.cfg.Namespace && pods.IsSeverer(pod) && !yield(pod) {
				return
			}
		}
	}
	rl := newRelay(relayConfig{FindPod: findPod, Severers: severers, TokenFile: tokenFile})
	mux.Handle("GET "+metricsRelayPattern, c.routeGuard.Protect(http.HandlerFunc(rl.serveMetrics)))
	mux.Handle("GET "+wire.TrafficPath, c.routeGuard.Protect(http.HandlerFunc(rl.serveTraffic)))
	return newOwnerRoutes(c.Overview, rl)
}

// SplitCallers passes the requests of the callers that Handle answers on to admitted, and direct requests of
// strangers on to others.
func (c *Controllers) SplitCallers(admitted, others http.Handler) http.Handler {
	return c.routeGuard.Split(admitted, others)
}

// RefusePods keeps pods away from a webhook, unless they are readers or forward the API server's calls. To recognize
// those, it needs Handle on httpPort. Until the controller knows all pods, it refuses every caller.
func (c *Controllers) RefusePods(webhook http.Handler, httpPort int) http.Handler {
	guarded := c.routeGuard.RefusePods(webhook, httpPort)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c.cachedPods.store.Load() == nil {
			http.Error(w, "the controller is still reading the pods", http.StatusServiceUnavailable)
			return
		}
		guarded.ServeHTTP(w, r)
	})
}

func (c *Controllers) newRouteGuard() (*guard.Guard, error) {
	list, err := guard.ParseReaders(c.cfg.Readers)
	if err != nil {
		return nil, fmt.Errorf("invalid Readers: %w", err)
	}
	return guard.New(guard.Config{
		Readers: list, Namespace: c.cfg.Namespace, PodName: c.cfg.ID, RestConfig: c.cfg.RestConfig, Pods: c.cachedPods.All, Logger: c.cfg.Logger,
	})
}

// podStore reads the pods of the manager's cache. Unlike the cache's List, it never waits for the API server, and
// copies no pod. It is empty until attach has returned.
type podStore struct {
	store atomic.Pointer[toolscache.Store]
}

func (s *podStore) attach(ctx context.Context, objects cache.Cache) error {
	informer, err := objects.GetInformer(ctx, &corev1.Pod{})
	if err != nil {
		return err
	}
	shared, hasStore := informer.(toolscache.SharedInformer)
	if !hasStore {
		return fmt.Errorf("the informer of pods (%T) has no store", informer)
	}
	s.store.Store(new(shared.GetStore()))
	return nil
}

// find returns a pod, or nil.
func (s *podStore) find(namespace, name string) *corev1.Pod {
	store := s.store.Load()
	if store == nil {
		return nil
	}
	found, _, _ := (*store).GetByKey(namespace + "/" + name) // a store in memory has no errors
	pod, _ := found.(*corev1.Pod)
	return pod
}

// All iterates over the pods of all namespaces.
func (s *podStore) All(yield func(*corev1.Pod) bool) {
	store := s.store.Load()
	if store == nil {
		return
	}
	for _, pod := range (*store).List() {
		if !yield(pod.(*corev1.Pod)) {
			return
		}
	}
}
