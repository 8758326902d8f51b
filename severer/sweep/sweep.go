package sweep

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/cilium"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// clientAndListenerQuery selects the TCP states in which a client may be waiting for a pod. It also selects
// listening sockets. Their ports distinguish accepted connections from outgoing ones.
var clientAndListenerQuery = sockets.Query{
	States: []sockets.State{sockets.Listen, sockets.SynSent, sockets.Established, sockets.FinWait1, sockets.FinWait2}, WithTCPInfo: true,
}

// connectionKey identifies a TCP connection by the addresses that its client uses.
type connectionKey struct{ client, destination netip.AddrPort }

// stuckSocket is a local client's connection to a pod that has stopped responding.
type stuckSocket struct {
	sockets.Socket
	podAddress netip.Addr
	diagConn   *sockets.DiagConn
}

// sweepPass goes once through the node's tables and sockets, for any number of orders.
type sweepPass struct {
	handover *handover.Node
	// cilium shows which sockets Cilium has connected straight to the backend of a Service.
	cilium *cilium.Maps
	// sweepsByPod has the sweeps for each pod's address. The orders of two nodes can have the same address.
	sweepsByPod map[netip.Addr][]*sweepState
	// backendByConnection has the entries of all sweeps.
	backendByConnection map[connectionKey]netip.AddrPort
	// isTranslated has the rerouted cluster IPs of all orders. It is true if the conntrack table or Cilium shows the
	// backends. untranslatedClusterIPs are those that have clients, but that neither of the two shows. The sweeper can't
	// tell which pod these clients are connected to.
	isTranslated, untranslatedClusterIPs map[netip.Addr]bool
	// openDiagConns are the sock_diag connections to the network namespaces that have stuck sockets.
	openDiagConns []*sockets.DiagConn
}

// sweepState holds the conntrack entries and sockets that a pass has found for the target pods of one order. To save
// memory, it keeps no others.
type sweepState struct {
	sweepTargets
	failoverUID      string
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
	// isPostponed is true if this pass has no room to dial the pods. It then closes nothing for them.
	isPostponed bool
	// result and err are set at the end of the pass. err is the first error.
	result wire.SweepReport
	err    error
}

func newSweepState(t sweepTargets) *sweepState {
	return &sweepState{
		sweepTargets: t, backendByConnection: map[connectionKey]netip.AddrPort{}, connsTooNewToJudge: map[connectionKey]bool{},
		dialAddressByPod: map[netip.Addr]netip.AddrPort{}, alivePods: map[netip.Addr]bool{},
	}
}

func newSweepPass(sweeps []*sweepState, taker *handover.Node) *sweepPass {
	addresses := 0
	for _, f := range sweeps {
		addresses += len(f.podAddresses)
	}
	p := &sweepPass{
		handover: taker, sweepsByPod: make(map[netip.Addr][]*sweepState, addresses), backendByConnection: map[connectionKey]netip.AddrPort{},
		isTranslated: map[netip.Addr]bool{}, untranslatedClusterIPs: map[netip.Addr]bool{},
	}
	for _, f := range sweeps {
		for a := range f.podAddresses {
			if !slices.Contains(p.sweepsByPod[a.Addr()], f) {
				p.sweepsByPod[a.Addr()] = append(p.sweepsByPod[a.Addr()], f)
			}
		}
		for clusterIP := range f.reroutedClusterIPs {
			p.isTranslated[clusterIP] = false
		}
	}
	return p
}

