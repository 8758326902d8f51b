package sockets

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// Messages of the kernel, as in include/uapi/linux/inet_diag.h, sock_diag.h and netlink.h. Numbers
// have the byte order of the machine. Ports and addresses have network byte order.
const (
	familyIPv4 = 2
	familyIPv6 = 10

	protocolTCP = 6

	headerSize = 16
	idSize     = 48
	// family, protocol, extensions, padding, states, id
	requestSize = 8 + idSize
	// family, state, timer, retransmissions, id, expires, queues, uid, inode
	socketSize = 4 + idSize + 20

	typeError = 2
	typeDone  = 3

	// attributeInfo is the type INET_DIAG_INFO, whose value is a struct tcp_info.
	attributeInfo = 2
	// infoSize is how many bytes of tcp_info are needed, up to bytes_received. Linux sends them
	// since version 4.1.
	infoSize = 136
)

var errMalformed = errors.New("malformed message of the kernel")

// identity identifies a socket in the kernel: its family, and a struct inet_diag_sockid with ports,
// addresses, interface and cookie.
type identity struct {
	family uint8
	id     [idSize]byte
}

// cookie returns the unique number of the socket. 0 and all ones mean that there is none.
func (i identity) cookie() uint64 { return binary.NativeEndian.Uint64(i.id[idSize-8:]) }

func (i identity) valid() bool {
	c := i.cookie()
	return (i.family == familyIPv4 || i.family == familyIPv6) && c != 0 && c != ^uint64(0)
}

// request asks the kernel for sockets, or to destroy one.
type request struct {
	kind, flags uint16
	id          identity
	states      uint32 // one bit per State
	extensions  uint8  // one bit per attribute; bit 0 is for type 1
}

// append appends the request as a netlink message.
func (r request) append(b []byte, seq uint32) []byte {
	b = appendHeader(b, headerSize+requestSize, r.kind, r.flags, seq)
	b = append(b, r.id.family, protocolTCP, r.extensions, 0)
	b = binary.NativeEndian.AppendUint32(b, r.states)
	return append(b, r.id.id[:]...)
}

// appendHeader appends the header of a netlink message. size includes the header.
func appendHeader(b []byte, size uint32, kind, flags uint16, seq uint32) []byte {
	b = binary.NativeEndian.AppendUint32(b, size)
	b = binary.NativeEndian.AppendUint16(b, kind)
	b = binary.NativeEndian.AppendUint16(b, flags)
	b = binary.NativeEndian.AppendUint32(b, seq)
	return binary.NativeEndian.AppendUint32(b, 0) // sender; the kernel knows it
}

// anyOf returns the identity for a list of all sockets with a local port.
func anyOf(family uint8, port uint16) identity {
	i := identity{family: family}
	binary.BigEndian.PutUint16(i.id[:], port)
	return i
}

// message is a netlink message.
type message struct {
	kind uint16
	seq  uint32
	body []byte
}

// next splits off the first message. The results share the memory of b.
func next(b []byte) (m message, rest []byte, err error) {
	if len(b) < headerSize {
		return m, nil, fmt.Errorf("%w: %d bytes are no header", errMalformed, len(b))
	}
	size := binary.NativeEndian.Uint32(b)
	if size < headerSize || uint64(size) > uint64(len(b)) {
		return m, nil, fmt.Errorf("%w: it has %d bytes and says %d", errMalformed, len(b), size)
	}
	m = message{kind: binary.NativeEndian.Uint16(b[4:]), seq: binary.NativeEndian.Uint32(b[8:]), body: b[headerSize:size]}
	return m, b[min(align(int(size)), len(b)):], nil
}

// failure returns the error number in a message of type typeError or typeDone. 0 means no error.
func (m message) failure() (int32, error) {
	if len(m.body) < 4 {
		if m.kind == typeDone {
			return 0, nil // older kernels send no number
		}
		return 0, fmt.Errorf("%w: an error without a number", errMalformed)
	}
	n := int32(binary.NativeEndian.Uint32(m.body))
	if n > 0 || n < -4095 {
		return 0, fmt.Errorf("%w: error number %d", errMalformed, n)
	}
	return -n, nil
}

