package sampler

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/sever"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences;failovers,verbs=list;watch
// +kubebuilder:rbac:groups="",resources=pods,verbs=list;watch

// KubeCluster implements Cluster with the Kubernetes API. It watches Presences and Failovers, the pods of
// this node, and the pods that probe other pods.
type KubeCluster struct {
	installation v1alpha1.Installation
	node         string
	// nodeLocalCache holds Presences, Failovers and the pods of this node. observerPodCache holds the pods that
	// probe other pods.
	nodeLocalCache, observerPodCache cache.Cache
	cacheChanges                     kube.Changes
	changed                          chan struct{}

	// Each result is computed again only if an object that it depends on has changed.
	observersFreshness, failoversFreshness, localPresencesFreshness, targetsFreshness kube.Freshness
	// localPresences are the Presences that select or follow a pod of this node. onPresenceChange ignores changes to
	// the status of all other Presences.
	localPresences atomic.Pointer[map[types.NamespacedName]bool]

	targets                atomic.Pointer[[]Target]
	hangRoles              atomic.Pointer[map[string]HangRole]
	observerAddresses      atomic.Pointer[map[netip.Addr]bool]
	neighbourhoods         atomic.Pointer[origin.Neighbourhoods] // nil until the cache has synced
	localPodsByAddress     atomic.Pointer[map[netip.Addr]*corev1.Pod]
	presencesMovingClients atomic.Pointer[map[types.NamespacedName]bool]
	suspectPods            atomic.Pointer[map[string]bool]
	isOnlyAgentNode        atomic.Bool // no other node has an agent
	followed               *followedPods
}

var _ Cluster = (*KubeCluster)(nil)

// NewCluster returns a KubeCluster for one node of an installation. It sends no request before Run.
func NewCluster(config *rest.Config, installation v1alpha1.Installation, node string) (*KubeCluster, error) {
	k := newKubeCluster(installation, node)
	observers, err := labels.Parse(pods.ObserverSelector)
	if err != nil {
		return nil, fmt.Errorf("sampler: %w", err)
	}
	api, err := kube.New(config)
	if err != nil {
		return nil, fmt.Errorf("sampler: %w", err)
	}
	k.nodeLocalCache, err = api.Cache(map[client.Object]cache.ByObject{
		&v1alpha1.Presence{}: {Transform: kube.StripPresence},
		&v1alpha1.Failover{}: {Label: pods.NodeShardSelector(node), Transform: stripFailover},
		&corev1.Pod{}:        {Field: fields.OneTermEqualSelector("spec.nodeName", node), Transform: stripLocalPod},
	})
	if err != nil {
		return nil, err
	}
	k.observerPodCache, err = api.Cache(map[client.Object]cache.ByObject{
		&corev1.Pod{}: {Namespaces: map[string]cache.Config{installation.Namespace: {}}, Label: observers, Transform: pods.StripUnusedFields},
	})
	return k, err
}

// newKubeCluster returns a KubeCluster without caches.
func newKubeCluster(installation v1alpha1.Installation, node string) *KubeCluster {
	k := &KubeCluster{installation: installation, node: node, cacheChanges: make(kube.Changes, 1), changed: make(chan struct{}, 1)}
	k.followed = &followedPods{changed: make(chan struct{}, 1)}
	k.followed.current.Store(&map[types.UID]sever.FollowedPod{})
	k.targets.Store(&[]Target{})
	k.localPresences.Store(&map[types.NamespacedName]bool{})
	k.observerAddresses.Store(&map[netip.Addr]bool{})
	k.presencesMovingClients.Store(&map[types.NamespacedName]bool{})
	k.suspectPods.Store(&map[string]bool{})
	return k
}

// Targets returns the watched pods on this node.
func (k *KubeCluster) Targets() []Target { return *k.targets.Load() }

// Observers returns the addresses of the pods that probe other pods.
func (k *KubeCluster) Observers() map[netip.Addr]bool { return *k.observerAddresses.Load() }

// Moving reports whether clients of a Presence are being moved.
func (k *KubeCluster) Moving(presence types.NamespacedName) bool {
	return (*k.presencesMovingClients.Load())[presence]
}

// Doubted reports whether the status of a pod on this node is Suspect or worse.
func (k *KubeCluster) Doubted(podKey string) bool { return (*k.suspectPods.Load())[podKey] }

