package controllers

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"

	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// NodeDirectory returns the handler of kube.NodeDirectoryPath. It admits every caller, so it needs a guard.
func (c *Controllers) NodeDirectory() http.Handler {
	return kube.NodeDirectoryHandler(c.podAddresses.nodeOf)
}

// addressIndex finds the node of a pod's address. An informer's own index would take several times the memory, and
// only the control loop may use that of the core.
type addressIndex struct {
	hasSynced atomic.Bool

	mu sync.RWMutex
	// nodes has one entry for each pod that claims the address.
	nodes map[netip.Addr][]string
}

// attach returns once the index has all pods.
func (idx *addressIndex) attach(ctx context.Context, objects cache.Cache) error {
	informer, err := objects.GetInformer(ctx, &corev1.Pod{})
	if err != nil {
		return err
	}
	handler, err := informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
		AddFunc: func(o any) { idx.replace(nil, o) }, UpdateFunc: idx.replace, DeleteFunc: func(o any) { idx.replace(o, nil) },
	})
	if err != nil {
		return err
	}
	idx.hasSynced.Store(toolscache.WaitForCacheSync(ctx.Done(), handler.HasSynced))
	return ctx.Err()
}

// replace replaces one version of a pod with the next. Either can be nil.
func (idx *addressIndex) replace(old, updated any) {
	idx.mu.Lock()
	defer idx.mu.Unlock()
	if idx.nodes == nil {
		idx.nodes = map[netip.Addr][]string{}
	}
	node, addresses := claimsOf(old)
	for _, address := range addresses {
		if i := slices.Index(idx.nodes[address], node); i >= 0 {
			idx.nodes[address] = slices.Delete(idx.nodes[address], i, i+1)
		}
		if len(idx.nodes[address]) == 0 {
			delete(idx.nodes, address)
		}
	}
	node, addresses = claimsOf(updated)
	for _, address := range addresses {
		idx.nodes[address] = append(idx.nodes[address], node)
	}
}

// claimsOf returns the addresses that a pod has for itself. A finished pod keeps its address only in its status.
func claimsOf(object any) (node string, addresses []netip.Addr) {
	if tombstone, isTombstone := object.(toolscache.DeletedFinalStateUnknown); isTombstone {
		object = tombstone.Obj
	}
	pod, isPod := object.(*corev1.Pod)
	if !isPod || pod.Spec.HostNetwork || pods.IsFinished(pod) {
		return "", nil
	}
	for _, ip := range pod.Status.PodIPs {
		if address, err := netip.ParseAddr(ip.IP); err == nil {
			addresses = append(addresses, address.Unmap())
		}
	}
	return pod.Spec.NodeName, addresses
}

func (idx *addressIndex) nodeOf(address netip.Addr) (string, error) {
	if !idx.hasSynced.Load() {
		return "", errors.New("the controller is still reading the pods")
	}
	idx.mu.RLock()
	defer idx.mu.RUnlock()
	if nodes := idx.nodes[address]; len(nodes) == 1 {
		return nodes[0], nil
	}
	return "", nil
}