// parseSocket reads an inet_diag_msg with its attributes.
func parseSocket(b []byte) (Socket, error) {
	if len(b) < socketSize {
		return Socket{}, fmt.Errorf("%w: %d bytes are no socket", errMalformed, len(b))
	}
	s := Socket{State: State(b[1]), Timeouts: b[3], id: identity{family: b[0]}}
	copy(s.id.id[:], b[4:])
	var err error
	if s.Local, s.Remote, err = s.id.ends(); err != nil {
		return Socket{}, err
	}
	s.Cookie = s.id.cookie()
	counts := b[4+idSize:]
	s.ReadQueue, s.WriteQueue = binary.NativeEndian.Uint32(counts[4:]), binary.NativeEndian.Uint32(counts[8:])
	s.Inode = binary.NativeEndian.Uint32(counts[16:])
	for rest := b[socketSize:]; len(rest) > 0; {
		var kind uint16
		var value []byte
		if kind, value, rest, err = attribute(rest); err != nil {
			return Socket{}, err
		}
		if kind == attributeInfo && len(value) >= infoSize {
			s.Info = parseInfo(value)
		}
	}
	return s, nil
}

// ends returns the two addresses of a socket.
func (i identity) ends() (local, remote netip.AddrPort, err error) {
	var l, r netip.Addr
	switch i.family {
	case familyIPv4:
		l, r = netip.AddrFrom4([4]byte(i.id[4:])), netip.AddrFrom4([4]byte(i.id[20:]))
	case familyIPv6:
		l, r = netip.AddrFrom16([16]byte(i.id[4:])).Unmap(), netip.AddrFrom16([16]byte(i.id[20:])).Unmap()
	default:
		return local, remote, fmt.Errorf("%w: family %d is not of the internet", errMalformed, i.family)
	}
	return netip.AddrPortFrom(l, binary.BigEndian.Uint16(i.id[:])), netip.AddrPortFrom(r, binary.BigEndian.Uint16(i.id[2:])), nil
}

// attribute splits off the first attribute: its length (which includes the header of four bytes),
// its type and its value.
func attribute(b []byte) (kind uint16, value, rest []byte, err error) {
	if len(b) < 4 {
		return 0, nil, nil, fmt.Errorf("%w: %d bytes are no attribute", errMalformed, len(b))
	}
	size := int(binary.NativeEndian.Uint16(b))
	if size < 4 || size > len(b) {
		return 0, nil, nil, fmt.Errorf("%w: an attribute has %d bytes and says %d", errMalformed, len(b), size)
	}
	return binary.NativeEndian.Uint16(b[2:]), b[4:size], b[min(align(size), len(b)):], nil
}

// parseInfo reads a struct tcp_info of at least infoSize bytes.
func parseInfo(b []byte) *Info {
	u32 := func(at int) uint32 { return binary.NativeEndian.Uint32(b[at:]) }
	info := &Info{
		Unacknowledged:    u32(24),
		SinceSent:         time.Duration(u32(44)) * time.Millisecond,
		SinceReceived:     time.Duration(u32(52)) * time.Millisecond,
		SinceAcknowledged: time.Duration(u32(56)) * time.Millisecond,
		RoundTrip:         time.Duration(u32(68)) * time.Microsecond,
		Retransmitted:     u32(100),
		Acknowledged:      binary.NativeEndian.Uint64(b[120:]),
		Received:          binary.NativeEndian.Uint64(b[128:]),
	}
	if len(b) >= 160 {
		info.DataSegmentsReceived, info.DataSegmentsSent = u32(152), u32(156)
	}
	return info
}

// parseInUse reads the number of TCP sockets from /proc/net/sockstat ("TCP: inuse 21 orphan 0 …")
// or sockstat6 ("TCP6: inuse 3").
func parseInUse(b []byte) (int, error) {
	for line := range bytes.Lines(b) {
		name, rest, _ := strings.Cut(string(line), ": inuse ")
		if name != "TCP" && name != "TCP6" {
			continue
		}
		number, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
		n, err := strconv.ParseUint(number, 10, 31)
		if err != nil {
			return 0, fmt.Errorf("%w: %q sockets are in use", errMalformed, number)
		}
		return int(n), nil
	}
	return 0, fmt.Errorf("%w: it does not say how many TCP sockets are in use", errMalformed)
}

// align rounds up to a multiple of four. Messages and attributes start at such positions.
func align(n int) int { return (n + 3) &^ 3 }
