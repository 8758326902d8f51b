package cilium

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"

	"github.com/cilium/ebpf"
)

// Maps looks single connections up. The zero value is a node without Cilium, and finds nothing. Cilium may replace its
// maps when it restarts, so keep them open only briefly. The methods must not be called concurrently.
type Maps struct {
	ipv4, ipv6 familyMaps
	err        error
}

// familyMaps are the maps of one IP version. A map is nil if Cilium doesn't use it.
type familyMaps struct {
	connections *ebpf.Map
	// services has the address of each Service, by its number.
	services *ebpf.Map
	// masquerades has the clients whose address Cilium has replaced with one of the node.
	masquerades *ebpf.Map
	// sockets has the Service of each socket that Cilium has connected straight to a backend.
	sockets *ebpf.Map
}

// OpenMaps opens the maps below nodeRoot, the root of the node's file system. After an error, it returns the zero Maps.
func OpenMaps(nodeRoot string) (*Maps, error) {
	if nodeRoot == "" {
		return &Maps{}, errNoNodeRoot
	}
	m := &Maps{}
	if err := cmp.Or(m.ipv4.open(nodeRoot, 4, 4), m.ipv6.open(nodeRoot, 6, 16)); err != nil {
		m.Close()
		return &Maps{}, err
	}
	return m, nil
}

func (f *familyMaps) open(nodeRoot string, version, addressSize int) (firstErr error) {
	open := func(name string, keySize, valueSize int) *ebpf.Map {
		for _, dir := range pinDirs {
			if m, err := openMap(filepath.Join(nodeRoot, dir, fmt.Sprintf(name, version)), keySize, valueSize); !errors.Is(err, fs.ErrNotExist) {
				firstErr = cmp.Or(firstErr, err)
				return m
			}
		}
		return nil
	}
	tupleSize, addrPortSize := 2*addressSize+6, addressSize+2
	f.connections = open("cilium_ct%d_global", tupleSize, binary.Size(value{}))
	if f.connections != nil {
		f.services = open("cilium_lb%d_reverse_nat", 2, addrPortSize)
		f.masquerades = open("cilium_snat_v%d_external", tupleSize, alignTo8(masqueradeHeaderSize+addrPortSize))
		f.sockets = open("cilium_lb%d_reverse_sk", alignTo8(8+addrPortSize), addrPortSize+2)
	}
	return firstErr
}

// Close closes the maps.
func (m *Maps) Close() {
	for _, f := range []familyMaps{m.ipv4, m.ipv6} {
		for _, table := range []*ebpf.Map{f.connections, f.services, f.masquerades, f.sockets} {
			if table != nil {
				_ = table.Close() // nothing was written
			}
		}
	}
}

// Err returns the first error of a lookup. Such a lookup has found nothing.
func (m *Maps) Err() error { return m.err }

// Unmasquerade returns the client that a backend sees as remote. That is remote itself, unless Cilium has masqueraded it.
func (m *Maps) Unmasquerade(remote, backend netip.AddrPort) netip.AddrPort {
	if table := m.of(backend).masquerades; table != nil {
		return cmp.Or(m.findAddress(table, masqueradeKey(remote, backend), masqueradeHeaderSize, backend), remote)
	}
	return remote
}

// Destination returns the address that a client's packets had before Cilium sent them on to a backend. It is the backend
// if Cilium hasn't translated them. It is zero if Cilium doesn't track the connection, or if its entries leave a doubt.
//
// Each packet of a local pod corrects the entry of its connection, so an earlier connection can't mislead. A client
// from outside that calls the backend directly passes the entry by. So the entry of a NodePort counts only while it is open.
func (m *Maps) Destination(client, backend netip.AddrPort) (destination netip.AddrPort, isTracked bool) {
	v, isTracked := m.findConnection(client, backend, kindOutgoing)
	switch {
	case !isTracked || v.Flags&nodePortFlag != 0 && v.Flags&closingFlags != 0:
		return netip.AddrPort{}, isTracked
	case v.ServiceID == 0:
		return backend, true
	case v.Flags&hairpinFlag != 0: // the backend sees a placeholder for its own address
		client = netip.AddrPortFrom(backend.Addr(), client.Port())
	}
	service := m.serviceAddress(v.ServiceID, backend)
	if service.Addr().IsUnspecified() { // a NodePort on any node
		size := backend.Addr().BitLen() / 8
		service = parseAddrPort(append(v.NodeAddress[16-size:], v.NodePort[:]...), size)
	}
	// Cilium gives the number of a deleted Service to another one. The client has no entry for that one's address.
	if forService, found := m.findConnection(service, client, kindService); !found || forService.ServiceID != v.ServiceID {
		return netip.AddrPort{}, true
	}
	return service, true
}

// Translates reports whether Cilium translates the packets from a client to a Service, and Destination can find that Service.
func (m *Maps) Translates(client, service netip.AddrPort) bool {
	v, found := m.findConnection(service, client, kindService)
	return found && m.serviceAddress(v.ServiceID, service) == service
}

// TranslatesSockets reports whether Cilium has connected any open socket straight to the backend of a Service. If so,
// packets don't show whether their client has called a Service.
func (m *Maps) TranslatesSockets() bool {
	for _, table := range []*ebpf.Map{m.ipv4.sockets, m.ipv6.sockets} {
		if table != nil {
			if first, err := table.NextKeyBytes(nil); first != nil || err != nil {
				return true
			}
		}
	}
	return false
}

// SocketDestination returns the Service for which Cilium has connected a socket to a backend, or zero. Cilium forgets the
// Service when the process closes the socket.
func (m *Maps) SocketDestination(cookie uint64, backend netip.AddrPort) netip.AddrPort {
	return m.findAddress(m.of(backend).sockets, socketKey(cookie, backend), 0, backend)
}

func (m *Maps) of(a netip.AddrPort) *familyMaps {
	if a.Addr().Is4() {
		return &m.ipv4
	}
	return &m.ipv6
}

// serviceAddress returns the Service with a number, in the IP version of like, or zero.
func (m *Maps) serviceAddress(id uint16, like netip.AddrPort) netip.AddrPort {
	return m.findAddress(m.of(like).services, binary.NativeEndian.AppendUint16(nil, id), 0, like)
}

func (m *Maps) findConnection(first, second netip.AddrPort, kind byte) (v value, found bool) {
	if table := m.of(first).connections; table != nil {
		found = m.find(table, connectionKey(first, second, kind), &v)
	}
	return v, found
}

// findAddress returns the address at an offset in the value of a key, in the IP version of like, or zero.
func (m *Maps) findAddress(table *ebpf.Map, key []byte, offset int, like netip.AddrPort) netip.AddrPort {
	var b []byte
	if !m.find(table, key, &b) {
		return netip.AddrPort{}
	}
	return parseAddrPort(b[offset:], like.Addr().BitLen()/8)
}

// find reads the value of a key. A key has the wrong size if one of its addresses is zero.
func (m *Maps) find(table *ebpf.Map, key []byte, value any) bool {
	if table == nil || len(key) != int(table.KeySize()) {
		return false
	}
	err := table.Lookup(key, value)
	if err != nil && m.err == nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		m.err = fmt.Errorf("search Cilium's maps: %w", err)
	}
	return err == nil
}
