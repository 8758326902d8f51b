package sweep

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/cilium"
	"github.com/rollcall-dev/rollcall/internal/severer/handover"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// podDialTimeout is how long the sweeper waits when it dials a pod to check whether the pod is alive. It is
// short, because no connection is closed until the dials finish.
const podDialTimeout = 100 * time.Millisecond

// clientAndListenerQuery selects the TCP states in which a client may be waiting for a pod. It also selects
// listening sockets. Their ports distinguish accepted connections from outgoing ones.
var clientAndListenerQuery = sockets.Query{
	States: []sockets.State{sockets.Listen, sockets.SynSent, sockets.Established, sockets.FinWait1, sockets.FinWait2}, WithTCPInfo: true,
}

// connectionKey identifies a TCP connection by the addresses that its client uses.
type connectionKey struct{ client, server netip.AddrPort }

// stuckSocket is a local client's connection to a pod that has stopped responding.
type stuckSocket struct {
	sockets.Socket
	podAddress netip.Addr
	diagConn   *sockets.DiagConn
}

// sweepState holds the conntrack entries and sockets that one sweep has found for the target pods. To save
// memory, it keeps no others.
type sweepState struct {
	sweepTargets
	handover         *handover.Node
	conntrackEntries []sockets.ConntrackEntry
	// backendByConnection maps each TCP connection through a Service to the pod that the Service chose.
	backendByConnection map[connectionKey]netip.AddrPort
	stuckSockets        []stuckSocket
	// connsTooNewToJudge are the connections that are too new to judge. A later sweep checks them again.
	connsTooNewToJudge map[connectionKey]bool
	// dialAddressByPod holds an address to dial for each pod that was found, with a port that clients use.
	// alivePods are the pods that gave a sign of life.
	dialAddressByPod map[netip.Addr]netip.AddrPort
	alivePods        map[netip.Addr]bool
	// translatedClusterIPs are the cluster IPs for which the conntrack table or Cilium shows the backends.
	// untranslatedClusterIP is a cluster IP of the target pods that has clients, but that neither of the two shows. The
	// sweeper can't tell which pod these clients are connected to.
	translatedClusterIPs  map[netip.Addr]bool
	untranslatedClusterIP netip.Addr
	// openDiagConns are the sock_diag connections to the network namespaces that have stuck sockets.
	openDiagConns []*sockets.DiagConn
}

// sweepOnce closes all connections to those target pods that don't respond. It continues after an error, and
// returns the first error.
func (s *Sweeper) sweepOnce(ctx context.Context, t sweepTargets) (wire.SweepReport, error) {
	f := &sweepState{
		sweepTargets: t, handover: s.cfg.Handover, backendByConnection: map[connectionKey]netip.AddrPort{}, connsTooNewToJudge: map[connectionKey]bool{},
		dialAddressByPod: map[netip.Addr]netip.AddrPort{}, alivePods: map[netip.Addr]bool{}, translatedClusterIPs: map[netip.Addr]bool{},
	}
	defer f.closeDiagConns()
	node, table, nodeErr := s.openNodeNetwork()
	if nodeErr == nil {
		defer func() { _, _ = node.Close(), table.Close() }() // ignore errors from Close, because no requests are outstanding
		nodeErr = cmp.Or(table.List(f.addConntrackEntry), f.collectStuckSockets(ctx, node, nil))
	}
	found, ciliumErr := s.findCiliumRoutes(func(_, backend netip.AddrPort) bool { return t.contains(backend) })
	f.addCiliumRoutes(found)
	observers := s.cfg.ObserverAddresses()
	podsErr := sockets.ForEachNamespace(ctx, s.cfg.Namespaces, func(ns *os.File) error { return f.collectStuckSockets(ctx, ns, observers) })
	if err := f.dialPods(node); err != nil {
		return wire.SweepReport{}, err
	}
	result, closeErr := f.closeConnections(ctx, table)
	if nodeErr == nil && f.untranslatedClusterIP.IsValid() {
		nodeErr = bypassedConntrackError(f.untranslatedClusterIP, ciliumErr)
	}
	return result, cmp.Or(closeErr, podsErr, nodeErr)
}

func (f *sweepState) addConntrackEntry(flow sockets.ConntrackEntry) {
	if clusterIP := flow.Destination.Addr(); f.reroutedClusterIPs[clusterIP] && flow.Backend != flow.Destination {
		f.translatedClusterIPs[clusterIP] = true
	}
	if !f.isServiceFlowToTarget(flow) {
		return
	}
	f.conntrackEntries = append(f.conntrackEntries, flow)
	f.dialAddressByPod[flow.Backend.Addr()] = flow.Backend
	if flow.IsTCP() {
		f.backendByConnection[connectionKey{flow.Source, flow.Destination}] = flow.Backend
	}
}

// addCiliumRoutes records the backends that Cilium has chosen. Unlike addConntrackEntry, it records no entry to delete,
// because Rollcall only reads Cilium's maps.
func (f *sweepState) addCiliumRoutes(found cilium.Findings) {
	maps.Copy(f.translatedClusterIPs, found.Services)
	for _, r := range found.Routes {
		if !f.exemptClusterIPs[r.Service.Addr()] {
			f.backendByConnection[connectionKey{r.Client, r.Service}], f.dialAddressByPod[r.Backend.Addr()] = r.Backend, r.Backend
		}
	}
}

