// Package ciliumtest imitates the maps of Cilium in the real kernel.
package ciliumtest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// ValueSize is the size of an entry in Cilium's maps.
const ValueSize = 56

// Node is the root of a file system with Cilium's maps.
type Node struct {
	Root string
	t    testing.TB
	// tables has the maps by their names.
	tables map[string]*ebpf.Map
}

// NewNode pins empty maps. Each entry of a connection has valueSize bytes.
func NewNode(t testing.TB, valueSize uint32) *Node {
	namespacetest.RequireRealRoot(t, "create eBPF maps")
	n := &Node{Root: t.TempDir(), t: t, tables: map[string]*ebpf.Map{}}
	mount := filepath.Join(n.Root, "sys/fs/bpf")
	n.must(errors.Join(os.MkdirAll(mount, 0o700), unix.Mount("bpf", mount, "bpf", 0, "")))
	t.Cleanup(func() { n.must(unix.Unmount(mount, 0)) })
	n.must(os.MkdirAll(filepath.Join(mount, "tc/globals"), 0o700))
	for name, sizes := range map[string][2]uint32{
		"cilium_ct4_global": {14, valueSize}, "cilium_lb4_reverse_nat": {2, 6}, "cilium_snat_v4_external": {14, 40}, "cilium_lb4_reverse_sk": {16, 8},
		"cilium_ct6_global": {38, valueSize}, "cilium_lb6_reverse_nat": {2, 18}, "cilium_snat_v6_external": {38, 56}, "cilium_lb6_reverse_sk": {32, 20},
	} {
		table, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: sizes[0], ValueSize: sizes[1], MaxEntries: 1 << 15})
		n.must(err)
		t.Cleanup(func() { n.must(table.Close()) })
		n.must(table.Pin(filepath.Join(mount, "tc/globals", name)))
		n.tables[name] = table
	}
	return n
}

func (n *Node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// The kinds of connections, and the flags of their entries.
const (
	outgoing, incoming, forService = 0, 1, 4
	hairpinFlag, nodePortFlag      = 1 << 3, 1 << 5
)

// Connect adds the entries of a TCP connection through a Service. closedSides is 0, 1 or 2. The Service's number is
// the last byte of its address.
func (n *Node) Connect(client, service, backend string, closedSides int) {
	n.connect(client, client, service, backend, 1<<closedSides-1)
}

// ConnectToItself adds the entries of a pod that a Service has sent to itself. The pod sees the client as placeholder.
func (n *Node) ConnectToItself(client, placeholder, service, backend string) {
	n.connect(client, placeholder, service, backend, hairpinFlag)
}

// ConnectToNodePort adds the entries of a client from outside, which the backend sees as masqueraded.
func (n *Node) ConnectToNodePort(client, masqueraded, nodePort, backend string, closedSides int) {
	n.connect(client, client, nodePort, backend, nodePortFlag|(1<<closedSides-1))
	from, to := netip.MustParseAddrPort(masqueraded), netip.MustParseAddrPort(backend)
	key := keyOf(netip.AddrPortFrom(from.Addr(), to.Port()), netip.AddrPortFrom(to.Addr(), from.Port()), incoming)
	n.put("cilium_snat_v%d_external", to, key, append(make([]byte, 32), bytesOf(netip.MustParseAddrPort(client))...))
}

// ConnectDirectly adds the entry of a connection whose packets Cilium doesn't translate.
func (n *Node) ConnectDirectly(client, pod string) {
	to := netip.MustParseAddrPort(pod)
	n.put("cilium_ct%d_global", to, keyOf(netip.MustParseAddrPort(client), to, outgoing), nil)
}

// ConnectSocket records that Cilium has connected a socket straight to the backend of a Service.
func (n *Node) ConnectSocket(cookie uint64, service, backend string) {
	to := netip.MustParseAddrPort(backend)
	n.put("cilium_lb%d_reverse_sk", to, append(binary.NativeEndian.AppendUint64(nil, cookie), bytesOf(to)...), bytesOf(netip.MustParseAddrPort(service)))
}

func (n *Node) connect(client, translatedClient, service, backend string, flags uint16) {
	through, to := netip.MustParseAddrPort(service), netip.MustParseAddrPort(backend)
	id := binary.NativeEndian.AppendUint16(nil, uint16(through.Addr().As16()[15]))
	value := append(binary.NativeEndian.AppendUint16(make([]byte, 36), flags), id...)
	n.put("cilium_ct%d_global", to, keyOf(through, netip.MustParseAddrPort(client), forService), value)
	n.put("cilium_ct%d_global", to, keyOf(netip.MustParseAddrPort(translatedClient), to, outgoing), value)
	n.put("cilium_lb%d_reverse_nat", to, id, bytesOf(through))
}

// put writes to the map for the IP version of backend. It fills key and value up with zeros.
func (n *Node) put(name string, backend netip.AddrPort, key, value []byte) {
	version := 6
	if backend.Addr().Is4() {
		version = 4
	}
	table := n.tables[fmt.Sprintf(name, version)]
	fill := func(b []byte, size uint32) []byte { return slices.Concat(b, make([]byte, int(size)-len(b))) }
	n.must(table.Put(fill(key, table.KeySize()), fill(value, table.ValueSize())))
}

func bytesOf(a netip.AddrPort) []byte {
	return binary.BigEndian.AppendUint16(a.Addr().AsSlice(), a.Port())
}

func keyOf(first, second netip.AddrPort, kind byte) []byte {
	key := slices.Concat(first.Addr().AsSlice(), second.Addr().AsSlice())
	key = binary.BigEndian.AppendUint16(key, second.Port())
	key = binary.BigEndian.AppendUint16(key, first.Port())
	return append(key, unix.IPPROTO_TCP, kind)
}
