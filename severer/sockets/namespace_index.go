package sockets

import (
	"context"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"
)

// addressesMaxAge is how long a NamespaceIndex believes the addresses of a namespace. A pod rarely gains one.
const addressesMaxAge = time.Minute

// NamespaceIndex remembers the addresses of the network namespaces in a directory, so that a search enters only the new
// ones. It keeps no namespace open. Its methods may be called concurrently.
type NamespaceIndex struct {
	dir string

	mu sync.Mutex
	// byName is replaced as a whole, and never changed.
	byName map[string]indexedNamespace
}

type indexedNamespace struct {
	file      os.FileInfo
	addresses []netip.Addr
	readAt    time.Time
}

// NewNamespaceIndex returns an index of dir, which is usually /run/netns.
func NewNamespaceIndex(dir string) *NamespaceIndex { return &NamespaceIndex{dir: dir} }

// ForEach is like ForEachNamespace, and also passes the addresses of each namespace, except loopback and link-local
// ones. A namespace that can't be entered has none.
func (x *NamespaceIndex) ForEach(ctx context.Context, visit func(ns *os.File, addresses []netip.Addr) error) error {
	x.mu.Lock()
	known := x.byName
	x.mu.Unlock()
	now, current := time.Now(), make(map[string]indexedNamespace, len(known))
	err := ForEachNamespace(ctx, x.dir, func(ns *os.File) error {
		file, err := ns.Stat()
		if err != nil {
			return err
		}
		// A namespace gets its addresses a moment after its file.
		entry := known[ns.Name()]
		if len(entry.addresses) == 0 || !os.SameFile(entry.file, file) || now.Sub(entry.readAt) > addressesMaxAge {
			all, _ := AddressesOf(ns) // one odd file must not hide the other namespaces
			entry = indexedNamespace{file, slices.DeleteFunc(all, func(a netip.Addr) bool { return !a.IsGlobalUnicast() }), now}
		}
		current[ns.Name()] = entry
		return visit(ns, entry.addresses)
	})
	if ctx.Err() == nil {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.byName = current
	}
	return err
}
