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

// answerWithin is how long a pod has to answer the sweeper's own attempt to connect. Every client waits
// that much longer.
const answerWithin = 100 * time.Millisecond

// waiting lists the states in which a client can wait for a pod. It also lists listening sockets, because
// their ports tell accepted connections from those of clients.
var waiting = sockets.Query{
	States: []sockets.State{sockets.Listen, sockets.SynSent, sockets.Established, sockets.FinWait1, sockets.FinWait2}, WithTCPInfo: true,
}

// connection identifies a TCP connection by the addresses that its client uses.
type connection struct{ client, server netip.AddrPort }

// stuckSocket is a client's connection to a silent pod.
type stuckSocket struct {
	sockets.Socket
	pod       netip.Addr
	namespace *sockets.DiagConn
}

// findings are the flows and sockets that lead to the targets. Nothing else is kept in memory.
type findings struct {
	targets
	flows []sockets.ConntrackEntry
	// backends are the pods to which Services have sent TCP connections.
	backends map[connection]netip.AddrPort
	stuck    []stuckSocket
	// undecided are the connections that a later sweep has to judge.
	undecided map[connection]bool
	// ports has a port in use for each pod that was found. alive are the pods that gave a sign of life.
	ports map[netip.Addr]netip.AddrPort
	alive map[netip.Addr]bool
	// opened are the namespaces with stuck sockets.
	opened []*sockets.DiagConn
}

// sweep closes all connections to the targets that give no sign of life. After an error it does as much as it
// can, and returns the first error.
func (s *Sweeper) sweep(ctx context.Context, t targets) (wire.SweepReport, error) {
	f := &findings{
		targets: t, backends: map[connection]netip.AddrPort{}, undecided: map[connection]bool{},
		ports: map[netip.Addr]netip.AddrPort{}, alive: map[netip.Addr]bool{},
	}
	defer f.release()
	node, table, nodeErr := s.openNode()
	if nodeErr == nil {
		defer func() { _, _ = node.Close(), table.Close() }() // all requests were answered
		nodeErr = cmp.Or(table.List(f.addFlow), f.addSockets(ctx, node, nil))
	}
	observers := s.cfg.Observers()
	podsErr := sockets.ForEachNamespace(ctx, s.cfg.Namespaces, func(ns *os.File) error { return f.addSockets(ctx, ns, observers) })
	if err := f.probe(node); err != nil {
		return wire.SweepReport{}, err
	}
	done, closeErr := f.close(ctx, table)
	return done, cmp.Or(closeErr, podsErr, nodeErr)
}

func (f *findings) addFlow(flow sockets.ConntrackEntry) {
	if !f.routes(flow) {
		return
	}
	f.flows = append(f.flows, flow)
	f.ports[flow.Backend.Addr()] = flow.Backend
	if flow.IsTCP() {
		f.backends[connection{flow.Source, flow.Destination}] = flow.Backend
	}
}

// addSockets lists the sockets of one network namespace. Connections that a server there has accepted stay
// open: closing them could release a lock that a pod on a cut-off node still relies on.
func (f *findings) addSockets(ctx context.Context, ns *os.File, observers map[netip.Addr]bool) error {
	conn, err := sockets.Open(ns)
	if err != nil {
		return err
	}
	query := waiting
	if query.Families = conn.FamiliesInUse(); len(query.Families) == 0 {
		return conn.Close()
	}
	listening, before := map[uint16]bool{}, len(f.stuck)
	err = conn.List(ctx, query, func(s sockets.Socket) error {
		if s.State == sockets.Listen {
			listening[s.Local.Port()] = true
		} else if !observers[s.Local.Addr()] {
			f.addSocket(conn, s)
		}
		return nil
	})
	if err != nil {
		f.stuck = f.stuck[:before] // listening sockets may be missing
	}
	clients := slices.DeleteFunc(f.stuck[before:], func(s stuckSocket) bool { return listening[s.Local.Port()] })
	if f.stuck = f.stuck[:before+len(clients)]; len(clients) == 0 {
		return cmp.Or(err, conn.Close())
	}
	f.opened = append(f.opened, conn)
	for _, s := range clients {
		if !f.ports[s.pod].IsValid() {
			f.ports[s.pod] = s.Remote
		}
	}
	return nil
}

func (f *findings) addSocket(namespace *sockets.DiagConn, s sockets.Socket) {
	pod, routed := f.backends[connection{s.Local, s.Remote}]
	if !routed {
		if pod = s.Remote; !f.contains(pod) {
			return
		}
	}
	switch f.peerOf(s) {
	case peerAlive:
		f.alive[pod.Addr()] = true
	case peerSilent:
		s.Info = nil // it needs more memory than the rest
		f.stuck = append(f.stuck, stuckSocket{s, pod.Addr(), namespace})
	case peerUndecided:
		f.undecided[connection{s.Local, s.Remote}] = true
	case peerUnknown:
	}
}

// probe tries to connect to the pods that were found. Idle connections don't show that the node is back, that
// only other nodes can't reach it, or that a new pod has the address. The kernel of a frozen node always answers.
func (f *findings) probe(node *os.File) error {
	if f.frozen {
		return nil
	}
	answering, err := sockets.ReachableAddresses(node, slices.Collect(maps.Values(f.ports)), answerWithin)
	for _, a := range answering {
		f.alive[a.Addr()] = true
	}
	return err
}

// close closes the sockets first, so that their resets still find their way. If table is nil, there are no flows.
func (f *findings) close(ctx context.Context, table *sockets.Conntrack) (done wire.SweepReport, first error) {
	succeeded := func(err error) bool {
		if !errors.Is(err, sockets.ErrGone) {
			first = cmp.Or(first, err)
		}
		return err == nil
	}
	for _, s := range f.stuck {
		if !f.alive[s.pod] && succeeded(s.namespace.Destroy(ctx, s.Socket)) {
			done.ClosedConnections++
			delete(f.backends, connection{s.Local, s.Remote})
		}
	}
	for _, flow := range f.flows {
		c := connection{flow.Source, flow.Destination}
		if f.alive[flow.Backend.Addr()] || f.undecided[c] {
			continue
		}
		if _, uncounted := f.backends[c]; succeeded(table.Delete(flow)) && (uncounted || !flow.IsTCP()) {
			done.DeletedFlows++
		}
	}
	done.AnsweringAddresses = int32(len(f.alive))
	return done, first
}

func (f *findings) release() {
	for _, conn := range f.opened {
		_ = conn.Close() // all requests were answered
	}
}
