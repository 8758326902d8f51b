package sampler

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/sever"
)

// followedPods has the pods of this node with servers.followEndpoints.
type followedPods struct {
	current atomic.Pointer[map[types.UID]sever.FollowedPod]
	changed chan struct{}
	source  *timing.Source // nil, except in the simulator
	// targets has the last Target that each pod's Presence gave it. Only refreshFollowed uses it.
	targets map[types.UID]Target
	// released is the set of UIDs for which the severer has called Release.
	released sync.Map
	// resetAt has the time of each pod's last OnReset, by UID.
	resetAt sync.Map
}

// resetEffectTime outlasts the time between a reset and the next reading of the pod's requests.
const resetEffectTime = 3 * time.Second

// hasResetWithin reports whether a pod's follower has recently closed connections.
func (f *followedPods) hasResetWithin(pod types.UID, d time.Duration) bool {
	if f == nil {
		return false
	}
	at, isKnown := f.resetAt.Load(pod)
	return isKnown && f.source.Since(at.(time.Time)) < d
}

// Followed returns the pods with servers.followEndpoints.
func (k *KubeCluster) Followed() map[types.UID]sever.FollowedPod { return *k.followed.current.Load() }

// FollowedChanged signals when the result of Followed may have changed. Only one goroutine may read the channel.
func (k *KubeCluster) FollowedChanged() <-chan struct{} { return k.followed.changed }

// FailoverCache implements sever.FollowedPods.
func (k *KubeCluster) FailoverCache() cache.Cache { return k.nodeLocalCache }

// HasSyncedObservers implements sever.FollowedPods.
func (k *KubeCluster) HasSyncedObservers() bool { return k.neighbourhoods.Load() != nil }

// refreshFollowed updates the followed pods, and returns targets with those that their Presence no longer selects.
//
// A pod that loses a label often leaves its Presence along with its Service. It keeps its former Target until its
// clients have left, because the severer can only drain connections that it has watched without a gap.
func (k *KubeCluster) refreshFollowed(targets []Target, presences []v1alpha1.Presence, localPods []corev1.Pod) []Target {
	following := map[types.NamespacedName]*v1alpha1.Presence{}
	for i := range presences {
		if p := &presences[i]; p.Spec.Servers != nil && p.Spec.Servers.FollowEndpoints != nil && k.installation.Owns(p) {
			following[client.ObjectKeyFromObject(p)] = p
		}
	}
	followed, followedTargets := map[types.UID]sever.FollowedPod{}, map[types.UID]Target{}
	for i := range localPods {
		pod := &localPods[i]
		var t Target
		var release func()
		index := slices.IndexFunc(targets, func(t Target) bool { return t.UID == pod.UID })
		if index >= 0 {
			t = targets[index]
		}
		_, isReleased := k.followed.released.Load(pod.UID)
		former := k.followed.targets[pod.UID]
		isSameRun := pod.Status.Phase == corev1.PodRunning && slices.Equal(former.Addresses, pods.AddressesOf(pod))
		if former.Presence != t.Presence && following[former.Presence] != nil && isSameRun && !isReleased {
			t, release = former, func() { k.releasePod(former.UID) }
			if index < 0 {
				targets = append(targets, former)
			} else {
				targets[index].handsOver = targets[index].handsOver || former.handsOver
			}
		}
		if p := following[t.Presence]; p != nil && t.Refused == "" {
			conns := podconns.Pod{Addresses: t.Addresses, Port: t.Port, OtherPorts: t.OtherPorts, NodeAddress: t.nodeAddress}
			onReset := func() { k.followed.resetAt.Store(t.UID, k.followed.source.Now()) }
			followed[t.UID], followedTargets[t.UID] = sever.FollowedPod{Pod: pod, Presence: p, Conns: conns, OnReset: onReset, Release: release}, t
		}
	}
	for uid := range k.followed.resetAt.Range {
		if !k.followed.hasResetWithin(uid.(types.UID), policy.SessionMoveMemory) {
			k.followed.resetAt.Delete(uid)
		}
	}
	k.followed.released.Clear() // the severer repeats a call that gets lost here
	k.followed.targets = followedTargets
	if before := k.followed.current.Swap(&followed); len(*before)+len(followed) > 0 {
		timing.Wake(k.followed.changed)
	}
	slices.SortFunc(targets, func(a, b Target) int { return strings.Compare(a.PodKey, b.PodKey) })
	return targets
}

func (k *KubeCluster) releasePod(uid types.UID) {
	k.followed.released.Store(uid, true)
	k.cacheChanges.Invalidate(&k.localPresencesFreshness)
}

// stripLocalPod is the cache transform for the pods of this node. It adds to pods.StripUnusedFields what tells why a
// pod has left a Service, the pod's DNS name, and the length of its preStop hooks.
func stripLocalPod(o any) (any, error) {
	result, err := pods.StripUnusedFields(o)
	pod, isPod := o.(*corev1.Pod)
	if err != nil || !isPod {
		return result, err
	}
	stripped := result.(*corev1.Pod)
	stripped.DeletionTimestamp, stripped.OwnerReferences, stripped.Annotations = pod.DeletionTimestamp, pod.OwnerReferences, pods.OnlyPauseOf(pod.Annotations)
	stripped.Spec.Hostname, stripped.Spec.Subdomain, stripped.Spec.ReadinessGates = pod.Spec.Hostname, pod.Spec.Subdomain, pod.Spec.ReadinessGates
	for _, c := range pod.Status.Conditions {
		stripped.Status.Conditions = append(stripped.Status.Conditions, corev1.PodCondition{Type: c.Type, Status: c.Status, LastTransitionTime: c.LastTransitionTime})
	}
	for i, s := range pod.Status.ContainerStatuses {
		stripped.Status.ContainerStatuses[i].State.Running = s.State.Running
	}
	routes.KeepHooks(stripped, pod)
	return stripped, nil
}
