package sockets

import (
	"encoding/binary"
	"fmt"
	"net/netip"
)

// Messages about the conntrack table, as in include/uapi/linux/netfilter/nfnetlink_conntrack.h. All values
// have network byte order.
const (
	conntrackGet      = 1<<8 | 1
	conntrackDelete   = 1<<8 | 2
	conntrackGetStats = 1<<8 | 5
	// A netfilter header has the fields family, version and resource ID.
	netfilterHeaderSize = 4
	// attrNestedFlag is a flag in the type of an attribute. attrTypeMask removes the flags from the type.
	attrNestedFlag, attrTypeMask = 1 << 15, 1<<14 - 1

	// Attributes of a flow.
	attrOriginalTuple, attrReplyTuple, attrProtocolInfo, attrFlowID, attrFlowZone = 1, 2, 4, 12, 18
	// Attributes of a tuple.
	attrTupleAddresses, attrTupleProtocol, attrTupleZone = 1, 2, 3
	// Attributes in attrTupleAddresses.
	attrSourceIPv4, attrDestinationIPv4, attrSourceIPv6, attrDestinationIPv6 = 1, 2, 3, 4
	// Attributes in attrTupleProtocol.
	attrProtocolNumber, attrSourcePort, attrDestinationPort = 1, 2, 3
	// attrTCPInfo is nested in attrProtocolInfo, and attrTCPState in attrTCPInfo.
	attrTCPInfo, attrTCPState = 1, 1
	// The value of attrTCPState for a connection that has got no answer to its SYN.
	conntrackStateSynSent = 1
	// The values of attrTCPState for a connection that has ended.
	conntrackStateTimeWait, conntrackStateClose = 7, 8
)

// ConntrackEntry is one flow in a conntrack table.
type ConntrackEntry struct {
	// Source and Destination are the addresses that the client uses. Backend is where the kernel sends
	// the packets. It differs from Destination for a Service.
	Source, Destination, Backend netip.AddrPort
	// SourceAtBackend is the client's address as the backend sees it. It differs from Source after masquerading.
	SourceAtBackend netip.AddrPort
	// IsClosed is true for a TCP connection that was closed or reset. A new connection may replace the entry
	// at any time.
	IsClosed bool
	// IsConnecting is true for a TCP connection that the backend hasn't accepted.
	IsConnecting bool

	protocol uint8
	id       [4]byte
	// zone is the conntrack zone if it applies to both directions. originalDirectionZone is the zone if it
	// applies only to packets from the client. At most one is set.
	zone, originalDirectionZone [2]byte
}

// IsTCP reports whether the flow is a TCP connection.
func (f ConntrackEntry) IsTCP() bool { return f.protocol == protocolTCP }

// IsUDP reports whether the flow consists of UDP datagrams.
func (f ConntrackEntry) IsUDP() bool { return f.protocol == protocolUDP }

// netlinkAttributes are the values of the attributes in one message or nested attribute, by type.
type netlinkAttributes [attrFlowZone + 1][]byte

// parse replaces the values with those in b. It ignores attribute types beyond the array.
func (a *netlinkAttributes) parse(b []byte) error {
	*a = netlinkAttributes{}
	for len(b) > 0 {
		kind, value, rest, err := nextAttribute(b)
		if err != nil {
			return err
		}
		kind &= attrTypeMask
		if int(kind) < len(a) {
			a[kind] = value
		}
		b = rest
	}
	return nil
}

// conntrackTuple is one direction of a flow. Protocols without ports have port 0.
type conntrackTuple struct {
	source, destination netip.AddrPort
	protocol            uint8
	zone                [2]byte
}

func parseTuple(b []byte) (t conntrackTuple, err error) {
	var all, addresses, protocol netlinkAttributes
	if err := all.parse(b); err != nil {
		return t, err
	}
	if err := addresses.parse(all[attrTupleAddresses]); err != nil {
		return t, err
	}
	if err := protocol.parse(all[attrTupleProtocol]); err != nil {
		return t, err
	}
	t.source = parseAddrPort(addresses[attrSourceIPv4], addresses[attrSourceIPv6], protocol[attrSourcePort])
	t.destination = parseAddrPort(addresses[attrDestinationIPv4], addresses[attrDestinationIPv6], protocol[attrDestinationPort])
	if !t.source.IsValid() || !t.destination.IsValid() || len(protocol[attrProtocolNumber]) != 1 {
		return t, fmt.Errorf("%w: a flow lacks an address or its protocol", errMalformed)
	}
	t.protocol = protocol[attrProtocolNumber][0]
	copy(t.zone[:], all[attrTupleZone])
	return t, nil
}

