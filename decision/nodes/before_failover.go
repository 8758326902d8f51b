package nodes

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/cluster"
)

// If several nodes have failed, their pods leave the Services as soon as the Failovers are decided. A zone needs
// thousands of Failovers, and the API server takes a minute to create them. Each EndpointSlice is then written once,
// and not again for each node.
//
// Until the Failover exists, the slice's annotation is the only record. That is enough, because each leader removes
// from it all pods that have no reason to be out: see package serving.

// takeOut adds the pods of a survey, except the held ones, to the pods that must be out of service.
func (d *OutageDecision) takeOut(survey failedNodeSurvey) {
	d.takeOutIf(survey, func(types.UID) bool { return true })
}

// keepOut keeps those pods of a failed node out of service that have already left. A stop of failover or a new leader
// must not send clients back to them while their Failover is still missing.
func (d *OutageDecision) keepOut(survey failedNodeSurvey, listed listedPods) {
	d.takeOutIf(survey, func(pod types.UID) bool { return listed[pod] && survey.CancelReason == "" })
}

func (d *OutageDecision) takeOutIf(survey failedNodeSurvey, mustLeave func(types.UID) bool) {
	for _, pod := range survey.Pods {
		if mustLeave(pod.UID) && !pod.KeepsSessions {
			d.LeavingPods[pod.UID] = true
		}
	}
	for slice, pods := range survey.podsBySlice {
		for _, pod := range pods {
			if mustLeave(pod) {
				d.OutOfServicePodsBySlice[slice] = append(d.OutOfServicePodsBySlice[slice], pod)
			}
		}
	}
}

// listedPods has the pods that the annotation of some EndpointSlice lists.
type listedPods map[types.UID]bool

// findListedPods returns nil if no node has failed.
func findListedPods(in OutageInput) listedPods {
	if len(in.Result.OutagesByNode) == 0 {
		return nil
	}
	listed := listedPods{}
	for _, slice := range in.Endpoints.WithOutOfServicePods() {
		for _, pod := range cluster.OutOfServicePods(slice, in.InstallationNamespace) {
			listed[pod] = true
		}
	}
	return listed
}

// hasPodOf reports whether a pod of a failed node is listed. node is nil if the node has no outage.
func (listed listedPods) hasPodOf(node *failedNodePods) bool {
	if node == nil || len(listed) == 0 {
		return false
	}
	for pod := range node.pods {
		if listed[pod] {
			return true
		}
	}
	return false
}
