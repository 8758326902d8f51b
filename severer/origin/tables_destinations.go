package origin

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"os"

	"github.com/rollcall-dev/rollcall/severer/cilium"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// evidence is what a node's tables show about one flow.
type evidence struct {
	// client is the caller's own address, as far as the tables have undone its masquerading. pod is Flow.Local.
	client, pod netip.AddrPort
	// isFromNode is true if the pod sees an address of this node. Such packets always pass the conntrack table.
	isFromNode bool
	// byConntrack, byCilium and bySocket are the destinations that the three sources show, or zero.
	byConntrack, byCilium, bySocket netip.AddrPort
	// isTrackedByCilium can be true although byCilium is zero: see cilium.Maps.Destination.
	isTrackedByCilium bool
	// hasSocket is true if a socket on this node leads from client straight to pod. isSocketOpen is true if a process
	// still had that socket after bySocket was looked up.
	hasSocket, isSocketOpen bool
}

// Destinations returns, for each flow, the address that its client has connected to. It is Flow.Local if this node has
// positive evidence of an untranslated connection, and zero if it has no evidence or its tables contradict each other.
//
// Only the client's node can know that a connection is untranslated. The tables remember a closed connection for ten
// seconds or more, unless Cilium has translated its socket or its NodePort.
func (t *Tables) Destinations(ctx context.Context, flows []Flow) ([]netip.AddrPort, error) {
	// A table that can't be opened gives no evidence, and Problem says why.
	maps, mapsErr := cilium.OpenMaps(t.cfg.NodeRoot)
	defer maps.Close() //nolint:staticcheck // the Maps are empty after an error
	node, conntrack, nodeErr := sockets.OpenNodeNetwork(t.cfg.NodeNetnsPath)
	if nodeErr == nil {
		defer func() { _, _ = node.Close(), conntrack.Close() }() // no requests are outstanding
	}
	s := search{all: make([]evidence, len(flows)), maps: maps, nodeAddresses: t.addressesOfNode(), mayTranslateSockets: maps.TranslatesSockets()}
	s.askCilium(flows)
	if nodeErr == nil {
		if err := s.askConntrack(ctx, conntrack); err != nil {
			return nil, err
		}
	}
	if err := cmp.Or(s.askSockets(ctx, node, t.pods), maps.Err()); err != nil {
		return nil, err
	}
	destinations := make([]netip.AddrPort, len(flows))
	for i := range s.all {
		switch d := s.all[i].destination(s.mayTranslateSockets); {
		case d != s.all[i].pod:
			destinations[i] = d
		case !errors.Is(mapsErr, cilium.ErrUnknownLayout): // otherwise Cilium may have translated it
			destinations[i] = flows[i].Local
		}
	}
	return destinations, nil
}

// destination weighs the evidence. An entry outlasts its connection, and a later connection with the same ports replaces
// it only if its packets pass the same table. So a translation doesn't count if another source contradicts it.
func (e *evidence) destination(mayTranslateSockets bool) netip.AddrPort {
	var unknown netip.AddrPort
	switch {
	case e.bySocket.IsValid():
		return e.bySocket
	case e.isService(e.byConntrack):
		if !e.isFromNode && (e.isTrackedByCilium || e.hasSocket) {
			return unknown
		}
		return e.byConntrack
	case e.isTrackedByCilium && e.byCilium != e.pod:
		return e.byCilium // the conntrack table sees the packets only after Cilium has translated them
	case e.isSocketOpen, !mayTranslateSockets && (e.hasSocket || e.byConntrack == e.pod || e.byCilium == e.pod):
		return e.pod
	}
	return unknown
}

// needsSocket reports whether the client's socket can change the destination.
func (e *evidence) needsSocket(mayTranslateSockets bool) bool {
	switch {
	case e.isService(e.byConntrack):
		return !e.isFromNode
	case e.isService(e.byCilium):
		return false
	}
	return mayTranslateSockets || !e.byConntrack.IsValid() && !e.isTrackedByCilium
}

