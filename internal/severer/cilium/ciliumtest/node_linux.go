// Package ciliumtest imitates the maps of Cilium in the real kernel.
package ciliumtest

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets/namespacetest"
)

// ValueSize is the size of an entry in Cilium's maps.
const ValueSize = 56

// Node is the root of a file system with Cilium's maps of connections.
type Node struct {
	Root string
	t    testing.TB
	// tables has a map for each size of address.
	tables map[int]*ebpf.Map
}

// NewNode pins empty maps. Each value in them has valueSize bytes.
func NewNode(t testing.TB, valueSize uint32) *Node {
	namespacetest.RequireRealRoot(t, "create eBPF maps")
	n := &Node{Root: t.TempDir(), t: t, tables: map[int]*ebpf.Map{}}
	mount := filepath.Join(n.Root, "sys/fs/bpf")
	n.must(errors.Join(os.MkdirAll(mount, 0o700), unix.Mount("bpf", mount, "bpf", 0, "")))
	t.Cleanup(func() { n.must(unix.Unmount(mount, 0)) })
	n.must(os.MkdirAll(filepath.Join(mount, "tc/globals"), 0o700))
	for addressSize, name := range map[int]string{4: "cilium_ct4_global", 16: "cilium_ct6_global"} {
		table, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: uint32(2*addressSize + 6), ValueSize: valueSize, MaxEntries: 1 << 15})
		n.must(err)
		t.Cleanup(func() { n.must(table.Close()) })
		n.must(table.Pin(filepath.Join(mount, "tc/globals", name)))
		n.tables[addressSize] = table
	}
	return n
}

func (n *Node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// Connect adds the entries of a TCP connection through a Service. closedSides is 0, 1 or 2. The Service's number is
// the last byte of its address.
func (n *Node) Connect(client, service, backend string, closedSides int) {
	const outgoing, forService = 0, 4
	from, through, to := netip.MustParseAddrPort(client), netip.MustParseAddrPort(service), netip.MustParseAddrPort(backend)
	value := make([]byte, ValueSize)
	binary.NativeEndian.PutUint16(value[36:], 1<<closedSides-1)
	binary.NativeEndian.PutUint16(value[38:], uint16(through.Addr().As16()[15]))
	table := n.tables[from.Addr().BitLen()/8]
	n.must(errors.Join(table.Put(keyOf(through, from, forService), value), table.Put(keyOf(from, to, outgoing), value)))
}

func keyOf(first, second netip.AddrPort, kind byte) []byte {
	key := slices.Concat(first.Addr().AsSlice(), second.Addr().AsSlice())
	key = binary.BigEndian.AppendUint16(key, second.Port())
	key = binary.BigEndian.AppendUint16(key, first.Port())
	return append(key, unix.IPPROTO_TCP, kind)
}