// sweepAll closes all connections to those target pods that don't respond. It continues after an error, and
// returns the first that concerns all sweeps.
func (s *Sweeper) sweepAll(ctx context.Context, sweeps []*sweepState) error {
	p := newSweepPass(sweeps, s.cfg.Handover)
	defer p.closeDiagConns()
	p.cilium, _ = cilium.OpenMaps(s.cfg.NodeRoot) // without the maps, such a socket counts as direct, and may be spared
	defer p.cilium.Close()
	node, table, nodeErr := s.openNodeNetwork()
	if nodeErr == nil {
		defer func() { _, _ = node.Close(), table.Close() }() // ignore errors from Close, because no requests are outstanding
		nodeErr = cmp.Or(table.List(p.addConntrackEntry), p.collectStuckSockets(ctx, node, nil))
	}
	// ciliumErr is reported only if the conntrack table doesn't show a Service's connections either.
	found, ciliumErr := cilium.FindRoutes(s.cfg.NodeRoot, func(_, backend netip.AddrPort) bool { return p.sweepsByPod[backend.Addr()] != nil })
	p.addCiliumRoutes(found)
	observers := s.cfg.ObserverAddresses()
	podsErr := sockets.ForEachNamespace(ctx, s.cfg.Namespaces, func(ns *os.File) error { return p.collectStuckSockets(ctx, ns, observers) })
	dialErr := s.dialer.dial(time.Now(), node, sweeps)
	for _, f := range sweeps {
		switch {
		case f.isPostponed:
		case dialErr != nil && f.needsDials():
			f.err = dialErr
		default:
			f.result, f.err = f.closeConnections(ctx, table)
			f.err = cmp.Or(f.err, podsErr, nodeErr, p.checkTranslated(f, ciliumErr))
		}
	}
	return cmp.Or(podsErr, nodeErr)
}

func (p *sweepPass) markTranslated(clusterIP netip.Addr) {
	if _, isRerouted := p.isTranslated[clusterIP]; isRerouted {
		p.isTranslated[clusterIP] = true
	}
}

func (p *sweepPass) checkTranslated(f *sweepState, ciliumErr error) error {
	var lowest netip.Addr // the same error in each pass needs no new report
	for clusterIP := range f.reroutedClusterIPs {
		if p.untranslatedClusterIPs[clusterIP] && (!lowest.IsValid() || clusterIP.Less(lowest)) {
			lowest = clusterIP
		}
	}
	if !lowest.IsValid() {
		return nil
	}
	return bypassedConntrackError(lowest, ciliumErr)
}

func (p *sweepPass) addConntrackEntry(flow sockets.ConntrackEntry) {
	if flow.Backend != flow.Destination {
		p.markTranslated(flow.Destination.Addr())
	}
	for _, f := range p.sweepsByPod[flow.Backend.Addr()] {
		if !f.isServiceFlowToTarget(flow) {
			continue
		}
		f.conntrackEntries = append(f.conntrackEntries, flow)
		f.dialAddressByPod[flow.Backend.Addr()] = flow.Backend
		if flow.IsTCP() {
			p.setBackend(f, connectionKey{flow.Source, flow.Destination}, flow.Backend)
		}
	}
}

// addCiliumRoutes records the backends that Cilium has chosen. Unlike addConntrackEntry, it records no entry to delete,
// because Rollcall only reads Cilium's maps.
func (p *sweepPass) addCiliumRoutes(found cilium.Findings) {
	for clusterIP := range found.Services {
		p.markTranslated(clusterIP)
	}
	for _, r := range found.Routes {
		for _, f := range p.sweepsByPod[r.Backend.Addr()] {
			if f.contains(r.Backend) && !f.exemptClusterIPs[r.Service.Addr()] {
				f.dialAddressByPod[r.Backend.Addr()] = r.Backend
				p.setBackend(f, connectionKey{r.Client, r.Service}, r.Backend)
			}
		}
	}
}

func (p *sweepPass) setBackend(f *sweepState, c connectionKey, backend netip.AddrPort) {
	p.backendByConnection[c], f.backendByConnection[c] = backend, backend
}

