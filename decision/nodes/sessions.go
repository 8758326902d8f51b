package nodes

import (
	"slices"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// holdForSessions keeps a pod in its Services while its node may still run, if session affinity or pinned callers bind
// clients to it. These clients would otherwise lose their sessions in a short stall of the machine. A pod that has left
// its Services doesn't return, because its clients are bound to other pods by then.
func (n *failedNodeSurvey) holdForSessions(in OutageInput, entry *failedPod, endpoints []podEndpoint) {
	uid, isBound, deadline := entry.pod.UID, false, policy.DefaultDeadline
	if group := in.Result.GroupOfPod(entry.pod.Namespace + "/" + entry.pod.Name); group != nil {
		isBound, deadline = group.PinnedPods[uid], group.SeverAfter()
	}
	keepsSessions := slices.ContainsFunc(endpoints, func(e podEndpoint) bool { return e.isReady && (isBound || e.service.hasAffinity) })
	hasLeft := slices.ContainsFunc(endpoints, func(e podEndpoint) bool { return slices.Contains(e.slice.outOfService, uid) })
	if !keepsSessions || hasLeft || entry.deleted || deadline == 0 {
		return
	}
	switch until := n.Outage.LosesSessionsAt(deadline); {
	case n.Now.Before(until):
		n.heldPods[uid], n.nextReleaseAt = true, timing.Earliest(n.nextReleaseAt, until)
	case until.IsZero(), n.Brake.FailoverStopped:
		n.heldPods[uid] = true
	}
}
