package sweep

import (
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// firstResponseTimeout is how long a new connection may wait for its first data from a frozen node, whose
// kernel answers although its processes don't run.
const firstResponseTimeout = time.Second

// sweepTargets describes the pods of a failed node, and selects the conntrack entries and sockets that lead
// to them.
type sweepTargets struct {
	// podAddresses are the addresses of the failed node's pods.
	podAddresses podAddressSet
	// sparesWaiting and sparesDelivered are those of podAddresses whose requests still have time: see v1alpha1.SweepOrder.
	sparesWaiting, sparesDelivered podAddressSet
	// sparesDirect are those of podAddresses whose callers stay if they have picked the pod by its address.
	sparesDirect podAddressSet
	// Connections through exemptClusterIPs stay open.
	exemptClusterIPs map[netip.Addr]bool
	// reroutedClusterIPs are the addresses of the other Services of these pods.
	reroutedClusterIPs map[netip.Addr]bool
	// minPodSilence is how long a pod must have sent nothing before connections to it are closed.
	minPodSilence time.Duration
	isNodeFrozen  bool
}

// newSweepTargets converts a SweepOrder to sweepTargets. It ignores addresses that it can't parse.
func newSweepTargets(order *v1alpha1.SweepOrder) sweepTargets {
	return sweepTargets{
		podAddresses: parsePodAddresses(order.Addresses), sparesWaiting: parsePodAddresses(order.SparesWaiting), sparesDelivered: parsePodAddresses(order.SparesDelivered),
		sparesDirect: parsePodAddresses(order.SparesDirect), exemptClusterIPs: parseAddresses(order.Except), reroutedClusterIPs: parseAddresses(order.Services),
		minPodSilence: order.SilentFor.Duration, isNodeFrozen: order.Frozen,
	}
}

// podAddressSet has the addresses of pods. Port 0 matches all ports. Only pods that use their node's address have a port.
type podAddressSet map[netip.AddrPort]bool

func parsePodAddresses(texts []string) podAddressSet {
	all := make(podAddressSet, len(texts))
	for _, text := range texts {
		if a, err := netip.ParseAddr(text); err == nil {
			all[netip.AddrPortFrom(a, 0)] = true
		} else if a, err := netip.ParseAddrPort(text); err == nil {
			all[a] = true
		}
	}
	return all
}

func (s podAddressSet) contains(a netip.AddrPort) bool {
	return s[netip.AddrPortFrom(a.Addr(), 0)] || s[a]
}

func parseAddresses(texts []string) map[netip.Addr]bool {
	all := make(map[netip.Addr]bool, len(texts))
	for _, text := range texts {
		if a, err := netip.ParseAddr(text); err == nil {
			all[a] = true
		}
	}
	return all
}

func (t sweepTargets) contains(a netip.AddrPort) bool { return t.podAddresses.contains(a) }

// spares reports whether a client's connection to a silent pod stays open, because its request still has time.
func (t sweepTargets) spares(s sockets.Socket, pod netip.AddrPort) bool {
	switch {
	case s.State == sockets.SynSent || s.WriteQueue > 0: // the pod hasn't acknowledged the request
		return t.sparesWaiting.contains(pod)
	case s.TCPInfo.DataSegmentsSent > 0 && s.TCPInfo.TimeSinceLastSend <= s.TCPInfo.TimeSinceLastReceive:
		// The client has sent last. Within one tick of the kernel's clock, it may have.
		return t.sparesAny(pod)
	}
	return false
}

func (t sweepTargets) sparesAny(pod netip.AddrPort) bool {
	return t.sparesWaiting.contains(pod) || t.sparesDelivered.contains(pod)
}

// isServiceFlowToTarget reports whether a conntrack entry routes a Service address to one of the target pods.
// Deleting other entries wouldn't change where their packets go.
func (t sweepTargets) isServiceFlowToTarget(f sockets.ConntrackEntry) bool {
	return !f.IsClosed && f.Backend != f.Destination && f.Backend.Port() != 0 && t.contains(f.Backend) && !t.exemptClusterIPs[f.Destination.Addr()]
}

// remotePodState is what a client's socket shows about the pod at its other end.
type remotePodState int

const (
	// peerUnknown means that the socket shows nothing about the pod: either the client has closed the socket,
	// or its first SYN is still in flight. Once the conntrack entry is deleted, a retransmitted SYN reaches
	// another pod.
	peerUnknown remotePodState = iota
	// peerConnTooNew means that the connection is too new to judge. Its conntrack entry is kept for the next
	// sweep.
	peerConnTooNew
	peerSilent
	peerAlive
)

func (t sweepTargets) remotePodStateOf(s sockets.Socket) remotePodState {
	switch {
	case s.Inode == 0 || s.TCPInfo == nil:
		return peerUnknown
	case s.State == sockets.SynSent && s.RetransmitTimeouts == 0:
		return peerUnknown
	case s.State == sockets.SynSent:
		return peerSilent
	case !t.isNodeFrozen && s.TCPInfo.TimeSinceLastAck < t.minPodSilence:
		return peerAlive
	case s.TCPInfo.BytesReceived > 0 && s.TCPInfo.TimeSinceLastReceive < t.minPodSilence:
		return peerAlive
	case t.isNodeFrozen && s.TCPInfo.TimeSinceLastReceive < firstResponseTimeout:
		// If no data has arrived yet, TimeSinceLastReceive is the connection's age.
		return peerConnTooNew
	}
	return peerSilent
}
