package sampler

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/agent/kube"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// +kubebuilder:rbac:groups=rollcall.dev,resources=presences;failovers,verbs=list;watch
// +kubebuilder:rbac:groups="",resources=pods,verbs=list;watch

// KubeCluster implements Cluster with the Kubernetes API. It watches Presences and Failovers, the pods of
// this node, and the pods that probe servers.
type KubeCluster struct {
	installation v1alpha1.Installation
	node         string
	// nodeLocalCache holds Presences, Failovers and the pods of this node. observerPodCache holds the pods that
	// probe servers.
	nodeLocalCache, observerPodCache cache.Cache
	cacheChanges                     kube.Changes
	changed                          chan struct{}

	targets                atomic.Pointer[[]Target]
	observerAddresses      atomic.Pointer[map[netip.Addr]bool]
	presencesMovingClients atomic.Pointer[map[types.NamespacedName]bool]
	suspectServers         atomic.Pointer[map[string]bool]
	isOnlyAgentNode        atomic.Bool // no other node has an agent
}

var _ Cluster = (*KubeCluster)(nil)

// NewCluster returns a KubeCluster for one node of an installation. It sends no request before Run.
func NewCluster(config *rest.Config, installation v1alpha1.Installation, node string) (*KubeCluster, error) {
	k := &KubeCluster{installation: installation, node: node, cacheChanges: make(kube.Changes, 1), changed: make(chan struct{}, 1)}
	k.targets.Store(&[]Target{})
	k.observerAddresses.Store(&map[netip.Addr]bool{})
	k.presencesMovingClients.Store(&map[types.NamespacedName]bool{})
	k.suspectServers.Store(&map[string]bool{})
	observers, err := labels.Parse(pods.ObserverSelector)
	if err != nil {
		return nil, fmt.Errorf("sampler: %w", err)
	}
	api, err := kube.New(config)
	if err != nil {
		return nil, fmt.Errorf("sampler: %w", err)
	}
	k.nodeLocalCache, err = api.Cache(map[client.Object]cache.ByObject{
		&v1alpha1.Presence{}: {},
		&v1alpha1.Failover{}: {Transform: stripFailover},
		&corev1.Pod{}:        {Field: fields.OneTermEqualSelector("spec.nodeName", node), Transform: pods.StripUnusedFields},
	})
	if err != nil {
		return nil, err
	}
	k.observerPodCache, err = api.Cache(map[client.Object]cache.ByObject{
		&corev1.Pod{}: {Namespaces: map[string]cache.Config{installation.Namespace: {}}, Label: observers, Transform: pods.StripUnusedFields},
	})
	return k, err
}

// Targets returns the servers on this node.
func (k *KubeCluster) Targets() []Target { return *k.targets.Load() }

// Observers returns the addresses of the pods that probe servers.
func (k *KubeCluster) Observers() map[netip.Addr]bool { return *k.observerAddresses.Load() }

// Moving reports whether clients of a Presence are being moved.
func (k *KubeCluster) Moving(presence types.NamespacedName) bool {
	return (*k.presencesMovingClients.Load())[presence]
}

// Doubted reports whether the status of a server is Suspect or worse.
func (k *KubeCluster) Doubted(server string) bool { return (*k.suspectServers.Load())[server] }

// Awaited reports whether the controller needs this sampler's socket scans to decide a server's state,
// because the server is suspect and no agent on another node can probe it.
func (k *KubeCluster) Awaited(server string) bool {
	return k.isOnlyAgentNode.Load() && k.Doubted(server)
}

// Changed returns a channel that signals when the results of Targets or Awaited have changed.
func (k *KubeCluster) Changed() <-chan struct{} { return k.changed }

// Run watches the API until ctx ends.
func (k *KubeCluster) Run(ctx context.Context) error {
	err := errors.Join(
		k.cacheChanges.Add(ctx, k.nodeLocalCache, hasSameConditions, &v1alpha1.Presence{}, &v1alpha1.Failover{}, &corev1.Pod{}),
		k.cacheChanges.Add(ctx, k.observerPodCache, nil, &corev1.Pod{}))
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

func (k *KubeCluster) refreshFromCaches(ctx context.Context) error {
	var presences v1alpha1.PresenceList
	var failovers v1alpha1.FailoverList
	var localPods, observers corev1.PodList
	for _, read := range []struct {
		from cache.Cache
		list client.ObjectList
	}{{k.nodeLocalCache, &presences}, {k.nodeLocalCache, &failovers}, {k.nodeLocalCache, &localPods}, {k.observerPodCache, &observers}} {
		if err := read.from.List(ctx, read.list, client.UnsafeDisableDeepCopy); err != nil {
			return fmt.Errorf("list %T: %w", read.list, err)
		}
	}
	moving := presencesMovingClients(failovers.Items)
	k.presencesMovingClients.Store(&moving)
	suspects := suspectServers(presences.Items)
	suspectsChanged := !maps.Equal(suspects, *k.suspectServers.Load())
	k.suspectServers.Store(&suspects)
	addresses, isOnlyAgentNode := map[netip.Addr]bool{}, true
	for i := range observers.Items {
		o := &observers.Items[i]
		isOnlyAgentNode = isOnlyAgentNode && (!pods.IsAgent(o) || o.Spec.NodeName == k.node || pods.IsFinished(o))
		for _, a := range pods.AddressesOf(&observers.Items[i]) {
			addresses[a] = true
		}
	}
	if k.isOnlyAgentNode.Store(isOnlyAgentNode); isOnlyAgentNode && suspectsChanged {
		timing.Wake(k.changed)
	}
	if !maps.Equal(addresses, *k.observerAddresses.Load()) {
		k.observerAddresses.Store(&addresses)
	}
	if targets := findTargets(presences.Items, localPods.Items, k.installation, k.node); !slices.EqualFunc(targets, *k.targets.Load(), Target.equal) {
		k.targets.Store(&targets)
		timing.Wake(k.changed)
	}
	return nil
}

// stripFailover is the cache transform for Failovers. It keeps only the Failover's Presence and whether
// clients are being moved.
func stripFailover(o any) (any, error) {
	fo, ok := o.(*v1alpha1.Failover)
	if !ok {
		return o, nil
	}
	stripped := &v1alpha1.Failover{ObjectMeta: metav1.ObjectMeta{Namespace: fo.Namespace, Name: fo.Name, UID: fo.UID, ResourceVersion: fo.ResourceVersion}}
	stripped.Spec.Presence = fo.Spec.Presence
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
		stripped.Status.Conditions = []metav1.Condition{{Type: c.Type, Status: c.Status, Reason: c.Reason}}
	}
	return stripped, nil
}

// hasSameConditions reports whether two versions of a Failover have the same conditions, so that the update
// can be ignored. The sampler doesn't use the counters in the status, which change constantly.
func hasSameConditions(before, after any) bool {
	a, ok := before.(*v1alpha1.Failover)
	if !ok {
		return false
	}
	b, ok := after.(*v1alpha1.Failover)
	return ok && a.UID == b.UID && slices.Equal(a.Status.Conditions, b.Status.Conditions)
}
