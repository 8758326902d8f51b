// Package mqtt converts between bytes and MQTT packets for a heartbeat server, in versions 3.1,
// 3.1.1 and 5. It reads what clients send, and writes what a server answers. It does no I/O,
// keeps no state and never panics. Its results may share memory with the input.
//
// References such as [MQTT-3.1.2-1] are statements of MQTT 5.0, and [3.1.1: …] sections of MQTT
// 3.1.1, both OASIS standards.
package mqtt

import "fmt"

// PacketType is a packet's type, the upper four bits of its first byte.
type PacketType byte

// The packet types of MQTT 5. AUTH doesn't exist in 3.1.1.
const (
	CONNECT PacketType = iota + 1
	CONNACK
	PUBLISH
	PUBACK
	PUBREC
	PUBREL
	PUBCOMP
	SUBSCRIBE
	SUBACK
	UNSUBSCRIBE
	UNSUBACK
	PINGREQ
	PINGRESP
	DISCONNECT
	AUTH
)

// Version is a protocol version, as in CONNECT.
type Version byte

// The versions that a heartbeat server accepts.
const (
	// V31 differs from V311 only in the protocol name.
	V31  Version = 3
	V311 Version = 4
	V5   Version = 5
)

// PacketError explains why bytes aren't a valid packet, with the standard's reason code.
type PacketError struct {
	Reason ReasonCode
	Detail string
}

func (e *PacketError) Error() string { return e.Reason.String() + ": " + e.Detail }

func malformedError(format string, args ...any) error {
	return &PacketError{MalformedPacket, fmt.Sprintf(format, args...)}
}

func protocolError(format string, args ...any) error {
	return &PacketError{ProtocolError, fmt.Sprintf(format, args...)}
}

// PingReq and PingResp are the encoded PINGREQ and PINGRESP packets. Don't modify them.
var (
	PingReq  = []byte{byte(PINGREQ) << 4, 0}
	PingResp = []byte{byte(PINGRESP) << 4, 0}
)

// PacketTypeOf returns the type of a packet from its first byte.
func PacketTypeOf(b byte) PacketType { return PacketType(b >> 4) }

// IsPingReq reports whether a packet is a PINGREQ. It is called for every heartbeat.
func IsPingReq(frame []byte) bool { return len(frame) == 2 && frame[0] == byte(PINGREQ)<<4 }

// PacketLength returns the length of the packet at the beginning of buf, or 0 if buf is too short. It
// checks the fixed header, so that invalid bytes are refused early, and that the packet has at
// most limit bytes.
func PacketLength(buf []byte, limit int) (n int, err error) {
	if len(buf) == 0 {
		return 0, nil
	}
	if err := checkTypeAndFlags(buf[0]); err != nil {
		return 0, err
	}
	remaining, varintSize, err := decodeVarint(buf[1:])
	if err != nil {
		return 0, err
	}
	if varintSize == 0 {
		return 0, nil
	}
	n = 1 + varintSize + remaining
	if n > limit {
		return 0, &PacketError{PacketTooLarge, fmt.Sprintf("a packet of %d bytes, where %d are allowed", n, limit)}
	}
	switch t := PacketTypeOf(buf[0]); {
	case (t == PINGREQ || t == PINGRESP) && remaining != 0:
		return 0, malformedError("%v with a remaining length of %d", t, remaining)
	case len(buf) < n:
		return 0, nil
	}
	return n, nil
}

// checkTypeAndFlags validates the first byte of a client's packet.
func checkTypeAndFlags(b byte) error {
	t, flags := PacketTypeOf(b), b&0x0f
	switch t {
	case 0:
		return malformedError("packet type 0 is reserved")
	case PUBLISH:
		if qos := flags >> 1 & 3; qos == 3 {
			return malformedError("a PUBLISH with both QoS bits set") // [MQTT-3.3.1-4]
		} else if qos == 0 && flags&8 != 0 {
			return malformedError("a PUBLISH of QoS 0 that claims to be a duplicate") // [MQTT-3.3.1-2]
		}
	case PUBREL, SUBSCRIBE, UNSUBSCRIBE:
		if flags != 2 {
			return malformedError("%v with the flags %#x, not 0x2", t, flags) // [MQTT-2.1.3-1]
		}
	default:
		if flags != 0 {
			return malformedError("%v with the flags %#x, not 0x0", t, flags)
		}
	}
	return nil
}

// newBodyReader returns a reader for the part of a packet after its fixed header.
func newBodyReader(frame []byte) (packetReader, error) {
	if len(frame) == 0 {
		return packetReader{}, malformedError("no bytes")
	}
	remaining, varintSize, err := decodeVarint(frame[1:])
	if err != nil {
		return packetReader{}, err
	}
	if varintSize == 0 || len(frame) != 1+varintSize+remaining {
		return packetReader{}, malformedError("a frame of %d bytes that is not one packet", len(frame))
	}
	return packetReader{unread: frame[1+varintSize:]}, nil
}

func (t PacketType) String() string {
	names := [...]string{
		"type 0", "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP",
		"SUBSCRIBE", "SUBACK", "UNSUBSCRIBE", "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT", "AUTH",
	}
	return names[t&15]
}

// IsSupported reports whether a heartbeat server accepts the version.
func (v Version) IsSupported() bool { return v == V31 || v == V311 || v == V5 }
