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

// endpointWatcher follows the EndpointSlices of a namespace.
type endpointWatcher struct {
	mu              sync.Mutex
	endpointsByNode map[string]nodeEndpoints
}

// nodeEndpoints counts the endpoints on a node.
type nodeEndpoints struct {
	readyCount int
	// changedAt is when readyCount last changed.
	changedAt time.Time
}

func (env *testEnv) watchNodeEndpoints(t *testing.T, ns string) *endpointWatcher {
	t.Helper()
	config := rest.CopyConfig(env.restConfig)
	config.Timeout = 0 // A timeout would end the watch.
	kube, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	e := &endpointWatcher{endpointsByNode: map[string]nodeEndpoints{}}
	var store toolscache.Store
	count := func(any) { e.recount(store.List()) }
	store, informer := toolscache.NewInformerWithOptions(toolscache.InformerOptions{
		ListerWatcher: toolscache.NewListWatchFromClient(kube.DiscoveryV1().RESTClient(), "endpointslices", ns, fields.Everything()),
		ObjectType:    &discoveryv1.EndpointSlice{},
		Handler:       toolscache.ResourceEventHandlerFuncs{AddFunc: count, UpdateFunc: func(_, now any) { count(now) }, DeleteFunc: count},
	})
	go informer.RunWithContext(t.Context())
	return e
}

func (e *endpointWatcher) recount(all []any) {
	ready := map[string]int{}
	for _, slice := range all {
		for _, endpoint := range slice.(*discoveryv1.EndpointSlice).Endpoints {
			if isReady := endpoint.Conditions.Ready; endpoint.NodeName != nil && (isReady == nil || *isReady) {
				ready[*endpoint.NodeName]++
			}
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, node := range slices.AppendSeq(slices.Collect(maps.Keys(ready)), maps.Keys(e.endpointsByNode)) {
		if e.endpointsByNode[node].readyCount != ready[node] {
			e.endpointsByNode[node] = nodeEndpoints{readyCount: ready[node], changedAt: time.Now()}
		}
	}
}

func (e *endpointWatcher) endpointsOnNode(node string) nodeEndpoints {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.endpointsByNode[node]
}

// timeToRemoval returns how long after a fault the node's endpoints were finally removed. It returns
// notObserved if the node still has ready endpoints.
func (e *endpointWatcher) timeToRemoval(node string, began time.Time) time.Duration {
	if now := e.endpointsOnNode(node); now.readyCount == 0 {
		return now.changedAt.Sub(began)
	}
	return notObserved
}

// waitForReadyEndpoints waits until a node has the given number of ready endpoints, and returns since when it has them.
func (e *endpointWatcher) waitForReadyEndpoints(ctx context.Context, node string, want int) (time.Time, error) {
	var now nodeEndpoints
	err := poll(ctx, "the endpoints on "+node, readyTimeout, func() (bool, error) {
		now = e.endpointsOnNode(node)
		return now.readyCount == want, fmt.Errorf("%d of %d are ready", now.readyCount, want)
	})
	return now.changedAt, err
}
