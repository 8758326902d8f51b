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
	protocolUDP = 17

	netlinkHeaderSize = 16
	socketIDSize      = 48
	// A request has the fields family, protocol, extensions, padding, states and ID.
	diagRequestSize = 8 + socketIDSize
	// An inet_diag_msg has the fields family, state, timer, retransmissions, ID, expires, queues, UID and
	// inode.
	diagMessageSize = 4 + socketIDSize + 20

	messageTypeError = 2
	messageTypeDone  = 3

	// attrInetDiagInfo is the type INET_DIAG_INFO, whose value is a struct tcp_info.
	attrInetDiagInfo = 2
	// minTCPInfoSize is how many bytes of tcp_info are needed, up to bytes_received. Linux sends them
	// since version 4.1.
	minTCPInfoSize = 136
	// unsentBytesOffset is where tcp_info has notsent_bytes, since Linux 4.6.
	unsentBytesOffset = 144
)

var errMalformed = errors.New("malformed message of the kernel")

// socketID identifies a socket in the kernel: its family, and a struct inet_diag_sockid with ports,
// addresses, interface and cookie.
type socketID struct {
	family uint8
	raw    [socketIDSize]byte
}

// cookie returns the kernel's unique number for the socket. The values 0 and MaxUint64 mean that the socket
// has no cookie.
func (i socketID) cookie() uint64 { return binary.NativeEndian.Uint64(i.raw[socketIDSize-8:]) }

func (i socketID) boundInterface() uint32 { return binary.NativeEndian.Uint32(i.raw[socketIDSize-12:]) }

func (i socketID) hasValidCookie() bool {
	c := i.cookie()
	return (i.family == familyIPv4 || i.family == familyIPv6) && c != 0 && c != ^uint64(0)
}

// diagRequest is a sock_diag request to list sockets, or to destroy one.
type diagRequest struct {
	messageType, flags uint16
	id                 socketID
	stateMask          uint32 // one bit per State
	extensionMask      uint8  // a bit mask of the attributes to return; bit 0 requests attribute type 1
}

// appendTo appends the request as a netlink message.
func (r diagRequest) appendTo(b []byte, seq uint32) []byte {
	b = appendHeader(b, netlinkHeaderSize+diagRequestSize, r.messageType, r.flags, seq)
	b = append(b, r.id.family, protocolTCP, r.extensionMask, 0)
	b = binary.NativeEndian.AppendUint32(b, r.stateMask)
	return append(b, r.id.raw[:]...)
}

// appendHeader appends the header of a netlink message. size includes the header.
func appendHeader(b []byte, size uint32, kind, flags uint16, seq uint32) []byte {
	b = binary.NativeEndian.AppendUint32(b, size)
	b = binary.NativeEndian.AppendUint16(b, kind)
	b = binary.NativeEndian.AppendUint16(b, flags)
	b = binary.NativeEndian.AppendUint32(b, seq)
	return binary.NativeEndian.AppendUint32(b, 0) // the sender's port ID, which the kernel fills in
}

// wildcardSocketID returns the socketID that selects all sockets with a local port in a list request.
func wildcardSocketID(family uint8, port uint16) socketID {
	i := socketID{family: family}
	binary.BigEndian.PutUint16(i.raw[:], port)
	return i
}

// socketIDOf returns the socketID that selects the socket at the source of a path, whatever its cookie is.
func socketIDOf(p Path) socketID {
	i := socketID{family: p.family()}
	binary.BigEndian.PutUint16(i.raw[:], p.Source.Port())
	binary.BigEndian.PutUint16(i.raw[2:], p.Destination.Port())
	copy(i.raw[4:], p.Source.Addr().AsSlice())
	copy(i.raw[20:], p.Destination.Addr().AsSlice())
	binary.NativeEndian.PutUint64(i.raw[socketIDSize-8:], ^uint64(0))
	return i
}

type netlinkMessage struct {
	messageType uint16
	seq         uint32
	body        []byte
}

// nextMessage splits off the first message. The results share the memory of b.
func nextMessage(b []byte) (m netlinkMessage, rest []byte, err error) {
	if len(b) < netlinkHeaderSize {
		return m, nil, fmt.Errorf("%w: %d bytes are no header", errMalformed, len(b))
	}
	size := binary.NativeEndian.Uint32(b)
	if size < netlinkHeaderSize || uint64(size) > uint64(len(b)) {
		return m, nil, fmt.Errorf("%w: it has %d bytes and says %d", errMalformed, len(b), size)
	}
	m = netlinkMessage{messageType: binary.NativeEndian.Uint16(b[4:]), seq: binary.NativeEndian.Uint32(b[8:]), body: b[netlinkHeaderSize:size]}
	return m, b[min(alignTo4(int(size)), len(b)):], nil
}

