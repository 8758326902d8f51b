package serving

import (
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/failover"
)

// PutBackAll returns the effects that put back every pod that no user has drained. It reads nothing from etcd, and takes
// no pod out of service. So several controllers can run it at once, without a leader.
func PutBackAll(r *assess.Result, endpoints *cluster.EndpointSlices, installationNamespace string) (effects []effect.Effect) {
	names, uids := podsDrainedByUsers(r)
	for key, slice := range endpoints.WithOutOfServicePods() {
		listed := cluster.OutOfServicePods(slice, installationNamespace)
		if staying := slices.DeleteFunc(slices.Clone(listed), func(pod types.UID) bool { return !uids[pod] }); len(staying) < len(listed) {
			effects = append(effects, effect.SetOutOfService{Slice: key, Pods: staying, ForceSliceResync: true})
		}
	}
	for _, group := range r.Groups {
		gates, _ := syncReadinessGates(group.Diversion, group.Pods, nil, names)
		effects = append(append(effects, gates...), syncAcceptingLabels(group, nil, names, nil)...)
	}
	return effects
}

// podsDrainedByUsers reads the Failovers, because the directives that this controller knows may be outdated.
func podsDrainedByUsers(r *assess.Result) (names map[string]bool, uids map[types.UID]bool) {
	names, uids = map[string]bool{}, map[types.UID]bool{}
	for _, fo := range r.Failovers {
		if fo.Spec.Reason != v1alpha1.FailoverDrain || !failover.DrainsPod(fo) || failover.ProcessingReason(fo) == v1alpha1.ReasonCancelled {
			continue
		}
		if pod, exists := r.Pod(fo.Namespace + "/" + fo.Spec.Server); exists && pod.CreatedUnix <= fo.CreationTimestamp.Unix() {
			names[pod.Name], uids[pod.UID] = true, true
		}
	}
	return names, uids
}
