package sever

import (
	"context"
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/internal/pods"
)

// AddressesOfObservers returns the addresses of the given pods.
func AddressesOfObservers(observers []corev1.Pod) map[netip.Addr]bool {
	addresses := map[netip.Addr]bool{}
	for i := range observers {
		for _, a := range pods.AddressesOf(&observers[i]) {
			addresses[a] = true
		}
	}
	return addresses
}

func (k *kubeCluster) findObservers(ctx context.Context) (map[netip.Addr]bool, error) {
	if k.followed != nil && k.followed.HasSyncedObservers() {
		return k.followed.Observers(), nil
	}
	var list corev1.PodList
	if err := k.api.List(ctx, &list, client.InNamespace(k.namespace), client.MatchingLabelsSelector{Selector: k.observerSelector}); err != nil {
		return nil, fmt.Errorf("list the observers: %w", err)
	}
	return AddressesOfObservers(list.Items), nil
}