// errno returns the error number in a message of type messageTypeError or messageTypeDone. 0 means no error.
func (m netlinkMessage) errno() (int32, error) {
	if len(m.body) < 4 {
		if m.messageType == messageTypeDone {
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
	if len(b) < diagMessageSize {
		return Socket{}, fmt.Errorf("%w: %d bytes are no socket", errMalformed, len(b))
	}
	s := Socket{State: State(b[1]), RetransmitTimeouts: b[3], id: socketID{family: b[0]}}
	copy(s.id.raw[:], b[4:])
	var err error
	if s.Local, s.Remote, err = s.id.addresses(); err != nil {
		return Socket{}, err
	}
	s.Cookie = s.id.cookie()
	counts := b[4+socketIDSize:]
	s.ReadQueue, s.WriteQueue = binary.NativeEndian.Uint32(counts[4:]), binary.NativeEndian.Uint32(counts[8:])
	s.Inode = binary.NativeEndian.Uint32(counts[16:])
	for rest := b[diagMessageSize:]; len(rest) > 0; {
		var kind uint16
		var value []byte
		if kind, value, rest, err = nextAttribute(rest); err != nil {
			return Socket{}, err
		}
		if kind == attrInetDiagInfo && len(value) >= minTCPInfoSize {
			s.TCPInfo = parseTCPInfo(value)
			s.WriteQueue = correctedWriteQueue(s, value)
		}
	}
	return s, nil
}

// correctedWriteQueue returns the write queue without the bytes that were acknowledged while the kernel listed the
// socket. The kernel reads the queue first, and then locks the socket to fill tcp_info. An acknowledgement between the
// two would count both in WriteQueue and in BytesAcked, and so look like a write of the process.
//
// The correction works only if no segment is in flight, because the queue then has only unsent bytes.
func correctedWriteQueue(s Socket, tcpInfo []byte) uint32 {
	if s.State == Listen || s.TCPInfo.UnackedSegments > 0 || len(tcpInfo) < unsentBytesOffset+4 {
		return s.WriteQueue
	}
	return min(s.WriteQueue, binary.NativeEndian.Uint32(tcpInfo[unsentBytesOffset:]))
}

// addresses returns the two addresses of a socket.
func (i socketID) addresses() (local, remote netip.AddrPort, err error) {
	var l, r netip.Addr
	switch i.family {
	case familyIPv4:
		l, r = netip.AddrFrom4([4]byte(i.raw[4:])), netip.AddrFrom4([4]byte(i.raw[20:]))
	case familyIPv6:
		l, r = netip.AddrFrom16([16]byte(i.raw[4:])).Unmap(), netip.AddrFrom16([16]byte(i.raw[20:])).Unmap()
	default:
		return local, remote, fmt.Errorf("%w: family %d is not of the internet", errMalformed, i.family)
	}
	return netip.AddrPortFrom(l, binary.BigEndian.Uint16(i.raw[:])), netip.AddrPortFrom(r, binary.BigEndian.Uint16(i.raw[2:])), nil
}

// nextAttribute splits off the first attribute: its length (which includes the header of four bytes),
// its type and its value.
func nextAttribute(b []byte) (kind uint16, value, rest []byte, err error) {
	if len(b) < 4 {
		return 0, nil, nil, fmt.Errorf("%w: %d bytes are no attribute", errMalformed, len(b))
	}
	size := int(binary.NativeEndian.Uint16(b))
	if size < 4 || size > len(b) {
		return 0, nil, nil, fmt.Errorf("%w: an attribute has %d bytes and says %d", errMalformed, len(b), size)
	}
	return binary.NativeEndian.Uint16(b[2:]), b[4:size], b[min(alignTo4(size), len(b)):], nil
}

// parseTCPInfo reads a struct tcp_info of at least minTCPInfoSize bytes.
func parseTCPInfo(b []byte) *TCPInfo {
	u32 := func(at int) uint32 { return binary.NativeEndian.Uint32(b[at:]) }
	info := &TCPInfo{
		UnackedSegments:       u32(24),
		TimeSinceLastSend:     time.Duration(u32(44)) * time.Millisecond,
		TimeSinceLastReceive:  time.Duration(u32(52)) * time.Millisecond,
		TimeSinceLastAck:      time.Duration(u32(56)) * time.Millisecond,
		RTT:                   time.Duration(u32(68)) * time.Microsecond,
		RetransmittedSegments: u32(100),
		BytesAcked:            binary.NativeEndian.Uint64(b[120:]),
		BytesReceived:         binary.NativeEndian.Uint64(b[128:]),
	}
	if len(b) >= 160 {
		info.DataSegmentsReceived, info.DataSegmentsSent = u32(152), u32(156)
	}
	return info
}

// parseSockstatTCPCount reads the number of TCP sockets from /proc/net/sockstat ("TCP: inuse 21 orphan 0 …")
// or sockstat6 ("TCP6: inuse 3").
func parseSockstatTCPCount(b []byte) (int, error) {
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

// alignTo4 rounds up to a multiple of four. Messages and attributes start at such positions.
func alignTo4(n int) int { return (n + 3) &^ 3 }
