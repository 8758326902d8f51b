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
	// family, version, resource
	netfilterHeaderSize = 4
	// attributeNested is a flag in the type of an attribute. attributeType selects the type without flags.
	attributeNested, attributeType = 1 << 15, 1<<14 - 1

	// Attributes of a flow.
	flowOriginal, flowReply, flowProtocolInfo, flowID, flowZone = 1, 2, 4, 12, 18
	// Attributes of a tuple.
	tupleAddresses, tupleProtocol, tupleZone = 1, 2, 3
	// Attributes in tupleAddresses.
	sourceIPv4, destinationIPv4, sourceIPv6, destinationIPv6 = 1, 2, 3, 4
	// Attributes in tupleProtocol.
	protocolNumber, sourcePort, destinationPort = 1, 2, 3
	// The attribute in flowProtocolInfo, and the one in that.
	infoTCP, infoTCPState = 1, 1
	// The values of infoTCPState for a connection that has ended.
	conntrackTimeWait, conntrackClose = 7, 8
)

// Flow is an entry of a conntrack table.
type Flow struct {
	// Source and Destination are the addresses that the client uses. Backend is where the kernel sends
	// the packets. It differs from Destination for a Service.
	Source, Destination, Backend netip.AddrPort
	// Ended is true for a TCP connection that was closed or reset. A new one may replace it at any time.
	Ended bool

	protocol uint8
	id       [4]byte
	// zone applies to both directions, and originalZone only to the client's. At most one is set.
	zone, originalZone [2]byte
}

// TCP reports whether the flow is a TCP connection.
func (f Flow) TCP() bool { return f.protocol == protocolTCP }

// attributes are the values of the attributes in one message or nested attribute, by type.
type attributes [flowZone + 1][]byte

// parse replaces the values with those in b. It ignores higher types.
func (a *attributes) parse(b []byte) error {
	*a = attributes{}
	for len(b) > 0 {
		kind, value, rest, err := attribute(b)
		if err != nil {
			return err
		}
		if kind &= attributeType; int(kind) < len(a) {
			a[kind] = value
		}
		b = rest
	}
	return nil
}

// tuple is one direction of a flow. Protocols without ports have port 0.
type tuple struct {
	source, destination netip.AddrPort
	protocol            uint8
	zone                [2]byte
}

func parseTuple(b []byte) (t tuple, err error) {
	var all, addresses, protocol attributes
	if err := all.parse(b); err != nil {
		return t, err
	}
	if err := addresses.parse(all[tupleAddresses]); err != nil {
		return t, err
	}
	if err := protocol.parse(all[tupleProtocol]); err != nil {
		return t, err
	}
	t.source = addrPort(addresses[sourceIPv4], addresses[sourceIPv6], protocol[sourcePort])
	t.destination = addrPort(addresses[destinationIPv4], addresses[destinationIPv6], protocol[destinationPort])
	if !t.source.IsValid() || !t.destination.IsValid() || len(protocol[protocolNumber]) != 1 {
		return t, fmt.Errorf("%w: a flow lacks an address or its protocol", errMalformed)
	}
	t.protocol = protocol[protocolNumber][0]
	copy(t.zone[:], all[tupleZone])
	return t, nil
}

func addrPort(ipv4, ipv6, port []byte) netip.AddrPort {
	address, ok := netip.AddrFromSlice(ipv4)
	if !ok {
		address, _ = netip.AddrFromSlice(ipv6)
	}
	if len(port) != 2 {
		return netip.AddrPortFrom(address, 0)
	}
	return netip.AddrPortFrom(address, binary.BigEndian.Uint16(port))
}

// parseFlow reads one entry of the table.
func parseFlow(b []byte) (Flow, error) {
	if len(b) < netfilterHeaderSize {
		return Flow{}, fmt.Errorf("%w: %d bytes are no flow", errMalformed, len(b))
	}
	var all, info attributes
	if err := all.parse(b[netfilterHeaderSize:]); err != nil {
		return Flow{}, err
	}
	original, err := parseTuple(all[flowOriginal])
	if err != nil {
		return Flow{}, err
	}
	reply, err := parseTuple(all[flowReply])
	if err != nil {
		return Flow{}, err
	}
	f := Flow{Source: original.source, Destination: original.destination, Backend: reply.source, protocol: original.protocol, originalZone: original.zone}
	copy(f.id[:], all[flowID])
	copy(f.zone[:], all[flowZone])
	if info.parse(all[flowProtocolInfo]) == nil && info.parse(info[infoTCP]) == nil && len(info[infoTCPState]) == 1 {
		f.Ended = info[infoTCPState][0] == conntrackTimeWait || info[infoTCPState][0] == conntrackClose
	}
	return f, nil
}

// appendKey appends the attributes that identify exactly this flow.
func (f Flow) appendKey(b []byte) []byte {
	source, destination := uint16(sourceIPv6), uint16(destinationIPv6)
	if f.family() == familyIPv4 {
		source, destination = sourceIPv4, destinationIPv4
	}
	original := len(b)
	b = beginAttribute(b, flowOriginal|attributeNested)
	inner := len(b)
	b = beginAttribute(b, tupleAddresses|attributeNested)
	b = appendAttribute(b, source, f.Source.Addr().AsSlice()...)
	b = appendAttribute(b, destination, f.Destination.Addr().AsSlice()...)
	b = endAttribute(b, inner)
	inner = len(b)
	b = beginAttribute(b, tupleProtocol|attributeNested)
	b = appendAttribute(b, protocolNumber, f.protocol)
	b = appendAttribute(b, sourcePort, byte(f.Source.Port()>>8), byte(f.Source.Port()))
	b = appendAttribute(b, destinationPort, byte(f.Destination.Port()>>8), byte(f.Destination.Port()))
	b = endAttribute(b, inner)
	if f.originalZone != [2]byte{} {
		b = appendAttribute(b, tupleZone, f.originalZone[:]...)
	}
	b = endAttribute(b, original)
	if f.zone != [2]byte{} { // a kernel without zones refuses the attribute
		b = appendAttribute(b, flowZone, f.zone[:]...)
	}
	return appendAttribute(b, flowID, f.id[:]...)
}

func (f Flow) family() uint8 {
	if f.Source.Addr().Is4() {
		return familyIPv4
	}
	return familyIPv6
}

func beginAttribute(b []byte, kind uint16) []byte {
	return binary.NativeEndian.AppendUint16(append(b, 0, 0), kind)
}

// endAttribute writes the length of the attribute that begins at start, and pads it.
func endAttribute(b []byte, start int) []byte {
	binary.NativeEndian.PutUint16(b[start:], uint16(len(b)-start))
	return append(b, make([]byte, align(len(b))-len(b))...)
}

func appendAttribute(b []byte, kind uint16, value ...byte) []byte {
	return endAttribute(append(beginAttribute(b, kind), value...), len(b))
}
