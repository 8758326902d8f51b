package sweep

import (
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// firstAnswer is how long a new connection to a frozen node may wait for its first data.
const firstAnswer = time.Second

// targets decides which flows and sockets an order is about.
type targets struct {
	// pods have port 0, unless they use their node's address.
	pods map[netip.AddrPort]bool
	// except are cluster IPs. Connections through them stay open.
	except map[netip.Addr]bool
	// silence is how long a pod must have given no sign of life.
	silence time.Duration
	frozen  bool
}

// newTargets reads an order. It ignores addresses that it can't parse.
func newTargets(order *v1alpha1.SweepOrder) targets {
	t := targets{
		pods: map[netip.AddrPort]bool{}, except: map[netip.Addr]bool{},
		silence: order.SilentFor.Duration, frozen: order.Frozen,
	}
	for _, text := range order.Addresses {
		if a, err := netip.ParseAddr(text); err == nil {
			t.pods[netip.AddrPortFrom(a, 0)] = true
		} else if a, err := netip.ParseAddrPort(text); err == nil {
			t.pods[a] = true
		}
	}
	for _, text := range order.Except {
		if a, err := netip.ParseAddr(text); err == nil {
			t.except[a] = true
		}
	}
	return t
}

func (t targets) contains(a netip.AddrPort) bool {
	return t.pods[netip.AddrPortFrom(a.Addr(), 0)] || t.pods[a]
}

// routes tells whether a Service sends a flow to one of the pods. Deleting other flows wouldn't change where
// their packets go.
func (t targets) routes(f sockets.ConntrackEntry) bool {
	return !f.IsClosed && f.Backend != f.Destination && f.Backend.Port() != 0 && t.contains(f.Backend) && !t.except[f.Destination.Addr()]
}

// peerState is what a client's socket shows about the pod at its other end.
type peerState int

const (
	// peerUnknown: the socket's process has closed it, or its first SYN is on the way. Without its conntrack
	// entry, the next SYN reaches another pod.
	peerUnknown peerState = iota
	// peerUndecided: the connection is too new to tell. The next sweep needs its conntrack entry.
	peerUndecided
	peerSilent
	peerAlive
)

func (t targets) peerOf(s sockets.Socket) peerState {
	switch {
	case s.Inode == 0 || s.Info == nil:
		return peerUnknown
	case s.State == sockets.SynSent && s.RetransmitTimeouts == 0:
		return peerUnknown
	case s.State == sockets.SynSent:
		return peerSilent
	case !t.frozen && s.Info.SinceLastAck < t.silence:
		return peerAlive
	case s.Info.BytesReceived > 0 && s.Info.SinceReceived < t.silence:
		return peerAlive
	case t.frozen && s.Info.SinceReceived < firstAnswer: // without data, this is the connection's age
		return peerUndecided
	}
	return peerSilent
}