// collectStuckSockets collects the stuck client sockets of one network namespace. It skips connections that a server
// in the namespace has accepted: closing them could release a lock that a pod on a partitioned node still
// relies on.
func (f *sweepState) collectStuckSockets(ctx context.Context, ns *os.File, observers map[netip.Addr]bool) error {
	conn, err := sockets.Open(ns)
	if err != nil {
		return err
	}
	query := clientAndListenerQuery
	query.Families = conn.FamiliesInUse()
	if len(query.Families) == 0 {
		return conn.Close()
	}
	listening, before := map[uint16]bool{}, len(f.stuckSockets)
	err = conn.List(ctx, query, func(s sockets.Socket) error {
		if s.State == sockets.Listen {
			listening[s.Local.Port()] = true
		} else if !observers[s.Local.Addr()] {
			f.classifySocket(conn, s)
		}
		return nil
	})
	if err != nil {
		// Drop this namespace's sockets. Without all listening sockets, incoming connections can't be told from
		// outgoing ones.
		f.stuckSockets = f.stuckSockets[:before]
	}
	clients := slices.DeleteFunc(f.stuckSockets[before:], func(s stuckSocket) bool { return listening[s.Local.Port()] })
	f.stuckSockets = f.stuckSockets[:before+len(clients)]
	if len(clients) == 0 {
		return cmp.Or(err, conn.Close())
	}
	f.handover.AllowResets(conn)
	f.openDiagConns = append(f.openDiagConns, conn)
	for _, s := range clients {
		if !f.dialAddressByPod[s.podAddress].IsValid() {
			f.dialAddressByPod[s.podAddress] = s.Remote
		}
	}
	return nil
}

func (f *sweepState) classifySocket(diagConn *sockets.DiagConn, s sockets.Socket) {
	pod, routed := f.backendByConnection[connectionKey{s.Local, s.Remote}]
	if !routed {
		if clusterIP := s.Remote.Addr(); s.State == sockets.Established && f.reroutedClusterIPs[clusterIP] && !f.translatedClusterIPs[clusterIP] {
			f.untranslatedClusterIP = clusterIP
		}
		pod = s.Remote
		if !f.contains(pod) {
			return
		}
	}
	switch f.remotePodStateOf(s) {
	case peerAlive:
		f.alivePods[pod.Addr()] = true
	case peerSilent:
		s.TCPInfo = nil // drop TCPInfo to save memory, because it is larger than the rest of the socket
		f.stuckSockets = append(f.stuckSockets, stuckSocket{s, pod.Addr(), diagConn})
	case peerConnTooNew:
		f.connsTooNewToJudge[connectionKey{s.Local, s.Remote}] = true
	case peerUnknown:
	}
}

// dialPods dials the target pods that have connections, and marks those that answer as alive. This is needed
// because an idle connection shows no traffic even if its pod is reachable: the node may be back or only
// partly cut off, or a new pod may have the address. The pods of a frozen node aren't dialed, because that
// node's kernel still answers.
func (f *sweepState) dialPods(node *os.File) error {
	if f.isNodeFrozen {
		return nil
	}
	answering, err := sockets.ReachableAddresses(node, slices.Collect(maps.Values(f.dialAddressByPod)), podDialTimeout)
	for _, a := range answering {
		f.alivePods[a.Addr()] = true
	}
	return err
}

// closeConnections closes the stuck sockets and then deletes the conntrack entries. The order matters,
// because the kernel needs the entries to route the TCP resets. If table is nil, there are no entries to
// delete.
func (f *sweepState) closeConnections(ctx context.Context, table *sockets.Conntrack) (result wire.SweepReport, firstErr error) {
	succeeded := func(err error) bool {
		if !errors.Is(err, sockets.ErrSocketGone) {
			firstErr = cmp.Or(firstErr, err)
		}
		return err == nil
	}
	for _, s := range f.stuckSockets {
		if !f.alivePods[s.podAddress] && succeeded(s.diagConn.Destroy(ctx, s.Socket)) {
			result.ClosedConnections++
			delete(f.backendByConnection, connectionKey{s.Local, s.Remote})
		}
	}
	for _, flow := range f.conntrackEntries {
		c := connectionKey{flow.Source, flow.Destination}
		if f.alivePods[flow.Backend.Addr()] || f.connsTooNewToJudge[c] {
			continue
		}
		// A TCP connection whose socket was closed above is counted already, so its entry isn't counted again.
		if _, uncounted := f.backendByConnection[c]; succeeded(table.Delete(flow)) && (uncounted || !flow.IsTCP()) {
			result.DeletedConntrackEntries++
		}
	}
	result.RespondingPodAddresses = int32(len(f.alivePods))
	return result, firstErr
}

func (f *sweepState) closeDiagConns() {
	for _, conn := range f.openDiagConns {
		_ = conn.Close() // ignore the error, because no requests are outstanding
	}
}