func parseAddrPort(ipv4, ipv6, port []byte) netip.AddrPort {
	address, ok := netip.AddrFromSlice(ipv4)
	if !ok {
		address, _ = netip.AddrFromSlice(ipv6)
	}
	if len(port) != 2 {
		return netip.AddrPortFrom(address, 0)
	}
	return netip.AddrPortFrom(address, binary.BigEndian.Uint16(port))
}

// parseConntrackEntry reads one entry of the table.
func parseConntrackEntry(b []byte) (ConntrackEntry, error) {
	if len(b) < netfilterHeaderSize {
		return ConntrackEntry{}, fmt.Errorf("%w: %d bytes are no flow", errMalformed, len(b))
	}
	var all, info netlinkAttributes
	if err := all.parse(b[netfilterHeaderSize:]); err != nil {
		return ConntrackEntry{}, err
	}
	original, err := parseTuple(all[attrOriginalTuple])
	if err != nil {
		return ConntrackEntry{}, err
	}
	reply, err := parseTuple(all[attrReplyTuple])
	if err != nil {
		return ConntrackEntry{}, err
	}
	f := ConntrackEntry{Source: original.source, Destination: original.destination, Backend: reply.source, SourceAtBackend: reply.destination}
	f.protocol, f.originalDirectionZone = original.protocol, original.zone
	copy(f.id[:], all[attrFlowID])
	copy(f.zone[:], all[attrFlowZone])
	if info.parse(all[attrProtocolInfo]) == nil && info.parse(info[attrTCPInfo]) == nil && len(info[attrTCPState]) == 1 {
		f.IsClosed = info[attrTCPState][0] == conntrackStateTimeWait || info[attrTCPState][0] == conntrackStateClose
		f.IsConnecting = info[attrTCPState][0] == conntrackStateSynSent
	}
	return f, nil
}

// appendKeyAttributes appends the attributes that identify exactly this flow.
func (f ConntrackEntry) appendKeyAttributes(b []byte) []byte {
	b = conntrackTuple{f.Source, f.Destination, f.protocol, f.originalDirectionZone}.appendTo(b)
	if f.zone != [2]byte{} { // a kernel without zones refuses the attribute
		b = appendAttribute(b, attrFlowZone, f.zone[:]...)
	}
	return appendAttribute(b, attrFlowID, f.id[:]...)
}

func (f ConntrackEntry) family() uint8 { return Path{f.Source, f.Destination}.family() }

// appendTo appends the tuple as the attribute by which the kernel finds a flow. The kernel compares it with both
// directions of each flow.
func (t conntrackTuple) appendTo(b []byte) []byte {
	source, destination := uint16(attrSourceIPv6), uint16(attrDestinationIPv6)
	if t.source.Addr().Is4() {
		source, destination = attrSourceIPv4, attrDestinationIPv4
	}
	outer := len(b)
	b = beginAttribute(b, attrOriginalTuple|attrNestedFlag)
	inner := len(b)
	b = beginAttribute(b, attrTupleAddresses|attrNestedFlag)
	b = appendAttribute(b, source, t.source.Addr().AsSlice()...)
	b = appendAttribute(b, destination, t.destination.Addr().AsSlice()...)
	b = endAttribute(b, inner)
	inner = len(b)
	b = beginAttribute(b, attrTupleProtocol|attrNestedFlag)
	b = appendAttribute(b, attrProtocolNumber, t.protocol)
	b = appendAttribute(b, attrSourcePort, byte(t.source.Port()>>8), byte(t.source.Port()))
	b = appendAttribute(b, attrDestinationPort, byte(t.destination.Port()>>8), byte(t.destination.Port()))
	b = endAttribute(b, inner)
	if t.zone != [2]byte{} {
		b = appendAttribute(b, attrTupleZone, t.zone[:]...)
	}
	return endAttribute(b, outer)
}

func beginAttribute(b []byte, kind uint16) []byte {
	return binary.NativeEndian.AppendUint16(append(b, 0, 0), kind)
}

// endAttribute writes the length of the attribute that begins at start, and pads it.
func endAttribute(b []byte, start int) []byte {
	binary.NativeEndian.PutUint16(b[start:], uint16(len(b)-start))
	return append(b, make([]byte, alignTo4(len(b))-len(b))...)
}

func appendAttribute(b []byte, kind uint16, value ...byte) []byte {
	return endAttribute(append(beginAttribute(b, kind), value...), len(b))
}
