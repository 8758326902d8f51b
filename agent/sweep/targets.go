package sweep

import (
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// firstResponseTimeout is how long a new connection to a frozen node may wait for its first data.
const firstResponseTimeout = time.Second

// sweepTargets selects the flows and sockets that an order covers.
type sweepTargets struct {
	// podAddresses are the addresses of the failed node's pods. Port 0 matches all ports. Only pods that use
	// their node's address have a port.
	podAddresses map[netip.AddrPort]bool
	// Connections through exemptClusterIPs stay open.
	exemptClusterIPs map[netip.Addr]bool
	// minSilence is how long a pod must have given no sign of life.
	minSilence   time.Duration
	isNodeFrozen bool
}

// newSweepTargets reads an order. It ignores addresses that it can't parse.
func newSweepTargets(order *v1alpha1.SweepOrder) sweepTargets {
	t := sweepTargets{
		podAddresses: map[netip.AddrPort]bool{}, exemptClusterIPs: map[netip.Addr]bool{},
		minSilence: order.SilentFor.Duration, isNodeFrozen: order.Frozen,
	}
	for _, text := range order.Addresses {
		if a, err := netip.ParseAddr(text); err == nil {
			t.podAddresses[netip.AddrPortFrom(a, 0)] = true
		} else if a, err := netip.ParseAddrPort(text); err == nil {
			t.podAddresses[a] = true
		}
	}
	for _, text := range order.Except {
		if a, err := netip.ParseAddr(text); err == nil {
			t.exemptClusterIPs[a] = true
		}
	}
	return t
}

func (t sweepTargets) contains(a netip.AddrPort) bool {
	return t.podAddresses[netip.AddrPortFrom(a.Addr(), 0)] || t.podAddresses[a]
}

// isServiceFlowToTarget reports whether a conntrack entry routes a Service address to one of the target pods.
// Deleting other entries wouldn't change where their packets go.
func (t sweepTargets) isServiceFlowToTarget(f sockets.ConntrackEntry) bool {
	return !f.IsClosed && f.Backend != f.Destination && f.Backend.Port() != 0 && t.contains(f.Backend) && !t.exemptClusterIPs[f.Destination.Addr()]
}

// peerState is what a client's socket shows about the pod at its other end.
type peerState int

const (
	// peerUnknown means that the socket's process has closed it, or that its first SYN is still in flight.
	// Once its conntrack entry is deleted, the next SYN reaches another pod.
	peerUnknown peerState = iota
	// peerUndecided means that the connection is too new to judge. Its conntrack entry is kept for the next
	// sweep.
	peerUndecided
	peerSilent
	peerAlive
)

func (t sweepTargets) peerStateOf(s sockets.Socket) peerState {
	switch {
	case s.Inode == 0 || s.Info == nil:
		return peerUnknown
	case s.State == sockets.SynSent && s.RetransmitTimeouts == 0:
		return peerUnknown
	case s.State == sockets.SynSent:
		return peerSilent
	case !t.isNodeFrozen && s.Info.SinceLastAck < t.minSilence:
		return peerAlive
	case s.Info.BytesReceived > 0 && s.Info.SinceReceived < t.minSilence:
		return peerAlive
	case t.isNodeFrozen && s.Info.SinceReceived < firstResponseTimeout: // if no data has arrived, SinceReceived is the connection's age
		return peerUndecided
	}
	return peerSilent
}
