// Package cilium finds out how Cilium has translated the TCP connections to Services. It does that in eBPF, so the
// kernel's conntrack table doesn't show it. By default, Cilium translates each packet. Without kube-proxy, it connects
// the client's socket straight to a backend.
//
// The package only reads the eBPF maps in which Cilium tracks connections. Their layout isn't a stable API. So the
// package checks the sizes of their keys and values, and a translation counts only if two entries agree on it, or if it
// matches a real socket.
package cilium

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"

	"github.com/cilium/ebpf"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// pinDirs are where Cilium pins its maps. It uses the second if something else occupies the first.
var pinDirs = []string{"sys/fs/bpf/tc/globals", "run/cilium/bpffs/tc/globals"}

var errNoNodeRoot = errors.New("the severer needs the Helm value agent.sever.processes to read Cilium's maps")

// Route is an open connection through a Service.
type Route struct {
	// Client and Service are the addresses of the client's socket. Backend is the pod that Cilium has chosen.
	Client, Service, Backend netip.AddrPort
}

// Findings is the result of FindRoutes.
type Findings struct {
	Routes []Route
	// Services has the address of each Service that Cilium translates for a client of this node.
	Services map[netip.Addr]bool
}

// FindRoutes returns the routes that isWanted selects. nodeRoot is the root of the node's file system. A node without
// Cilium has no findings.
func FindRoutes(nodeRoot string, isWanted func(client, backend netip.AddrPort) bool) (Findings, error) {
	if nodeRoot == "" {
		return Findings{}, errNoNodeRoot
	}
	found := Findings{Services: map[netip.Addr]bool{}}
	for _, dir := range pinDirs {
		dir = filepath.Join(nodeRoot, dir)
		ipv4Err := search[ipv4Key](filepath.Join(dir, "cilium_ct4_global"), isWanted, &found)
		ipv6Err := search[ipv6Key](filepath.Join(dir, "cilium_ct6_global"), isWanted, &found)
		if err := errors.Join(ipv4Err, ipv6Err); err != nil {
			return found, err
		}
	}
	return found, nil
}

// connectionID pairs the two entries that Cilium keeps for one connection. One entry has the address of the Service,
// and the other has the address of the backend.
type connectionID struct {
	client    netip.AddrPort
	serviceID uint16
}

// search adds the wanted routes of one map to found. It reads the map twice, so that it keeps only these routes in
// memory. The first pass finds the entries with a wanted backend. The second pass adds the Service of each.
//
// The entry for the Service names its backend only by a number, and Cilium forgets that number when the pod is deleted.
// So the backend's address comes from the other entry, which tracks the packets after their translation.
func search[K key](path string, isWanted func(client, backend netip.AddrPort) bool, found *Findings) error {
	table, err := openMap(path, binary.Size(*new(K)), binary.Size(value{}))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = table.Close() }() // nothing was written

	routes := map[connectionID]Route{}
	err = forEachEntry[K](table, func(e entry) {
		if e.isForService {
			found.Services[e.destination.Addr()] = true
		} else if e.closedSides == 0 && isWanted(e.client, e.destination) {
			routes[e.connectionID] = Route{Client: e.client, Backend: e.destination}
		}
	})
	if err != nil || len(routes) == 0 {
		return err
	}
	err = forEachEntry[K](table, func(e entry) {
		switch r, isKnown := routes[e.connectionID]; {
		case !isKnown:
		case e.isForService:
			r.Service = e.destination
			routes[e.connectionID] = r
		case e.destination != r.Backend && e.closedSides < 2:
			// The client has used the same port for a connection to another backend. Either entry may be the outdated
			// one, so drop the route.
			delete(routes, e.connectionID)
		}
	})
	for _, r := range routes {
		if err == nil && r.Service.IsValid() {
			found.Routes = append(found.Routes, r)
		}
	}
	return err
}

// forEachEntry visits the entries of outgoing TCP connections through Services.
func forEachEntry[K key](table *ebpf.Map, visit func(entry)) error {
	const batchSize = 4096
	err := sockets.ForEachMapEntry(table, make([]K, batchSize), make([]value, batchSize), func(k *K, v *value) {
		if e, isThroughService := parseEntry((*k).tuple(), v); isThroughService {
			visit(e)
		}
	})
	if err != nil {
		return fmt.Errorf("read Cilium's connections: %w", err)
	}
	return nil
}
