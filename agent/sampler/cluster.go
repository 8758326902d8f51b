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

// KubeCluster is the Cluster of a Kubernetes API. It watches Presences and Failovers, the pods of
// this node, and the pods that probe servers.
type KubeCluster struct {
	ours v1alpha1.Installation
	node string
	// here holds Presences, Failovers and the pods of this node. observers holds the pods that
	// probe servers.
	here, observers cache.Cache
	dirty           kube.Changes
	changed         chan struct{} // has room for one element

	targets   atomic.Pointer[[]Target]
	addresses atomic.Pointer[map[netip.Addr]bool]
	moving    atomic.Pointer[map[types.NamespacedName]bool]
	doubted   atomic.Pointer[map[string]bool]
	alone     atomic.Bool // no other node has an agent
}

var _ Cluster = (*KubeCluster)(nil)

// NewCluster prepares to watch the API of config. It sends nothing before Run.
func NewCluster(config *rest.Config, ours v1alpha1.Installation, node string) (*KubeCluster, error) {
	k := &KubeCluster{ours: ours, node: node, dirty: make(kube.Changes, 1), changed: make(chan struct{}, 1)}
	k.targets.Store(&[]Target{})
	k.addresses.Store(&map[netip.Addr]bool{})
	k.moving.Store(&map[types.NamespacedName]bool{})
	k.doubted.Store(&map[string]bool{})
	observers, err := labels.Parse(pods.ObserverSelector)
	if err != nil {
		return nil, fmt.Errorf("sampler: %w", err)
	}
	api, err := kube.New(config)
	if err != nil {
		return nil, fmt.Errorf("sampler: %w", err)
	}
	k.here, err = api.Cache(map[client.Object]cache.ByObject{
		&v1alpha1.Presence{}: {},
		&v1alpha1.Failover{}: {Transform: stripFailover},
		&corev1.Pod{}:        {Field: fields.OneTermEqualSelector("spec.nodeName", node), Transform: pods.StripUnusedFields},
	})
	if err != nil {
		return nil, err
	}
	k.observers, err = api.Cache(map[client.Object]cache.ByObject{
		&corev1.Pod{}: {Namespaces: map[string]cache.Config{ours.Namespace: {}}, Label: observers, Transform: pods.StripUnusedFields},
	})
	return k, err
}

// Targets returns the servers on this node.
func (k *KubeCluster) Targets() []Target { return *k.targets.Load() }

// Observers returns the addresses of the pods that probe servers.
func (k *KubeCluster) Observers() map[netip.Addr]bool { return *k.addresses.Load() }

// Moving reports whether clients of a Presence are being moved.
func (k *KubeCluster) Moving(presence types.NamespacedName) bool { return (*k.moving.Load())[presence] }

// Doubted reports whether the controller doubts that a server is healthy.
func (k *KubeCluster) Doubted(server string) bool { return (*k.doubted.Load())[server] }

// Awaited reports whether the controller needs this sampler to judge a server.
func (k *KubeCluster) Awaited(server string) bool { return k.alone.Load() && k.Doubted(server) }

// Changed receives an element after Targets or Awaited have changed.
func (k *KubeCluster) Changed() <-chan struct{} { return k.changed }

// Run watches the API until ctx ends.
func (k *KubeCluster) Run(ctx context.Context) error {
	err := errors.Join(
		k.dirty.Add(ctx, k.here, sameMove, &v1alpha1.Presence{}, &v1alpha1.Failover{}, &corev1.Pod{}),
		k.dirty.Add(ctx, k.observers, nil, &corev1.Pod{}))
	if err != nil {
		return fmt.Errorf("sampler: %w", err)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return k.here.Start(ctx) })
	group.Go(func() error { return k.observers.Start(ctx) })
	group.Go(func() error { return k.follow(ctx) })
	if err := group.Wait(); err != nil {
		return fmt.Errorf("sampler: watch the Kubernetes API: %w", err)
	}
	return nil
}

// follow reads the caches once both are filled. If it didn't know all observers, it would count
// their connections as those of clients.
func (k *KubeCluster) follow(ctx context.Context) error {
	if !k.here.WaitForCacheSync(ctx) || !k.observers.WaitForCacheSync(ctx) {
		return nil
	}
	return k.dirty.Follow(ctx, k.look)
}

func (k *KubeCluster) look(ctx context.Context) error {
	var presences v1alpha1.PresenceList
	var failovers v1alpha1.FailoverList
	var here, observers corev1.PodList
	for _, read := range []struct {
		from cache.Cache
		list client.ObjectList
	}{{k.here, &presences}, {k.here, &failovers}, {k.here, &here}, {k.observers, &observers}} {
		if err := read.from.List(ctx, read.list, client.UnsafeDisableDeepCopy); err != nil {
			return fmt.Errorf("list %T: %w", read.list, err)
		}
	}
	now := moving(failovers.Items)
	k.moving.Store(&now)
	worse := doubted(presences.Items)
	news := !maps.Equal(worse, *k.doubted.Load())
	k.doubted.Store(&worse)
	addresses, alone := map[netip.Addr]bool{}, true
	for i := range observers.Items {
		o := &observers.Items[i]
		alone = alone && (!pods.IsAgent(o) || o.Spec.NodeName == k.node || pods.IsFinished(o))
		for _, a := range pods.AddressesOf(&observers.Items[i]) {
			addresses[a] = true
		}
	}
	if k.alone.Store(alone); alone && news {
		timing.Wake(k.changed)
	}
	if !maps.Equal(addresses, *k.addresses.Load()) {
		k.addresses.Store(&addresses)
	}
	if targets := compose(presences.Items, here.Items, k.ours, k.node); !slices.EqualFunc(targets, *k.targets.Load(), Target.equal) {
		k.targets.Store(&targets)
		timing.Wake(k.changed)
	}
	return nil
}

// stripFailover keeps only which Presence a Failover is for, and whether it is moving clients.
func stripFailover(o any) (any, error) {
	fo, ok := o.(*v1alpha1.Failover)
	if !ok {
		return o, nil
	}
	slim := &v1alpha1.Failover{ObjectMeta: metav1.ObjectMeta{Namespace: fo.Namespace, Name: fo.Name, UID: fo.UID, ResourceVersion: fo.ResourceVersion}}
	slim.Spec.Presence = fo.Spec.Presence
	if c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing); c != nil {
		slim.Status.Conditions = []metav1.Condition{{Type: c.Type, Status: c.Status, Reason: c.Reason}}
	}
	return slim, nil
}

// sameMove reports whether an update of a Failover can be ignored. The numbers in its status change
// all the time, and don't matter here.
func sameMove(before, after any) bool {
	a, ok := before.(*v1alpha1.Failover)
	if !ok {
		return false
	}
	b, ok := after.(*v1alpha1.Failover)
	return ok && a.UID == b.UID && slices.Equal(a.Status.Conditions, b.Status.Conditions)
}