func (e *evidence) isService(destination netip.AddrPort) bool {
	return destination.IsValid() && destination != e.pod
}

// search collects the evidence for one call of Destinations.
type search struct {
	all           []evidence
	maps          *cilium.Maps
	nodeAddresses map[netip.Addr]bool
	// mayTranslateSockets is true if untranslated packets may belong to the client of a Service.
	mayTranslateSockets bool
}

func (s *search) askCilium(flows []Flow) {
	unmap := func(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }
	for i, f := range flows {
		e := &s.all[i]
		e.client, e.pod = unmap(f.Remote), unmap(f.Local)
		if s.nodeAddresses[e.client.Addr()] {
			e.client = s.maps.Unmasquerade(e.client, e.pod)
		}
		e.isFromNode = s.nodeAddresses[e.client.Addr()]
		e.byCilium, e.isTrackedByCilium = s.maps.Destination(e.client, e.pod)
	}
}

// askConntrack looks for the replies of each flow. The kernel keeps them unique: if a new connection has the ports of
// an entry, the kernel deletes that entry or changes the new connection's port.
func (s *search) askConntrack(ctx context.Context, conntrack *sockets.Conntrack) error {
	replies := make([]sockets.Path, len(s.all))
	for i := range s.all {
		replies[i] = sockets.Path{Source: s.all[i].pod, Destination: s.all[i].client}
	}
	return conntrack.Find(ctx, replies, func(i int, entry sockets.ConntrackEntry) {
		e := &s.all[i]
		if entry.Backend != e.pod || entry.SourceAtBackend != e.client || entry.IsConnecting {
			return // the pod has opened that connection, or has never accepted it
		}
		e.byConntrack = entry.Destination
		if entry.Destination == e.pod {
			e.client = entry.Source
		}
	})
}

// askSockets looks for the clients' sockets in the node's pods, and in the node's own namespace unless node is nil.
func (s *search) askSockets(ctx context.Context, node *os.File, pods *sockets.NamespaceIndex) error {
	var onNode []*evidence
	inPods := map[netip.Addr][]*evidence{}
	for i := range s.all {
		switch e := &s.all[i]; {
		case !e.needsSocket(s.mayTranslateSockets):
		case !s.nodeAddresses[e.client.Addr()]:
			inPods[e.client.Addr()] = append(inPods[e.client.Addr()], e)
		case node != nil:
			onNode = append(onNode, e)
		}
	}
	if err := s.askNamespace(ctx, node, onNode); err != nil || len(inPods) == 0 {
		return err
	}
	return pods.ForEach(ctx, func(ns *os.File, addresses []netip.Addr) error {
		var inPod []*evidence
		for _, a := range addresses {
			inPod = append(inPod, inPods[a]...)
		}
		return s.askNamespace(ctx, ns, inPod)
	})
}

func (s *search) askNamespace(ctx context.Context, ns *os.File, wanted []*evidence) error {
	if len(wanted) == 0 {
		return nil
	}
	conn, err := sockets.Open(ns)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // no requests are outstanding
	find := func(all []*evidence, visit func(*evidence, sockets.Socket)) error {
		paths := make([]sockets.Path, len(all))
		for i, e := range all {
			paths[i] = sockets.Path{Source: e.client, Destination: e.pod}
		}
		return conn.Find(ctx, paths, func(i int, socket sockets.Socket) { visit(all[i], socket) })
	}
	var untranslated []*evidence
	err = find(wanted, func(e *evidence, socket sockets.Socket) {
		e.hasSocket, e.bySocket = true, s.maps.SocketDestination(socket.Cookie, e.pod)
		if s.mayTranslateSockets && !e.bySocket.IsValid() && socket.Inode != 0 {
			untranslated = append(untranslated, e)
		}
	})
	// Cilium forgets a socket when its process closes it, which may just have happened. So look again.
	return cmp.Or(err, find(untranslated, func(e *evidence, socket sockets.Socket) { e.isSocketOpen = socket.Inode != 0 }))
}
