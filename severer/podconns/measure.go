package podconns

import (
	"context"
	"net/netip"
	"slices"

	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// Measure returns what a Meter needs to know about a connection to the pod.
func (p Pod) Measure(c Conn) meter.Conn {
	m := Counters(c.Socket)
	m.IsProbe, m.IsFromNode = c.Caller == Observer || c.Caller == Local, p.isNodeAddress(c.Remote.Addr())
	m.EndsAtProxy, m.IsFromProxy = c.EndsAtSidecar, c.Caller == Sidecar
	return m
}

// Counters is like Measure, but leaves out the fields that depend on who the caller is.
func Counters(s sockets.Socket) meter.Conn {
	c := meter.Conn{ID: s.Cookie, IsQueued: s.Inode == 0, HasCallerLeft: s.State == sockets.CloseWait, IsRetransmitting: s.RetransmitTimeouts > 0}
	info := s.TCPInfo
	if info == nil {
		return c
	}
	received := info.BytesReceived
	c.Unread = s.ReadQueue
	if c.HasCallerLeft { // the kernel counts a FIN as one byte
		received, c.Unread = received-min(received, 1), c.Unread-min(c.Unread, 1)
	}
	c.Read, c.Written, c.Unacknowledged = received-min(received, uint64(c.Unread)), info.BytesAcked+uint64(s.WriteQueue), s.WriteQueue
	c.SegmentsIn, c.SegmentsOut = info.DataSegmentsReceived, info.DataSegmentsSent
	c.SinceReceive, c.SinceSend, c.SinceAck, c.RTT = info.TimeSinceLastReceive, info.TimeSinceLastSend, info.TimeSinceLastAck, info.RTT
	return c
}

// isNodeAddress reports whether the kubelet may connect from an address. With most network plugins, the kubelet uses
// the node's own address, a link-local one, or the first address of the pod's subnet. With Cilium, it can be any
// address of the subnet, so only NodeSources shows which one.
func (p Pod) isNodeAddress(a netip.Addr) bool {
	if a == p.NodeAddress || a == p.NodeSources.IPv4 || a == p.NodeSources.IPv6 || a.IsLinkLocalUnicast() {
		return true
	}
	return slices.ContainsFunc(p.Addresses, func(own netip.Addr) bool { return a == firstOfSubnet(own) })
}

// KubeletAddresses returns the addresses that isNodeAddress accepts.
func (p Pod) KubeletAddresses() []netip.Prefix {
	all := []netip.Prefix{netip.MustParsePrefix("169.254.0.0/16"), netip.MustParsePrefix("fe80::/10")}
	add := func(a netip.Addr) { all = append(all, netip.PrefixFrom(a, a.BitLen())) }
	for _, a := range []netip.Addr{p.NodeAddress, p.NodeSources.IPv4, p.NodeSources.IPv6} {
		if a.IsValid() {
			add(a)
		}
	}
	for _, a := range p.Addresses {
		add(firstOfSubnet(a))
	}
	return all
}

func firstOfSubnet(a netip.Addr) netip.Addr {
	subnet, _ := a.Prefix(a.BitLen() - 8) // an invalid address gives an empty subnet
	return subnet.Addr().Next()
}

// Listeners sums up the listening sockets of a port.
type Listeners struct {
	Sockets  []sockets.Socket
	Inodes   []uint32
	Families []sockets.Family
	// Queued is the number of connections in their accept queues. IsFull is true if, for one of the local addresses,
	// the queues together have no room left.
	Queued int
	IsFull bool
}

// Add adds a listening socket. It leaves IsFull alone.
func (l *Listeners) Add(s sockets.Socket) {
	if !slices.Contains(l.Families, s.Family()) {
		l.Families = append(l.Families, s.Family())
	}
	l.Sockets, l.Inodes, l.Queued = append(l.Sockets, s), append(l.Inodes, s.Inode), l.Queued+int(s.AcceptQueue().Length)
}

// ListListeners lists the listening sockets of a port. That is much cheaper than listing connections. Without
// families, it looks at both IP versions.
func ListListeners(ctx context.Context, ns Namespace, port uint16, families []sockets.Family) (l Listeners, err error) {
	room := map[netip.Addr]int{}
	err = ns.List(ctx, sockets.Query{LocalPort: port, Families: families, States: []sockets.State{sockets.Listen}}, func(s sockets.Socket) error {
		l.Add(s)
		q := s.AcceptQueue()
		room[s.Local.Addr()] += int(q.Limit) - int(q.Length)
		return nil
	})
	for _, free := range room {
		l.IsFull = l.IsFull || free < 0 // Linux takes one more than the limit (sk_acceptq_is_full)
	}
	return l, err
}
