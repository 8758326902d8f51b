package cilium

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"net/netip"

	"github.com/cilium/ebpf"
)

// This file has the layout of Cilium 1.20: see ipv4_ct_tuple, ipv6_ct_tuple and ct_entry in its directory bpf/lib.

const (
	protocolTCP = 6
	// These are values of a tuple's kind. Other kinds are for incoming and related packets.
	kindOutgoing, kindService = 0, 4
	// closingFlags has one bit for each side that has ended the connection.
	closingFlags = 0b11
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
	Unused1          [36]byte
	Flags, ServiceID uint16
	Unused2          [16]byte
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

// entry is one of the two entries of a connection. Its server is the Service if isForService, and otherwise the
// backend. closedSides is how many of the two sides have ended the connection.
type entry struct {
	connectionID
	server       netip.AddrPort
	isForService bool
	closedSides  int
}

func parseEntry(t tuple, v *value) (_ entry, isThroughService bool) {
	if t.Protocol != protocolTCP || v.ServiceID == 0 {
		return entry{}, false
	}
	e := entry{connectionID: connectionID{t.endpoint(0), v.ServiceID}, server: t.endpoint(1), closedSides: bits.OnesCount16(v.Flags & closingFlags)}
	if t.Kind == kindService {
		e.client, e.server, e.isForService = e.server, e.client, true
	}
	return e, t.Kind == kindService || t.Kind == kindOutgoing
}

func openTable[K key](path string) (*ebpf.Map, error) {
	table, err := ebpf.LoadPinnedMap(path, &ebpf.LoadPinOptions{ReadOnly: true})
	if err != nil {
		return nil, err
	}
	if int(table.KeySize()) != binary.Size(*new(K)) || int(table.ValueSize()) != binary.Size(value{}) {
		err := fmt.Errorf("its keys have %d bytes and its values %d, which Rollcall doesn't know", table.KeySize(), table.ValueSize())
		return nil, errors.Join(err, table.Close())
	}
	return table, nil
}
