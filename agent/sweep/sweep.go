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

// podDialTimeout is how long a pod has to answer the sweeper's own dial. Every client waits that much longer.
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

// sweepState has the flows and sockets that one sweep has found to lead to the targets. Nothing else is kept
// in memory.
type sweepState struct {
	sweepTargets
	flows []sockets.ConntrackEntry
	// backends are the pods to which Services have sent TCP connections.
	backends     map[connectionKey]netip.AddrPort
	stuckSockets []stuckSocket
	// undecidedConns are the connections that a later sweep has to judge.
	undecidedConns map[connectionKey]bool
	// dialAddressByPod has a port in use for each pod that was found. alivePods gave a sign of life.
	dialAddressByPod map[netip.Addr]netip.AddrPort
	alivePods        map[netip.Addr]bool
	// openDiagConns belong to the namespaces with stuck sockets.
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
		defer func() { _, _ = node.Close(), table.Close() }() // all requests were answered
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

// addSockets lists the sockets of one network namespace. Connections that a server there has accepted stay
// open: closing them could release a lock that a pod on a cut-off node still relies on.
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
		f.stuckSockets = f.stuckSockets[:before] // listening sockets may be missing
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
		s.Info = nil // Info needs more memory than the rest of the socket
		f.stuckSockets = append(f.stuckSockets, stuckSocket{s, pod.Addr(), diagConn})
	case peerUndecided:
		f.undecidedConns[connectionKey{s.Local, s.Remote}] = true
	case peerUnknown:
	}
}

// dialPods dials the pods that were found, and marks those that answer as alive. Idle connections can't show
// that the node is back, that only other nodes can't reach it, or that a new pod has the address. A frozen
// node is skipped, because its kernel always answers.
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

// closeConnections closes the stuck sockets and then deletes the flows, in this order so that the resets are
// still routed. If table is nil, there are no flows.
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
		_ = conn.Close() // all requests were answered
	}
}
