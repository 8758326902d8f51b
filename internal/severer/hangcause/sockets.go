package hangcause

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// maxConns limits the incoming and the outgoing connections of a look, and its peers, to limit its memory.
const maxConns = 10000

// Sockets sorts the TCP sockets of a pod by direction.
type Sockets struct {
	pod            podconns.Pod
	listeningPorts map[uint16]bool
	// listeners and incoming are on the server's ports. outgoing includes connections to other programs in the pod.
	listeners, incoming, outgoing []sockets.Socket
	connsByPeer                   map[netip.AddrPort]int
}

// NewSockets returns an empty collection for a pod.
func NewSockets(pod podconns.Pod) *Sockets {
	return &Sockets{pod: pod, listeningPorts: map[uint16]bool{}, connsByPeer: map[netip.AddrPort]int{}}
}

// Add adds a socket. Add the listening sockets first, because they show which connections are incoming.
func (s *Sockets) Add(c sockets.Socket) {
	switch port := c.Local.Port(); {
	case c.State == sockets.Listen:
		s.listeningPorts[port] = true
		if s.pod.HasPort(port) {
			s.listeners = append(s.listeners, c)
		}
	case s.pod.HasPort(port):
		if c.TCPInfo != nil && len(s.incoming) < maxConns {
			s.incoming = append(s.incoming, c)
		}
	case s.listeningPorts[port]:
	case s.isInPod(c.Remote) && s.pod.HasPort(c.Remote.Port()): // a sidecar waits for the server, not the other way round
	default:
		if !s.isInPod(c.Remote) && (len(s.connsByPeer) < maxConns || s.connsByPeer[c.Remote] > 0) {
			s.connsByPeer[c.Remote]++
		}
		if (c.State == sockets.SynSent || c.State == sockets.Established && c.TCPInfo != nil) && len(s.outgoing) < maxConns {
			s.outgoing = append(s.outgoing, c)
		}
	}
}

func (s *Sockets) isInPod(a netip.AddrPort) bool {
	return a.Addr().IsLoopback() || slices.Contains(s.pod.Addresses, a.Addr().WithZone(""))
}

// Peers returns the servers outside the pod that it connects to, or has closed a connection to within the last
// minute (TIME_WAIT). Those with the most connections come first.
func (s *Sockets) Peers() []netip.AddrPort {
	return slices.SortedFunc(maps.Keys(s.connsByPeer), func(a, b netip.AddrPort) int {
		return cmp.Or(s.connsByPeer[b]-s.connsByPeer[a], a.Compare(b))
	})
}

// HasUnknownHolder reports whether a connection of the server belongs to none of the look's processes. The list of
// processes is then out of date.
func (l Look) HasUnknownHolder() bool {
	holders := l.holdersByInode()
	return slices.ContainsFunc(l.Sockets.incoming, func(c sockets.Socket) bool { return c.Inode != 0 && holders[c.Inode] == nil && hasRequest(c) })
}

// hasUnreadData doesn't count the client's FIN, which the kernel counts as one byte.
func hasUnreadData(c sockets.Socket) bool {
	return c.ReadQueue > 1 || c.ReadQueue == 1 && c.State != sockets.CloseWait
}

// hasRequest reports whether a client waits for an answer on an incoming connection, or has given up on one.
func hasRequest(c sockets.Socket) bool {
	info := c.TCPInfo
	return hasUnreadData(c) || info.DataSegmentsReceived > 0 && (info.DataSegmentsSent == 0 || info.TimeSinceLastSend > info.TimeSinceLastReceive)
}
