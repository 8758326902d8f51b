package origin

import (
	"context"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// nodeAddressesMaxAge is how long Tables believes its list of the node's addresses.
const nodeAddressesMaxAge = 10 * time.Second

// TablesConfig says where a node's tables are.
type TablesConfig struct {
	// NodeNetnsPath is the file of the node's own network namespace. Without it, Tables can't read the conntrack table.
	NodeNetnsPath string
	// NodeRoot is the root of the node's file system. Without it, Tables can't read Cilium's maps.
	NodeRoot string
	// Namespaces is the directory where the container runtime mounts the network namespaces of pods.
	Namespaces string
}

// Tables reads what one node knows about connections: its conntrack table, Cilium's maps, and the sockets of its pods.
// It keeps nothing open between calls. Its methods may be called concurrently.
type Tables struct {
	cfg           TablesConfig
	pods          *sockets.NamespaceIndex
	nodeAddresses remembered[map[netip.Addr]bool]
	problem       remembered[error]
}

// NewTables returns the Tables of this node.
func NewTables(cfg TablesConfig) *Tables {
	return &Tables{cfg: cfg, pods: sockets.NewNamespaceIndex(cfg.Namespaces)}
}

// HasAddress reports whether an address belongs to any interface in the node's own network namespace.
func (t *Tables) HasAddress(a netip.Addr) bool { return t.addressesOfNode()[a.Unmap()] }

// addressesOfNode returns nothing if the node's namespace can't be read. Problem then says why.
func (t *Tables) addressesOfNode() map[netip.Addr]bool {
	return t.nodeAddresses.get(func() (time.Duration, map[netip.Addr]bool) {
		set := map[netip.Addr]bool{}
		if node, err := sockets.OpenNamespace(t.cfg.NodeNetnsPath); err == nil {
			defer node.Close()
			all, _ := sockets.AddressesOf(node)
			for _, a := range all {
				set[a] = true
			}
		}
		return nodeAddressesMaxAge, set
	})
}

// IsConnectedTo reports whether the pod with this address, on this node, has an established TCP connection to one of
// apiServers. It is false if no pod here has the address. The kernel goes through the sockets of the whole machine for
// this, so remember the answer.
func (t *Tables) IsConnectedTo(ctx context.Context, pod netip.Addr, apiServers []netip.AddrPort) (isConnected bool, err error) {
	err = t.pods.ForEach(ctx, func(ns *os.File, addresses []netip.Addr) error {
		if !slices.Contains(addresses, pod.Unmap()) {
			return nil
		}
		return forEachConnection(ctx, ns, func(s sockets.Socket) { isConnected = isConnected || slices.Contains(apiServers, s.Remote) })
	})
	return isConnected, err
}

// forEachConnection visits the established sockets of a network namespace. A nil ns means the namespace of the caller.
func forEachConnection(ctx context.Context, ns *os.File, visit func(sockets.Socket)) error {
	conn, err := sockets.Open(ns)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // no requests are outstanding
	return conn.List(ctx, sockets.Query{Families: conn.FamiliesInUse()}, func(s sockets.Socket) error {
		visit(s)
		return nil
	})
}

// remembered is a value that is computed again when it is too old.
type remembered[T any] struct {
	mu        sync.Mutex
	value     T
	expiresAt time.Time
}

func (r *remembered[T]) get(compute func() (maxAge time.Duration, value T)) T {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !time.Now().Before(r.expiresAt) {
		maxAge, value := compute()
		r.value, r.expiresAt = value, time.Now().Add(maxAge)
	}
	return r.value
}
