package e2e

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
)

// endpointWatch follows the EndpointSlices of a namespace.
type endpointWatch struct {
	mu    sync.Mutex
	nodes map[string]nodeEndpoints
}

// nodeEndpoints counts the endpoints on a node.
type nodeEndpoints struct {
	ready int
	// changed is when ready last changed.
	changed time.Time
}

func (w *world) watchEndpoints(t *testing.T, space string) *endpointWatch {
	t.Helper()
	config := rest.CopyConfig(w.config)
	config.Timeout = 0 // A timeout would end the watch.
	kube, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	e := &endpointWatch{nodes: map[string]nodeEndpoints{}}
	var store toolscache.Store
	count := func(any) { e.count(store.List()) }
	store, informer := toolscache.NewInformerWithOptions(toolscache.InformerOptions{
		ListerWatcher: toolscache.NewListWatchFromClient(kube.DiscoveryV1().RESTClient(), "endpointslices", space, fields.Everything()),
		ObjectType:    &discoveryv1.EndpointSlice{},
		Handler:       toolscache.ResourceEventHandlerFuncs{AddFunc: count, UpdateFunc: func(_, now any) { count(now) }, DeleteFunc: count},
	})
	go informer.RunWithContext(t.Context())
	return e
}

func (e *endpointWatch) count(all []any) {
	ready := map[string]int{}
	for _, slice := range all {
		for _, endpoint := range slice.(*discoveryv1.EndpointSlice).Endpoints {
			if is := endpoint.Conditions.Ready; endpoint.NodeName != nil && (is == nil || *is) {
				ready[*endpoint.NodeName]++
			}
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, node := range slices.AppendSeq(slices.Collect(maps.Keys(ready)), maps.Keys(e.nodes)) {
		if e.nodes[node].ready != ready[node] {
			e.nodes[node] = nodeEndpoints{ready: ready[node], changed: time.Now()}
		}
	}
}

func (e *endpointWatch) on(node string) nodeEndpoints {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.nodes[node]
}

// goneAfter returns how long after a fault the node's endpoints were gone for good.
func (e *endpointWatch) goneAfter(node string, began time.Time) time.Duration {
	if now := e.on(node); now.ready == 0 {
		return now.changed.Sub(began)
	}
	return notSeen
}

// awaitReady waits until a node has the given number of ready endpoints, and returns since when it has them.
func (e *endpointWatch) awaitReady(ctx context.Context, node string, want int) (time.Time, error) {
	var now nodeEndpoints
	err := poll(ctx, "the endpoints on "+node, readyWithin, func() (bool, error) {
		now = e.on(node)
		return now.ready == want, fmt.Errorf("%d of %d are ready", now.ready, want)
	})
	return now.changed, err
}
