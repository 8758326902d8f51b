package policy

import (
	"cmp"
	"slices"
	"time"
)

const (
	// MinHandoverPeers is how many pods must work for a handover. One is the receiver. The other remains if a request
	// blocks the receiver too.
	MinHandoverPeers = 2
	// ReceiverWatch is how long a pod stays the receiver after the last handover. If a request has blocked the
	// receiver, its stall takes seconds to show.
	ReceiverWatch = 10 * time.Second
)

// HandoverPeers returns how many pods must work for a handover. toLastPod is failover.handoverToLastPod.
func HandoverPeers(toLastPod bool) int {
	if toLastPod {
		return 1
	}
	return MinHandoverPeers
}

// PodRun identifies a pod between two restarts of its containers.
type PodRun struct {
	PodName  string
	UID      string
	Restarts int32
}

// HandoverPod is a pod of a Presence with handover.
type HandoverPod struct {
	PodRun
	// Works is true if the pod is in service, nothing hints at a stall, and it doesn't fail most of its requests.
	Works bool
	// HasFailed is true if the pod, or one of its processes, hangs or is dead.
	HasFailed bool
	// IsSource is true while a Failover for a hang of this pod runs. The requests of a source go to the receiver.
	IsSource bool
	// HasOtherAccount is true if no source has the pod's ServiceAccount. Its severer then refuses their requests.
	HasOtherAccount bool
	// MayHaveOtherPolicies is true if the pod differs from each source in its own labels or its ServiceAccount. Its
	// severer then accepts their requests only if it finds that no policy tells the pods apart.
	MayHaveOtherPolicies bool
	// SharedServices counts the pod's Services that also route to a source.
	SharedServices int
	// SharedZones and SharedNodes count the sources in its zone and on its node.
	SharedZones, SharedNodes int
	// Locality is that of the pod's Services.
	Locality    Locality
	Connections int
}

// Locality says how close to a client a Service chooses its pod.
type Locality uint8

// The localities, from the widest to the narrowest.
const (
	AnyNode Locality = iota
	PrefersZone
	PrefersNode
	// OnlyNode is a traffic policy Local.
	OnlyNode
)

// closeness is higher for the pods that the Service prefers for the clients of the sources.
func (p HandoverPod) closeness() (n int) {
	if p.Locality >= PrefersZone {
		n += p.SharedZones
	}
	if p.Locality >= PrefersNode {
		n += p.SharedNodes
	}
	return n
}

func (p HandoverPod) isOutOfReach() bool { return p.Locality == OnlyNode && p.SharedNodes == 0 }

func (p HandoverPod) canReceive() bool { return p.Works && !p.HasFailed && !p.IsSource }

// HandoverObstacle says why a Presence hands no request over.
type HandoverObstacle string

// The obstacles to a handover.
const (
	// ReceiverFailed means that the receiver has failed, has restarted or is gone. The obstacle lasts until no pod has
	// been failed for ReceiverWatch.
	ReceiverFailed HandoverObstacle = "ReceiverFailed"
	// ReceiverInDoubt means that the receiver is neither known to work nor known to have failed.
	ReceiverInDoubt HandoverObstacle = "ReceiverInDoubt"
	// NoSparePod means that fewer than HandoverPeers pods work.
	NoSparePod HandoverObstacle = "NoSparePod"
	// NoLocalPod means that the receiver must be on the node of a source, and that no pod works there.
	NoLocalPod HandoverObstacle = "NoLocalPod"
	// NoPodWithSameAccount means that all pods that could be the receiver have another ServiceAccount than the sources.
	NoPodWithSameAccount HandoverObstacle = "NoPodWithSameAccount"
)

// Handovers is the state of the handovers of one Presence. The zero value means that no pod hangs.
//
// A request may be what has blocked its pod, and would then block the next pod too. The severer knows only some of them.
// So all others go to one receiver, which by default is never the last pod that works. If it fails, no pod replaces it.
type Handovers struct {
	Receiver PodRun
	Obstacle HandoverObstacle
	// EndsAt is when the state returns to the zero value. It is zero while a source exists, and while any pod is failed
	// after ReceiverFailed.
	EndsAt time.Time
}

// Next returns the state for the present pods. minPeers is the result of HandoverPeers.
func (h Handovers) Next(now time.Time, pods []HandoverPod, minPeers int) Handovers {
	if !h.EndsAt.IsZero() && !now.Before(h.EndsAt) {
		h = Handovers{}
	}
	hasSource := slices.ContainsFunc(pods, func(p HandoverPod) bool { return p.IsSource })
	hasFailure := slices.ContainsFunc(pods, func(p HandoverPod) bool { return p.HasFailed })
	candidates := slices.DeleteFunc(slices.Clone(pods), func(p HandoverPod) bool { return !p.canReceive() })
	inReach := slices.DeleteFunc(slices.Clone(candidates), HandoverPod.isOutOfReach)
	allowed := slices.DeleteFunc(slices.Clone(inReach), func(p HandoverPod) bool { return p.HasOtherAccount })
	alike := slices.DeleteFunc(slices.Clone(allowed), func(p HandoverPod) bool { return p.MayHaveOtherPolicies })
	switch {
	case h.Receiver != PodRun{}:
		// Keep the receiver, even if it has failed.
	case !hasSource:
		return Handovers{}
	case len(candidates) < minPeers:
		return Handovers{Obstacle: NoSparePod}
	case len(inReach) == 0:
		return Handovers{Obstacle: NoLocalPod}
	case len(allowed) == 0:
		return Handovers{Obstacle: NoPodWithSameAccount}
	case len(alike) == 0:
		h.Receiver = slices.MinFunc(allowed, compareReceivers).PodRun
	default:
		h.Receiver = slices.MinFunc(alike, compareReceivers).PodRun
	}
	h.Obstacle = h.findObstacle(pods, len(candidates) >= minPeers)
	if hasSource || hasFailure && h.Obstacle == ReceiverFailed {
		h.EndsAt = time.Time{}
	} else if h.EndsAt.IsZero() {
		h.EndsAt = now.Add(ReceiverWatch)
	}
	return h
}

// findObstacle returns why the receiver must get no requests now, or "".
//
// It blames any failure of the receiver on a handover, even if no severer has reported one. The severers' counts arrive
// too late to rule that out.
func (h Handovers) findObstacle(pods []HandoverPod, hasEnoughPeers bool) HandoverObstacle {
	i := slices.IndexFunc(pods, func(p HandoverPod) bool { return p.PodRun == h.Receiver })
	switch {
	case h.Obstacle == ReceiverFailed, i < 0, pods[i].HasFailed, pods[i].IsSource:
		return ReceiverFailed
	case !pods[i].Works:
		return ReceiverInDoubt
	case !hasEnoughPeers:
		return NoSparePod
	}
	return ""
}

// compareReceivers prefers the pod that can serve the most requests, and then the one that the Service would choose.
// Next comes another node, because the node may be the cause. Last come the same zone, and the fewest clients at risk.
func compareReceivers(a, b HandoverPod) int {
	return cmp.Or(cmp.Compare(b.SharedServices, a.SharedServices), cmp.Compare(b.closeness(), a.closeness()),
		cmp.Compare(a.SharedNodes, b.SharedNodes), cmp.Compare(b.SharedZones, a.SharedZones),
		cmp.Compare(a.Connections, b.Connections), cmp.Compare(a.PodName, b.PodName))
}
