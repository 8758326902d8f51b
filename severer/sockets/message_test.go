package sockets

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"time"
)

// encodeSocket returns a socket in the kernel's format.
func encodeSocket(family uint8, local, remote netip.AddrPort, cookie uint64, attributes ...byte) []byte {
	b := make([]byte, diagMessageSize)
	b[0], b[1] = family, byte(Established)
	id := b[4:]
	binary.BigEndian.PutUint16(id, local.Port())
	binary.BigEndian.PutUint16(id[2:], remote.Port())
	copy(id[4:20], local.Addr().AsSlice())
	copy(id[20:36], remote.Addr().AsSlice())
	binary.NativeEndian.PutUint64(id[40:], cookie)
	binary.NativeEndian.PutUint32(b[4+socketIDSize+4:], 18)
	binary.NativeEndian.PutUint32(b[4+socketIDSize+8:], 3)
	binary.NativeEndian.PutUint32(b[4+socketIDSize+16:], 4711)
	return append(b, attributes...)
}

func encodeMessage(kind uint16, seq uint32, body []byte) []byte {
	b := make([]byte, netlinkHeaderSize, netlinkHeaderSize+len(body)+3)
	binary.NativeEndian.PutUint32(b, uint32(netlinkHeaderSize+len(body)))
	binary.NativeEndian.PutUint16(b[4:], kind)
	binary.NativeEndian.PutUint32(b[8:], seq)
	b = append(b, body...)
	return append(b, make([]byte, alignTo4(len(b))-len(b))...)
}

func TestParseSocketReadsAddressesAndCounters(t *testing.T) {
	info := make([]byte, 4+minTCPInfoSize+8)
	binary.NativeEndian.PutUint16(info, uint16(len(info)))
	binary.NativeEndian.PutUint16(info[2:], attrInetDiagInfo)
	binary.NativeEndian.PutUint32(info[4+52:], 1500)
	binary.NativeEndian.PutUint64(info[4+128:], 1<<40)
	other := []byte{5, 0, 8, 0, 1, 0, 0, 0} // another attribute of five bytes, with padding
	for _, c := range []struct {
		name          string
		family        uint8
		local, remote string
		want          string // the remote address
	}{
		{"IPv4", familyIPv4, "10.0.0.1:1883", "10.0.0.2:40000", "10.0.0.2:40000"},
		{"IPv6", familyIPv6, "[fd00::1]:1883", "[fd00::2]:40000", "[fd00::2]:40000"},
		{"an IPv4 client of a socket for both", familyIPv6, "[::ffff:10.0.0.1]:1883", "[::ffff:10.0.0.2]:40000", "10.0.0.2:40000"},
	} {
		t.Run(c.name, func(t *testing.T) {
			raw := encodeSocket(c.family, netip.MustParseAddrPort(c.local), netip.MustParseAddrPort(c.remote), 99, append(other, info...)...)
			s, err := parseSocket(raw)
			if err != nil {
				t.Fatal(err)
			}
			if s.Remote.String() != c.want || s.Local.Port() != 1883 || s.State != Established {
				t.Errorf("got socket %+v", s)
			}
			if s.ReadQueue != 18 || s.WriteQueue != 3 || s.Inode != 4711 || s.id.cookie() != 99 || !s.id.hasValidCookie() {
				t.Errorf("got socket %+v", s)
			}
			if s.TCPInfo == nil || s.TCPInfo.TimeSinceLastReceive != 1500*time.Millisecond || s.TCPInfo.BytesReceived != 1<<40 {
				t.Errorf("got counters %+v", s.TCPInfo)
			}
			if again := (diagRequest{messageType: 1, flags: 2, id: s.id, stateMask: 4, extensionMask: 5}).appendTo(nil, 3); !bytes.Equal(again[netlinkHeaderSize+8:], raw[4:4+socketIDSize]) {
				t.Error("the request to destroy a socket doesn't name the listed one")
			}
		})
	}
}

func TestAcknowledgedBytesAreNotInTheWriteQueue(t *testing.T) {
	const listed = 3 // the write queue of encodeSocket
	for name, c := range map[string]struct {
		state                          State
		segmentsInFlight, unsent, want uint32
	}{
		"the acknowledgement has just arrived": {Established, 0, 0, 0},
		"it has also closed the window":        {Established, 0, 2, 2},
		"the process has just written more":    {Established, 0, 100, listed},
		"a segment is in flight":               {Established, 1, 0, listed},
		"a listener has its limit there":       {Listen, 0, 0, listed},
	} {
		info := make([]byte, 4+unsentBytesOffset+4)
		binary.NativeEndian.PutUint16(info, uint16(len(info)))
		binary.NativeEndian.PutUint16(info[2:], attrInetDiagInfo)
		binary.NativeEndian.PutUint32(info[4+24:], c.segmentsInFlight)
		binary.NativeEndian.PutUint32(info[4+unsentBytesOffset:], c.unsent)
		raw := encodeSocket(familyIPv4, netip.MustParseAddrPort("10.0.0.1:80"), netip.MustParseAddrPort("10.0.0.2:40000"), 7, info...)
		raw[1] = byte(c.state)
		if s, err := parseSocket(raw); err != nil || s.WriteQueue != c.want {
			t.Errorf("%s: the queue has %d bytes (%v), want %d", name, s.WriteQueue, err, c.want)
		}
	}
}