// Awaited reports whether the controller needs this sampler's socket scans to decide a pod's state,
// because the pod is suspect and no agent on another node can probe it.
func (k *KubeCluster) Awaited(podKey string) bool {
	return k.isOnlyAgentNode.Load() && k.Doubted(podKey)
}

// Changed returns a channel that signals when the results of Targets, Observers, HangRole or Awaited have changed.
func (k *KubeCluster) Changed() <-chan struct{} { return k.changed }

// Run watches the API until ctx ends.
func (k *KubeCluster) Run(ctx context.Context) error {
	err := errors.Join(
		kube.OnChange(ctx, k.nodeLocalCache, k.onPresenceChange),
		kube.OnChange(ctx, k.nodeLocalCache, k.onLocalPodChange),
		kube.OnChange(ctx, k.nodeLocalCache, k.onFailoverChange),
		kube.OnChange(ctx, k.observerPodCache, func(_, _ *corev1.Pod) { k.cacheChanges.Invalidate(&k.observersFreshness) }))
	if err != nil {
		return fmt.Errorf("sampler: %w", err)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return k.nodeLocalCache.Start(ctx) })
	group.Go(func() error { return k.observerPodCache.Start(ctx) })
	group.Go(func() error { return k.refreshOnCacheChanges(ctx) })
	if err := group.Wait(); err != nil {
		return fmt.Errorf("sampler: watch the Kubernetes API: %w", err)
	}
	return nil
}

// refreshOnCacheChanges reads the caches once both have synced, and again after each change. It waits for the
// sync because connections from observers that aren't cached yet would be counted as clients.
func (k *KubeCluster) refreshOnCacheChanges(ctx context.Context) error {
	if !k.nodeLocalCache.WaitForCacheSync(ctx) || !k.observerPodCache.WaitForCacheSync(ctx) {
		return nil
	}
	return k.cacheChanges.Follow(ctx, k.refreshFromCaches)
}

func (k *KubeCluster) onPresenceChange(before, after *v1alpha1.Presence) {
	switch {
	case before == nil || after == nil || !selectsSamePods(before, after):
		k.cacheChanges.Invalidate(&k.localPresencesFreshness)
	case (*k.localPresences.Load())[client.ObjectKeyFromObject(after)]:
		k.cacheChanges.Invalidate(&k.targetsFreshness)
	}
}

// onFailoverChange ignores the renewals of orders.
func (k *KubeCluster) onFailoverChange(before, after *v1alpha1.Failover) {
	if before == nil || after == nil || before.Spec.Presence != after.Spec.Presence || isMovingClients(before) != isMovingClients(after) {
		k.cacheChanges.Invalidate(&k.failoversFreshness)
	}
}

// selectsSamePods reports whether two versions of a Presence are sure to select the same pods.
func selectsSamePods(a, b *v1alpha1.Presence) bool {
	return a.UID == b.UID && a.Generation == b.Generation && maps.Equal(a.Labels, b.Labels) && reflect.DeepEqual(a.Status.FromService, b.Status.FromService)
}

func (k *KubeCluster) onLocalPodChange(before, after *corev1.Pod) {
	if before == nil || after == nil || !maps.Equal(before.Labels, after.Labels) {
		k.cacheChanges.Invalidate(&k.localPresencesFreshness)
		return
	}
	k.cacheChanges.Invalidate(&k.targetsFreshness)
}

// refreshFromCaches computes the results that are stale.
func (k *KubeCluster) refreshFromCaches(ctx context.Context) error {
	if k.failoversFreshness.Renew() {
		var failovers v1alpha1.FailoverList
		if err := k.nodeLocalCache.List(ctx, &failovers, client.UnsafeDisableDeepCopy); err != nil {
			return fmt.Errorf("list Failovers: %w", err)
		}
		k.presencesMovingClients.Store(new(presencesMovingClients(failovers.Items)))
	}
	if k.observersFreshness.Renew() {
		if err := k.refreshObservers(ctx); err != nil {
			return err
		}
	}
	if mustSelect, isStale := k.localPresencesFreshness.Renew(), k.targetsFreshness.Renew(); mustSelect || isStale {
		return k.refreshTargets(ctx, mustSelect)
	}
	return nil
}

