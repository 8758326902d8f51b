package sever

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/cache"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/podconns"
)

// +kubebuilder:rbac:groups="",resources=services,verbs=watch
// +kubebuilder:rbac:groups=discovery.k8s.io,resources=endpointslices,verbs=watch

// FollowedPod is a pod of this node with servers.followEndpoints. The severer only reads its objects.
type FollowedPod struct {
	Pod      *corev1.Pod
	Presence *v1alpha1.Presence
	// Conns has the pod's addresses and ports.
	Conns podconns.Pod
	// OnReset is called before the severer resets a connection of the pod.
	OnReset func()
	// Release is set if the Presence no longer selects the pod. The severer calls it once the pod's clients have left.
	Release func()
}

// FollowedPods knows the pods with servers.followEndpoints. It also shares its watches of observers and Failovers, so
// that the API server sends each only once. sampler.KubeCluster implements it.
type FollowedPods interface {
	Followed() map[types.UID]FollowedPod
	// FollowedChanged signals when the result of Followed may have changed.
	FollowedChanged() <-chan struct{}
	// Observers returns the addresses of the pods that probe other pods. Don't change the map.
	Observers() map[netip.Addr]bool
	// HasSyncedObservers reports whether the result of Observers is complete.
	HasSyncedObservers() bool
	// FailoverCache must keep what StripFailover keeps. Its owner starts it.
	FailoverCache() cache.Cache
}

// followEndpoints runs a podFollower for each FollowedPod, until ctx ends. It watches the Services of their namespaces
// only, so a node without such pods costs the API server nothing.
func (s *Severer) followEndpoints(ctx context.Context) error {
	watches := map[string]*namespaceWatch{}
	for ctx.Err() == nil {
		wanted := s.cfg.Followed.Followed()
		for _, p := range wanted {
			namespace := p.Pod.Namespace
			if watches[namespace] == nil {
				w, err := s.watchNamespace(ctx, namespace)
				if err != nil {
					return fmt.Errorf("sever: watch the Services of %s: %w", namespace, err)
				}
				watches[namespace] = w
				s.kube.watches.Store(namespace, w)
			}
			s.follow(ctx, watches[namespace], p)
		}
		for namespace, w := range watches {
			w.keepOnly(wanted)
			if len(w.subscriptions) == 0 {
				s.kube.watches.Delete(namespace)
				w.stop()
				delete(watches, namespace)
			}
		}
		select {
		case <-ctx.Done():
		case <-s.cfg.Followed.FollowedChanged():
		}
	}
	return nil
}

// follow starts or updates the follower of a pod.
func (s *Severer) follow(ctx context.Context, w *namespaceWatch, p FollowedPod) {
	if f := s.updateFollower(w, p); f != nil {
		ctx, f.stop = context.WithCancel(ctx)
		s.wg.Go(func() { f.run(ctx) })
	}
}

// updateFollower passes a pod to its follower. If that is new, the caller must start it. Otherwise the result is nil.
func (s *Severer) updateFollower(w *namespaceWatch, p FollowedPod) (created *podFollower) {
	if sub := w.subscriptions[p.Pod.UID]; sub != nil {
		sub.follower.setPod(p)
		w.subscribe(sub.follower, p.Pod)
		return nil
	}
	created = s.newFollower(p, w)
	w.subscribe(created, p.Pod)
	return created
}

// isTakenOutByFailover reports whether a Failover decides about all clients of a pod. That of a hung pod does so even
// while it has no order, because the pod's requests may go to one receiver only.
func (s *Severer) isTakenOutByFailover(pod *corev1.Pod, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range s.jobs {
		fo, order := j.currentOrder(now)
		isHung := fo.Spec.Reason == v1alpha1.FailoverOverloaded && fo.Spec.Incarnation == string(pod.UID)
		if isHung || order != nil && order.PodUID == pod.UID && !fo.Trims() && !fo.ClosesStuckConnections() {
			return true
		}
	}
	return false
}
