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

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// podDialTimeout is how long the sweeper waits for a pod to answer its dial. It delays the closing of every
// client's connection, so it is short.
const podDialTimeout = 100 * time.Millisecond

// waitingClientsQuery selects the states in which a client can wait for a pod. It also selects listening
// sockets, because their ports distinguish accepted connections from outgoing ones.
var waitingClientsQuery = sockets.Query{
	States: []sockets.State{sockets.Listen, sockets.SynSent, sockets.Established, sockets.FinWait1, sockets.FinWait2}, WithTCPInfo: true,
}

// connectionKey identifies a TCP connection by the addresses that its client uses.
type connectionKey struct{ client, server netip.AddrPort }

// stuckSocket is a client's connection to a silent pod.
type stuckSocket struct {
	sockets.Socket
	podAddress netip.Addr
	diagConn   *sockets.DiagConn
}

// sweepState holds the conntrack entries and sockets that one sweep has found for the target pods. To save
// memory, it keeps no others.
type sweepState struct {
	sweepTargets
	flows []sockets.ConntrackEntry
	// backends maps each TCP connection through a Service to the pod that the Service chose.
	backends     map[connectionKey]netip.AddrPort
	stuckSockets []stuckSocket
	// undecidedConns are the connections that are too new to judge. A later sweep checks them again.
	undecidedConns map[connectionKey]bool
	// dialAddressByPod holds an address to dial for each pod that was found, with a port that clients use.
	// alivePods are the pods that gave a sign of life.
	dialAddressByPod map[netip.Addr]netip.AddrPort
	alivePods        map[netip.Addr]bool
	// openDiagConns are the sock_diag connections to the network namespaces that have stuck sockets.
	openDiagConns []*sockets.DiagConn
}

// sweepOnce closes all connections to the targets that give no sign of life. After an error it does as much as it
// can, and returns the first error.
func (s *Sweeper) sweepOnce(ctx context.Context, t sweepTargets) (wire.SweepReport, error) {
	f := &sweepState{
		sweepTargets: t, backends: map[connectionKey]netip.AddrPort{}, undecidedConns: map[connectionKey]bool{},
		dialAddressByPod: map[netip.Addr]netip.AddrPort{}, alivePods: map[netip.Addr]bool{},
	}
	defer f.closeDiagConns()
	node, table, nodeErr := s.openNodeNetwork()
	if nodeErr == nil {
		defer func() { _, _ = node.Close(), table.Close() }() // errors don't matter, because the kernel has answered all requests
		nodeErr = cmp.Or(table.List(f.addFlow), f.addSockets(ctx, node, nil))
	}
	observers := s.cfg.ObserverAddresses()
	podsErr := sockets.ForEachNamespace(ctx, s.cfg.Namespaces, func(ns *os.File) error { return f.addSockets(ctx, ns, observers) })
	if err := f.dialPods(node); err != nil {
		return wire.SweepReport{}, err
	}
	result, closeErr := f.closeConnections(ctx, table)
	return result, cmp.Or(closeErr, podsErr, nodeErr)
}

func (f *sweepState) addFlow(flow sockets.ConntrackEntry) {
	if !f.isServiceFlowToTarget(flow) {
		return
	}
	f.flows = append(f.flows, flow)
	f.dialAddressByPod[flow.Backend.Addr()] = flow.Backend
	if flow.IsTCP() {
		f.backends[connectionKey{flow.Source, flow.Destination}] = flow.Backend
	}
}

// addSockets collects the stuck client sockets of one network namespace. It skips connections that a server
// in the namespace has accepted: closing them could release a lock that a pod on a partitioned node still
// relies on.
func (f *sweepState) addSockets(ctx context.Context, ns *os.File, observers map[netip.Addr]bool) error {
	conn, err := sockets.Open(ns)
	if err != nil {
		return err
	}
	query := waitingClientsQuery
	if query.Families = conn.FamiliesInUse(); len(query.Families) == 0 {
		return conn.Close()
	}
	listening, before := map[uint16]bool{}, len(f.stuckSockets)
	err = conn.List(ctx, query, func(s sockets.Socket) error {
		if s.State == sockets.Listen {
			listening[s.Local.Port()] = true
		} else if !observers[s.Local.Addr()] {
			f.addSocket(conn, s)
		}
		return nil
	})
	if err != nil {
		f.stuckSockets = f.stuckSockets[:before] // without all listening sockets, accepted connections can't be excluded
	}
	clients := slices.DeleteFunc(f.stuckSockets[before:], func(s stuckSocket) bool { return listening[s.Local.Port()] })
	if f.stuckSockets = f.stuckSockets[:before+len(clients)]; len(clients) == 0 {
		return cmp.Or(err, conn.Close())
	}
	f.openDiagConns = append(f.openDiagConns, conn)
	for _, s := range clients {
		if !f.dialAddressByPod[s.podAddress].IsValid() {
			f.dialAddressByPod[s.podAddress] = s.Remote
		}
	}
	return nil
}

func (f *sweepState) addSocket(diagConn *sockets.DiagConn, s sockets.Socket) {
	pod, routed := f.backends[connectionKey{s.Local, s.Remote}]
	if !routed {
		if pod = s.Remote; !f.contains(pod) {
			return
		}
	}
	switch f.peerStateOf(s) {
	case peerAlive:
		f.alivePods[pod.Addr()] = true
	case peerSilent:
		s.Info = nil // saves memory: Info is larger than the rest of the socket
		f.stuckSockets = append(f.stuckSockets, stuckSocket{s, pod.Addr(), diagConn})
	case peerUndecided:
		f.undecidedConns[connectionKey{s.Local, s.Remote}] = true
	case peerUnknown:
	}
}

// dialPods dials the pods that were found, and marks those that answer as alive. Idle connections look silent
// even if the node is back, if it is only unreachable from other nodes, or if a new pod has the address. The
// pods of a frozen node aren't dialed, because its kernel always answers.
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
// because the resets need the entries to be routed. If table is nil, there are no entries.
func (f *sweepState) closeConnections(ctx context.Context, table *sockets.Conntrack) (result wire.SweepReport, firstErr error) {
	succeeded := func(err error) bool {
		if !errors.Is(err, sockets.ErrGone) {
			firstErr = cmp.Or(firstErr, err)
		}
		return err == nil
	}
	for _, s := range f.stuckSockets {
		if !f.alivePods[s.podAddress] && succeeded(s.diagConn.Destroy(ctx, s.Socket)) {
			result.ClosedConnections++
			delete(f.backends, connectionKey{s.Local, s.Remote})
		}
	}
	for _, flow := range f.flows {
		c := connectionKey{flow.Source, flow.Destination}
		if f.alivePods[flow.Backend.Addr()] || f.undecidedConns[c] {
			continue
		}
		if _, uncounted := f.backends[c]; succeeded(table.Delete(flow)) && (uncounted || !flow.IsTCP()) {
			result.DeletedFlows++
		}
	}
	result.AnsweringAddresses = int32(len(f.alivePods))
	return result, firstErr
}

func (f *sweepState) closeDiagConns() {
	for _, conn := range f.openDiagConns {
		_ = conn.Close() // an error doesn't matter, because the kernel has answered all requests
	}
}
