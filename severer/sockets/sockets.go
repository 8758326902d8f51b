// Package sockets lists the TCP sockets in a network namespace, and closes connections. It uses the kernel's
// sock_diag interface, so it also works if the process with the sockets is stopped: the kernel itself sends
// the reset (SOCK_DESTROY). The conntrack table shows to which pod a Service has sent a connection.
//
// Closing connections needs CAP_NET_ADMIN, and entering the namespace of another pod needs CAP_SYS_ADMIN. The
// callers decide which connections to close.
//
// The package needs Linux. On other systems, all functions return ErrUnsupported.
package sockets

import (
	"errors"
	"fmt"
	"net/netip"
	"time"
)

var (
	// ErrUnsupported means that the kernel lacks a feature.
	ErrUnsupported = errors.New("this node's kernel can't list TCP sockets, so connections can't be counted or closed: load the kernel module tcp_diag")
	// ErrDestroyUnsupported means that the kernel can list connections but not close them. It is also an
	// ErrUnsupported.
	ErrDestroyUnsupported error = destroyUnsupportedError{}
	// ErrNotPermitted means that this process lacks a capability.
	ErrNotPermitted = errors.New("not permitted: CAP_NET_ADMIN and CAP_SYS_ADMIN are needed, and SELinux or AppArmor must allow it")
	// ErrSocketGone means that the socket no longer exists.
	ErrSocketGone = errors.New("the socket is gone")
	// ErrNotConnected means that the socket isn't a connection.
	ErrNotConnected = errors.New("not a connection")
	// ErrNoConntrack means that the kernel doesn't offer its conntrack table.
	ErrNoConntrack = errors.New("this node's kernel doesn't offer its conntrack table: load the kernel module nf_conntrack_netlink")
	// ErrNoNamespace means that no network namespace has the addresses.
	ErrNoNamespace = errors.New("no network namespace has the addresses")
	// ErrAmbiguousNamespace means that several network namespaces have the addresses.
	ErrAmbiguousNamespace = errors.New("several network namespaces have the same addresses")
)

type destroyUnsupportedError struct{}

func (destroyUnsupportedError) Error() string {
	return "this node's kernel can't close connections (CONFIG_INET_DIAG_DESTROY is off, as in Docker Desktop), so clients of a hung server reconnect only after their own timeout. With the Helm value agent.sever.handover=true, the severer closes them itself"
}

func (destroyUnsupportedError) Is(target error) bool { return target == ErrUnsupported }

// State is the state of a TCP socket. The numbers are those of the kernel
// (include/net/tcp_states.h).
type State uint8

// The states that Rollcall needs.
const (
	Established State = 1
	SynSent     State = 2
	FinWait1    State = 4
	FinWait2    State = 5
	TimeWait    State = 6
	CloseWait   State = 8
	Listen      State = 10
)

func (s State) String() string {
	switch s {
	case Established:
		return "established"
	case SynSent:
		return "syn-sent"
	case FinWait1:
		return "fin-wait-1"
	case FinWait2:
		return "fin-wait-2"
	case TimeWait:
		return "time-wait"
	case CloseWait:
		return "close-wait"
	case Listen:
		return "listen"
	}
	return fmt.Sprintf("state %d", uint8(s))
}

// Family is the IP version of a socket. The numbers are those of the kernel.
type Family uint8

// The IP versions.
const (
	FamilyIPv4 Family = familyIPv4
	FamilyIPv6 Family = familyIPv6
)

// Path has the addresses of a connection's packets in one direction. An IPv4 address must not be mapped to IPv6.
type Path struct{ Source, Destination netip.AddrPort }

func (p Path) isValid() bool {
	return p.Source.IsValid() && p.Source.Addr().BitLen() == p.Destination.Addr().BitLen()
}

func (p Path) family() uint8 {
	if p.Source.Addr().Is4() {
		return familyIPv4
	}
	return familyIPv6
}

// Query selects the sockets to list.
type Query struct {
	// LocalPort selects the sockets of one local port. 0 means all ports.
	LocalPort uint16
	// States are the states to list. The default is Established.
	States []State
	// Families are the IP versions to list. The default is both. If a socket listens for both, it
	// and its connections count as IPv6.
	Families []Family
	// WithTCPInfo requests the counters of each connection.
	WithTCPInfo bool
}

// Socket is a snapshot of a TCP socket.
type Socket struct {
	State State
	// Local and Remote are the addresses of the two ends. IPv4 clients always have an IPv4 address
	// here, even if the socket listens for both versions.
	Local, Remote netip.AddrPort
	// ReadQueue is the number of bytes that the process hasn't read yet. For a listening socket, it
	// is the number of connections in the accept queue.
	ReadQueue uint32
	// WriteQueue is the number of bytes that the other side hasn't acknowledged. For a listening
	// socket, it is the limit of the accept queue.
	WriteQueue uint32
	// Cookie is a unique number for the socket.
	Cookie uint64
	// Inode is 0 while the connection waits in the accept queue, and after its process has closed it.
	Inode uint32
	// RetransmitTimeouts is how often in a row the retransmission timer has expired.
	RetransmitTimeouts uint8
	// TCPInfo is nil if the query didn't request it, or the kernel doesn't provide it. The kernel reads it just after
	// the queues, so BytesReceived can include a segment that ReadQueue lacks.
	TCPInfo *TCPInfo

	id socketID
}

// TCPInfo has the counters of a connection.
type TCPInfo struct {
	// TimeSinceLastReceive and TimeSinceLastSend are the times since data last arrived and was last sent, in whole
	// milliseconds.
	TimeSinceLastReceive, TimeSinceLastSend time.Duration
	// TimeSinceLastAck is the time since any segment with an acknowledgement last arrived.
	TimeSinceLastAck time.Duration
	// RTT is the kernel's estimate of the round-trip time.
	RTT time.Duration
	// BytesAcked is the number of sent bytes that the other side has acknowledged. BytesReceived is
	// the number of bytes that have arrived.
	BytesAcked, BytesReceived uint64
	// RetransmittedSegments counts the segments that were sent again. UnackedSegments counts the segments in
	// flight.
	RetransmittedSegments, UnackedSegments uint32
	// DataSegmentsReceived and DataSegmentsSent count the segments with data. They are 0 before Linux 4.6.
	DataSegmentsReceived, DataSegmentsSent uint32
}

// Family returns the IP version of the socket.
func (s Socket) Family() Family { return Family(s.id.family) }

// BoundInterface returns the index of the network interface that the socket is bound to, or 0.
func (s Socket) BoundInterface() uint32 { return s.id.boundInterface() }

// AcceptQueue is the accept queue of a listening socket.
type AcceptQueue struct{ Length, Limit uint32 }

// AcceptQueue returns the accept queue of a listening socket.
func (s Socket) AcceptQueue() AcceptQueue {
	return AcceptQueue{Length: s.ReadQueue, Limit: s.WriteQueue}
}