func (k *KubeCluster) refreshObservers(ctx context.Context) error {
	var observers corev1.PodList
	if err := k.observerPodCache.List(ctx, &observers, client.UnsafeDisableDeepCopy); err != nil {
		return fmt.Errorf("list observers: %w", err)
	}
	addresses, isOnlyAgentNode := sever.AddressesOfObservers(observers.Items), true
	for i := range observers.Items {
		o := &observers.Items[i]
		isOnlyAgentNode = isOnlyAgentNode && (!pods.IsAgent(o) || o.Spec.NodeName == k.node || pods.IsFinished(o))
	}
	if !maps.Equal(addresses, *k.observerAddresses.Load()) {
		k.observerAddresses.Store(&addresses)
		timing.Wake(k.changed)
	}
	k.neighbourhoods.Store(origin.NewNeighbourhoods(observers.Items))
	if k.isOnlyAgentNode.Swap(isOnlyAgentNode) != isOnlyAgentNode {
		timing.Wake(k.changed)
	}
	return nil
}

// refreshTargets computes the targets and the suspect pods. With mustSelect, it first finds the Presences that
// select a pod of this node.
func (k *KubeCluster) refreshTargets(ctx context.Context, mustSelect bool) error {
	var localPods corev1.PodList
	if err := k.nodeLocalCache.List(ctx, &localPods, client.UnsafeDisableDeepCopy); err != nil {
		return fmt.Errorf("list pods: %w", err)
	}
	k.localPodsByAddress.Store(indexByAddress(localPods.Items))
	if mustSelect {
		if err := k.findLocalPresences(ctx, localPods.Items); err != nil {
			return err
		}
	}
	// Read the Presences only after localPresences is stored. Until then, onPresenceChange ignores changes to a
	// Presence that has just become local, so an earlier read could stay outdated.
	var presences []v1alpha1.Presence
	for key := range *k.localPresences.Load() {
		var p v1alpha1.Presence
		if err := k.nodeLocalCache.Get(ctx, key, &p, client.UnsafeDisableDeepCopy); client.IgnoreNotFound(err) != nil {
			return fmt.Errorf("get Presence %s: %w", key, err)
		}
		presences = append(presences, *p.Resolved()) // a deleted Presence is empty, and selects nothing
	}
	suspects := suspectPods(presences)
	if last := k.suspectPods.Swap(&suspects); k.isOnlyAgentNode.Load() && !maps.Equal(suspects, *last) {
		timing.Wake(k.changed)
	}
	targets := k.refreshFollowed(findTargets(presences, localPods.Items, k.installation, k.node), presences, localPods.Items)
	if !slices.EqualFunc(targets, *k.targets.Load(), Target.equal) {
		k.targets.Store(&targets)
		timing.Wake(k.changed)
	}
	k.refreshHangRoles(presences)
	return nil
}

// findLocalPresences sets localPresences. It only looks at the namespaces that have a pod on this node.
func (k *KubeCluster) findLocalPresences(ctx context.Context, localPods []corev1.Pod) error {
	labelsByNamespace := map[string][]labels.Labels{}
	for i := range localPods {
		pod := &localPods[i]
		labelsByNamespace[pod.Namespace] = append(labelsByNamespace[pod.Namespace], labels.Set(pod.Labels))
	}
	found := map[types.NamespacedName]bool{}
	for _, p := range k.Followed() {
		found[client.ObjectKeyFromObject(p.Presence)] = true
	}
	for namespace, podLabels := range labelsByNamespace {
		var presences v1alpha1.PresenceList
		if err := k.nodeLocalCache.List(ctx, &presences, client.InNamespace(namespace), client.UnsafeDisableDeepCopy); err != nil {
			return fmt.Errorf("list the Presences of %s: %w", namespace, err)
		}
		for i := range presences.Items {
			p := &presences.Items[i]
			if selector, ok := kube.ServerSelector(p, k.installation); ok && slices.ContainsFunc(podLabels, selector.Matches) {
				found[client.ObjectKeyFromObject(p)] = true
			}
		}
	}
	k.localPresences.Store(&found)
	return nil
}

// stripFailover is the cache transform for Failovers. The severer reads them too: see FailoverCache.
func stripFailover(o any) (any, error) {
	if fo, ok := o.(*v1alpha1.Failover); ok {
		return sever.StripFailover(fo), nil
	}
	return o, nil
}
