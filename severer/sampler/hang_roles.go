package sampler

import (
	"hash/fnv"
	"maps"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// comparedPods is about how many other pods of a Presence list their dependencies when one pod may hang. The lists show
// the controller whether a dependency is shared. Each list is a write to etcd, so a few pods must do.
const comparedPods = 10

// HangRole is the part that a pod plays while a pod of its Presence may hang. The zero value means none.
type HangRole struct {
	// IsSuspect is true if the pod itself may hang. Otherwise the sampler only lists the pod's dependencies, for
	// comparison with those of the pod that may hang.
	IsSuspect bool
	// IsConfirmed is true if the controller has detected the hang, and doesn't just suspect it.
	IsConfirmed bool
	// Since is the time of the last change, by the controller's clock. It only tells one hang from the next.
	Since time.Time
}

// hangRoles returns the roles of the targets that have one, by pod.
func hangRoles(presences []v1alpha1.Presence, targets []Target) map[string]HangRole {
	unhealthy := map[types.NamespacedName]*v1alpha1.PresenceStatus{}
	for i := range presences {
		if p := &presences[i]; meta.IsStatusConditionFalse(p.Status.Conditions, v1alpha1.ConditionHealthy) {
			unhealthy[client.ObjectKeyFromObject(p)] = &p.Status
		}
	}
	roles := map[string]HangRole{}
	for _, t := range targets {
		if status := unhealthy[t.Presence]; status != nil {
			if role := hangRoleOf(t, status); role != (HangRole{}) {
				roles[t.PodKey] = role
			}
		}
	}
	return roles
}

func hangRoleOf(t Target, status *v1alpha1.PresenceStatus) (role HangRole) {
	if healthy := meta.FindStatusCondition(status.Conditions, v1alpha1.ConditionHealthy); healthy.Reason == v1alpha1.ReasonStuckConnections {
		role = HangRole{IsConfirmed: true, Since: healthy.LastTransitionTime.UTC()}
	}
	for _, m := range status.NotAlive {
		isOverloaded := m.State == stateOverloaded
		switch {
		case !isOverloaded && m.State != stateSuspect:
		case t.Presence.Namespace+"/"+m.Name == t.PodKey:
			return HangRole{IsSuspect: true, IsConfirmed: isOverloaded, Since: m.Since.UTC()}
		default:
			role = HangRole{IsConfirmed: role.IsConfirmed || isOverloaded, Since: timing.Latest(role.Since, m.Since.UTC())}
		}
	}
	// This pod isn't suspect itself. The hash of its UID decides whether it is among the comparedPods, so the
	// samplers of all nodes needn't coordinate.
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(t.UID)) // a hash never fails
	if hash.Sum32()%uint32(max(status.Counts.Members, 1)) >= comparedPods {
		return HangRole{}
	}
	return role
}

// HangRole returns the part that a pod plays in a possible hang.
func (k *KubeCluster) HangRole(podKey string) HangRole {
	if roles := k.hangRoles.Load(); roles != nil {
		return (*roles)[podKey]
	}
	return HangRole{}
}

// refreshHangRoles computes the roles again. It signals a change at once, because the controller delays a failover
// until the sampler has looked at the pod.
func (k *KubeCluster) refreshHangRoles(presences []v1alpha1.Presence) {
	roles := hangRoles(presences, k.Targets())
	if old := k.hangRoles.Swap(&roles); old == nil && len(roles) > 0 || old != nil && !maps.Equal(*old, roles) {
		timing.Wake(k.changed)
	}
}