func TestMalformedKernelMessagesAreRefused(t *testing.T) {
	good := encodeSocket(familyIPv4, netip.MustParseAddrPort("10.0.0.1:1"), netip.MustParseAddrPort("10.0.0.2:2"), 1)
	unix := bytes.Clone(good)
	unix[0] = 1
	for name, b := range map[string][]byte{
		"half a socket":                        good[:40],
		"a family that is not of the internet": unix,
		"half an attribute":                    append(bytes.Clone(good), 8, 0),
		"an attribute beyond the end":          append(bytes.Clone(good), 80, 0, 2, 0),
		"an attribute without itself":          append(bytes.Clone(good), 3, 0, 2, 0),
	} {
		if _, err := parseSocket(b); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, b := range map[string][]byte{
		"half a header":            {16, 0, 0, 0},
		"a message beyond the end": encodeMessage(1, 1, nil)[:netlinkHeaderSize-1],
		"a message without itself": make([]byte, netlinkHeaderSize),
	} {
		if _, _, err := nextMessage(b); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, body := range map[string][]byte{
		"an error without a number": nil,
		"a number that is no error": {1, 0, 0, 0},
	} {
		if _, err := (netlinkMessage{messageType: messageTypeError, body: body}).errno(); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestIncompleteSocketIdentityIsInvalid(t *testing.T) {
	for name, i := range map[string]socketID{
		"no cookie": wildcardSocketID(familyIPv4, 1883),
		"any cookie": func() socketID {
			i := wildcardSocketID(familyIPv6, 1883)
			binary.NativeEndian.PutUint64(i.raw[socketIDSize-8:], ^uint64(0))
			return i
		}(),
		"no family": func() socketID {
			i := wildcardSocketID(0, 1883)
			binary.NativeEndian.PutUint64(i.raw[socketIDSize-8:], 1)
			return i
		}(),
	} {
		if i.hasValidCookie() {
			t.Errorf("%s: this counts as a socket", name)
		}
	}
}

func TestParseInUseReadsNumberOfSockets(t *testing.T) {
	for _, c := range []struct {
		name, text string
		want       int
	}{
		{"of IPv4", "sockets: used 53\nTCP: inuse 21 orphan 7 tw 3 alloc 2412 mem 1622\nUDP: inuse 4 mem 0\n", 21},
		{"of IPv6", "TCP6: inuse 3\nUDP6: inuse 0\n", 3},
		{"not said", "UDP6: inuse 0\n", -1},
		{"no number", "TCP: inuse many\n", -1},
		{"fewer than none", "TCP: inuse -1\n", -1},
		{"nothing", "", -1},
	} {
		t.Run(c.name, func(t *testing.T) {
			got, err := parseSockstatTCPCount([]byte(c.text))
			if c.want < 0 && !errors.Is(err, errMalformed) || c.want >= 0 && (err != nil || got != c.want) {
				t.Errorf("%d: %v", got, err)
			}
		})
	}
}

// Whatever the kernel sends, the parsers must stay within the buffer and terminate.
func FuzzMessages(f *testing.F) {
	socket := encodeSocket(familyIPv6, netip.MustParseAddrPort("[fd00::1]:1883"), netip.MustParseAddrPort("[fd00::2]:2"), 7, 4, 0, 1, 0)
	f.Add(append(encodeMessage(20, 1, socket), encodeMessage(messageTypeDone, 1, make([]byte, 4))...))
	f.Add(encodeMessage(messageTypeError, 1, []byte{254, 255, 255, 255}))
	f.Add(encodeMessage(20, 1, socket[:50]))
	original := ConntrackEntry{Source: netip.MustParseAddrPort("10.0.0.1:2"), Destination: netip.MustParseAddrPort("10.0.0.2:80"), protocol: protocolTCP}.appendKeyAttributes(nil)
	reply := bytes.Clone(original)
	binary.NativeEndian.PutUint16(reply[2:], attrReplyTuple)
	f.Add(encodeMessage(conntrackGet, 1, slices.Concat(make([]byte, netfilterHeaderSize), original, reply)))
	f.Fuzz(func(t *testing.T, b []byte) {
		for rest := b; len(rest) > 0; {
			m, after, err := nextMessage(rest)
			if err != nil {
				return
			}
			if len(after) >= len(rest) || len(m.body) > len(rest)-netlinkHeaderSize {
				t.Fatalf("%d of %d bytes are left", len(after), len(rest))
			}
			rest = after
			if n, err := m.errno(); err == nil && (n < 0 || n > 4095) {
				t.Fatalf("error number %d", n)
			}
			if flow, err := parseConntrackEntry(m.body); err == nil && (!flow.Source.IsValid() || !flow.Destination.IsValid() || !flow.Backend.IsValid()) {
				t.Fatalf("got flow %+v", flow)
			}
			s, err := parseSocket(m.body)
			if err != nil {
				continue
			}
			if !s.Local.Addr().IsValid() || s.Local.Addr().Is4In6() || s.Remote.Addr().Is4In6() {
				t.Fatalf("got socket %+v", s)
			}
			if !bytes.Equal(s.id.raw[:], m.body[4:4+socketIDSize]) {
				t.Fatal("the socket's identity isn't that of the message")
			}
		}
	})
}
