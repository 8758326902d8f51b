package httpflow

import (
	"encoding/binary"
	"net/netip"
)

// The flags of a TCP segment that matter here.
const FlagFIN, FlagSYN, FlagRST, FlagACK = 0x01, 0x02, 0x04, 0x10

const (
	protocolHopByHop, protocolTCP = 0, 6
	minHeaderSize, ipv6HeaderSize = 20, 40 // the minimum is the same for IPv4 and TCP
	maxIPLength                   = 0xffff
	ipv4FragmentMask              = 0x3fff
	// jumboHeaderSize is the size of the hop-by-hop header in the largest IPv6 packets of BIG TCP (RFC 2675).
	jumboHeaderSize = 8
)

// Key identifies a connection of a pod.
type Key struct{ Local, Remote netip.AddrPort }

// Segment is a TCP segment. Data lacks its end if the captured packet was truncated.
type Segment struct {
	Key
	IsOutgoing bool
	Flags      uint8
	Seq, Ack   uint32
	Data       []byte
	// IsRelayed is true if the severer has made the connection. Its request says nothing about the pod's own callers.
	IsRelayed bool
}

// ParseSegment parses an IP packet without copying it. It refuses fragments, and IPv6 extension headers other than that
// of BIG TCP.
func ParseSegment(packet []byte, isOutgoing bool) (Segment, bool) {
	from, to, tcp := parseIP(packet)
	if len(tcp) < minHeaderSize {
		return Segment{}, false
	}
	headerSize := int(tcp[12]>>4) * 4
	if headerSize < minHeaderSize || headerSize > len(tcp) {
		return Segment{}, false
	}
	order := binary.BigEndian
	s := Segment{IsOutgoing: isOutgoing, Flags: tcp[13], Seq: order.Uint32(tcp[4:]), Ack: order.Uint32(tcp[8:]), Data: tcp[headerSize:]}
	s.Remote, s.Local = netip.AddrPortFrom(from, order.Uint16(tcp)), netip.AddrPortFrom(to, order.Uint16(tcp[2:]))
	if isOutgoing {
		s.Local, s.Remote = s.Remote, s.Local
	}
	return s, true
}

func parseIP(p []byte) (from, to netip.Addr, tcp []byte) {
	var start, end int // the end matters, because Ethernet pads short packets
	switch order := binary.BigEndian; {
	case len(p) < ipv6HeaderSize:
	case p[0]>>4 == 4 && p[9] == protocolTCP && order.Uint16(p[6:])&ipv4FragmentMask == 0:
		from, to = netip.AddrFrom4([4]byte(p[12:])), netip.AddrFrom4([4]byte(p[16:]))
		start, end = int(p[0]&0xf)*4, int(order.Uint16(p[2:]))
	case p[0]>>4 == 6:
		next, length := p[6], int(order.Uint16(p[4:]))
		start = ipv6HeaderSize
		if next == protocolHopByHop && length == 0 && len(p) > start {
			next, start = p[start], start+jumboHeaderSize
		}
		if next != protocolTCP {
			return from, to, nil
		}
		from, to, end = netip.AddrFrom16([16]byte(p[8:])), netip.AddrFrom16([16]byte(p[24:])), ipv6HeaderSize+length
	}
	end = min(end, len(p))
	if end <= start && start > 0 && len(p) >= maxIPLength {
		end = len(p) // BIG TCP has the length 0
	}
	return from, to, p[min(start, end):end]
}