// collectStuckSockets collects the stuck client sockets of one network namespace. It skips connections that an
// application in the namespace has accepted: closing them could release a lock that a pod on a partitioned node still
// relies on.
func (p *sweepPass) collectStuckSockets(ctx context.Context, ns *os.File, observers map[netip.Addr]bool) error {
	conn, err := sockets.Open(ns)
	if err != nil {
		return err
	}
	query := clientAndListenerQuery
	query.Families = conn.FamiliesInUse()
	if len(query.Families) == 0 {
		return conn.Close()
	}
	listening, stuck := map[uint16]bool{}, map[*sweepState][]stuckSocket{}
	err = conn.List(ctx, query, func(s sockets.Socket) error {
		if s.State == sockets.Listen {
			listening[s.Local.Port()] = true
		} else if !observers[s.Local.Addr()] {
			p.offerSocket(conn, s, stuck)
		}
		return nil
	})
	if err != nil {
		// Drop this namespace's sockets. Without all listening sockets, incoming connections can't be told from
		// outgoing ones.
		clear(stuck)
	}
	hasClients := false
	for f, all := range stuck {
		clients := slices.DeleteFunc(all, func(s stuckSocket) bool { return listening[s.Local.Port()] })
		f.stuckSockets, hasClients = append(f.stuckSockets, clients...), hasClients || len(clients) > 0
		for _, s := range clients {
			if !f.dialAddressByPod[s.podAddress].IsValid() {
				f.dialAddressByPod[s.podAddress] = s.Remote
			}
		}
	}
	if !hasClients {
		return cmp.Or(err, conn.Close())
	}
	p.handover.AllowResets(conn)
	p.openDiagConns = append(p.openDiagConns, conn)
	return nil
}

// offerSocket lets the sweeps for the pod at a socket's other end judge it. It adds the socket to stuck for each sweep
// that finds the pod silent.
func (p *sweepPass) offerSocket(diagConn *sockets.DiagConn, s sockets.Socket, stuck map[*sweepState][]stuckSocket) {
	pod, isRouted := p.backendByConnection[connectionKey{s.Local, s.Remote}]
	if !isRouted {
		pod = s.Remote
		if isTranslated, isRerouted := p.isTranslated[pod.Addr()]; isRerouted && !isTranslated && s.State == sockets.Established {
			p.untranslatedClusterIPs[pod.Addr()] = true
		}
	}
	for _, f := range p.sweepsByPod[pod.Addr()] {
		if isRouted && f.backendByConnection[connectionKey{s.Local, s.Remote}] != pod || !f.contains(pod) {
			continue
		}
		switch f.remotePodStateOf(s) {
		case peerAlive:
			f.alivePods[pod.Addr()] = true
		case peerSilent:
			if f.spares(s, pod) || !isRouted && f.sparesDirect.contains(pod) && !p.cilium.SocketDestination(s.Cookie, pod).IsValid() {
				continue
			}
			found := stuckSocket{s, pod.Addr(), diagConn}
			found.TCPInfo = nil // drop TCPInfo to save memory, because it is larger than the rest of the socket
			stuck[f] = append(stuck[f], found)
		case peerConnTooNew:
			f.connsTooNewToJudge[connectionKey{s.Local, s.Remote}] = true
		case peerUnknown:
		}
	}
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
		// A connection that wasn't closed above may have a request, also if its client is on another machine. It would
		// break without its entry.
		_, isOpen := f.backendByConnection[c]
		if flow.IsTCP() && isOpen && !flow.IsConnecting && f.sparesAny(flow.Backend) {
			continue
		}
		// A TCP connection whose socket was closed above is counted already, so its entry isn't counted again.
		if succeeded(table.Delete(flow)) && (isOpen || !flow.IsTCP()) {
			result.DeletedConntrackEntries++
		}
	}
	result.RespondingPodAddresses = int32(len(f.alivePods))
	return result, firstErr
}

func (p *sweepPass) closeDiagConns() {
	for _, conn := range p.openDiagConns {
		_ = conn.Close() // ignore the error, because no requests are outstanding
	}
}
