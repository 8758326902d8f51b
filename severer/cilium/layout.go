package cilium

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"net/netip"
	"path/filepath"

	"github.com/cilium/ebpf"
)

// This file has the layout of Cilium 1.20: see ipv4_ct_tuple, ct_entry, lb4_reverse_nat, ipv4_nat_entry, ipv4_revnat_tuple,
// ipv4_revnat_entry and their twins for IPv6 in its directory bpf/lib.

// ErrUnknownLayout means that the node has a map of Cilium whose entries this package can't read.
var ErrUnknownLayout = errors.New("this version of Cilium is unknown to Rollcall")

const (
	protocolTCP = 6
	// These are values of a tuple's kind. Other kinds are for related packets.
	kindOutgoing, kindIncoming, kindService = 0, 1, 4
	// closingFlags has one bit for each side that has ended the connection.
	closingFlags = 0b11
	// hairpinFlag marks a pod that a Service has sent to itself. nodePortFlag marks a client from outside the node.
	hairpinFlag, nodePortFlag = 1 << 3, 1 << 5
	// masqueradeHeaderSize is where the client's address begins in an entry about masquerading.
	masqueradeHeaderSize = 32
)

type key interface {
	ipv4Key | ipv6Key
	tuple() tuple
}

type ipv4Key struct {
	Addresses [2][4]byte
	Rest      keyRest
}

type ipv6Key struct {
	Addresses [2][16]byte
	Rest      keyRest
}

type keyRest struct {
	Ports          [2][2]byte
	Protocol, Kind uint8
}

type value struct {
	// NodeAddress and NodePort are set if a pod has called a NodePort. An IPv4 address is in the last four bytes.
	NodeAddress      [16]byte
	Unused1          [20]byte
	Flags, ServiceID uint16
	NodePort         [2]byte
	Unused2          [14]byte
}

type tuple struct {
	addresses [2]netip.Addr
	keyRest
}

func (k ipv4Key) tuple() tuple {
	return tuple{[2]netip.Addr{netip.AddrFrom4(k.Addresses[0]), netip.AddrFrom4(k.Addresses[1])}, k.Rest}
}

func (k ipv6Key) tuple() tuple {
	return tuple{[2]netip.Addr{netip.AddrFrom16(k.Addresses[0]), netip.AddrFrom16(k.Addresses[1])}, k.Rest}
}

// endpoint returns address i with its port. Cilium stores the ports in the opposite order of the addresses.
func (t tuple) endpoint(i int) netip.AddrPort {
	return netip.AddrPortFrom(t.addresses[i], binary.BigEndian.Uint16(t.Ports[1-i][:]))
}

// entry is one of the two entries of a connection. Its destination is the Service if isForService, and otherwise the
// backend. closedSides is how many of the two sides have ended the connection.
type entry struct {
	connectionID
	destination  netip.AddrPort
	isForService bool
	closedSides  int
}

func parseEntry(t tuple, v *value) (_ entry, isThroughService bool) {
	if t.Protocol != protocolTCP || v.ServiceID == 0 {
		return entry{}, false
	}
	e := entry{connectionID: connectionID{t.endpoint(0), v.ServiceID}, destination: t.endpoint(1), closedSides: bits.OnesCount16(v.Flags & closingFlags)}
	if t.Kind == kindService {
		e.client, e.destination, e.isForService = e.destination, e.client, true
	}
	return e, t.Kind == kindService || t.Kind == kindOutgoing
}

// connectionKey returns the key of a TCP connection. endpoint is its inverse.
func connectionKey(first, second netip.AddrPort, kind byte) []byte {
	return rawKey(first.Addr(), second.Addr(), second.Port(), first.Port(), kind)
}

// masqueradeKey returns the key for the replies of a backend to a masqueraded client. Here the ports have the order of
// the addresses.
func masqueradeKey(masqueraded, backend netip.AddrPort) []byte {
	return rawKey(masqueraded.Addr(), backend.Addr(), masqueraded.Port(), backend.Port(), kindIncoming)
}

func rawKey(address1, address2 netip.Addr, port1, port2 uint16, kind byte) []byte {
	b := append(append(make([]byte, 0, 38), address1.AsSlice()...), address2.AsSlice()...)
	return append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(b, port1), port2), protocolTCP, kind)
}

// socketKey returns the key of a socket that is connected to a backend.
func socketKey(cookie uint64, backend netip.AddrPort) []byte {
	b := append(binary.NativeEndian.AppendUint64(nil, cookie), backend.Addr().AsSlice()...)
	b = binary.BigEndian.AppendUint16(b, backend.Port())
	return append(b, make([]byte, alignTo8(len(b))-len(b))...)
}

// parseAddrPort reads an address of addressSize bytes, and the port behind it.
func parseAddrPort(b []byte, addressSize int) netip.AddrPort {
	address, _ := netip.AddrFromSlice(b[:addressSize]) // the size is 4 or 16
	return netip.AddrPortFrom(address, binary.BigEndian.Uint16(b[addressSize:]))
}

func alignTo8(n int) int { return (n + 7) &^ 7 }

func openMap(path string, keySize, valueSize int) (*ebpf.Map, error) {
	m, err := ebpf.LoadPinnedMap(path, &ebpf.LoadPinOptions{ReadOnly: true})
	if err != nil {
		return nil, fmt.Errorf("open Cilium's map %s: %w", filepath.Base(path), err)
	}
	if int(m.KeySize()) != keySize || int(m.ValueSize()) != valueSize {
		err := fmt.Errorf("%w: the keys of %s have %d bytes and its values %d", ErrUnknownLayout, filepath.Base(path), m.KeySize(), m.ValueSize())
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}
