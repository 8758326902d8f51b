package hangcause

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// maxConns limits the memory of a look. A look keeps at most this many incoming connections, outgoing connections and
// dependencies each.
const maxConns = 10000

// Sockets sorts the TCP sockets of a pod by direction.
type Sockets struct {
	pod            podconns.Pod
	listeningPorts map[uint16]bool
	// listeners and incoming are on the application's ports. outgoing includes connections to other programs in the pod.
	listeners, incoming, outgoing []sockets.Socket
	connsByDependency             map[netip.AddrPort]int
}

// NewSockets returns an empty collection for a pod.
func NewSockets(pod podconns.Pod) *Sockets {
	return &Sockets{pod: pod, listeningPorts: map[uint16]bool{}, connsByDependency: map[netip.AddrPort]int{}}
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
	case s.isInPod(c.Remote) && s.pod.HasPort(c.Remote.Port()):
		// This is a sidecar's connection to the application. The sidecar waits for it here, so the other end is no
		// dependency.
	default:
		if !s.isInPod(c.Remote) && (len(s.connsByDependency) < maxConns || s.connsByDependency[c.Remote] > 0) {
			s.connsByDependency[c.Remote]++
		}
		if (c.State == sockets.SynSent || c.State == sockets.Established && c.TCPInfo != nil) && len(s.outgoing) < maxConns {
			s.outgoing = append(s.outgoing, c)
		}
	}
}

func (s *Sockets) isInPod(a netip.AddrPort) bool {
	return a.Addr().IsLoopback() || slices.Contains(s.pod.Addresses, a.Addr().WithZone(""))
}

// Dependencies returns the peers outside the pod that it connects to. It includes those to which the pod has
// closed a connection within the last minute (TIME_WAIT). Those with the most connections come first.
func (s *Sockets) Dependencies() []netip.AddrPort {
	return slices.SortedFunc(maps.Keys(s.connsByDependency), func(a, b netip.AddrPort) int {
		return cmp.Or(s.connsByDependency[b]-s.connsByDependency[a], a.Compare(b))
	})
}

// HasUnknownHolder reports whether a connection of the application belongs to none of the look's processes. The list of
// processes is then out of date.
func (l Look) HasUnknownHolder() bool {
	holders := l.holdersByInode()
	return slices.ContainsFunc(l.Sockets.incoming, func(c sockets.Socket) bool { return c.Inode != 0 && holders[c.Inode] == nil && hasRequest(c) })
}

// hasUnreadData reports whether a connection has data that the process hasn't read. The client's FIN isn't data,
// although the kernel counts it as one byte.
func hasUnreadData(c sockets.Socket) bool {
	return c.ReadQueue > 1 || c.ReadQueue == 1 && c.State != sockets.CloseWait
}

// hasRequest reports whether a client waits for an answer on an incoming connection, or has given up on one.
func hasRequest(c sockets.Socket) bool {
	info := c.TCPInfo
	return hasUnreadData(c) || info.DataSegmentsReceived > 0 && (info.DataSegmentsSent == 0 || info.TimeSinceLastSend > info.TimeSinceLastReceive)
}
