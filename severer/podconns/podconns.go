// Package podconns lists the connections that a pod has accepted, and tells its clients from other callers, such as
// probes. It doesn't decide which connections to close.
//
// A service mesh redirects incoming connections to a sidecar, which connects to the application from inside
// the pod. The application's sockets then don't show the client. The pod's conntrack table shows the
// redirect, so this package finds the clients on the sidecar's port.
package podconns

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// redirectCheckInterval is the shortest time between two searches for a sidecar that found none. Many pods
// connect to themselves without one, for example from an exporter of metrics.
const redirectCheckInterval = 5 * time.Second

// redirectRefreshInterval is the shortest time between two readings of the redirects to a known sidecar. Until the next
// reading, the original port of a new connection is unknown, and the connection counts for the main port.
const redirectRefreshInterval = time.Second

// Namespace is the network namespace of a pod.
type Namespace interface {
	List(ctx context.Context, q sockets.Query, visit func(sockets.Socket) error) error
	ListConntrack(visit func(sockets.ConntrackEntry)) error
}

// Pod says which connections of a pod to list.
type Pod struct {
	Addresses []netip.Addr
	// Port is the pod's main port. OtherPorts are the other ports that its Services route to.
	Port       uint16
	OtherPorts []uint16
	// Observers are the addresses of the pods that probe other pods.
	Observers map[netip.Addr]bool
	// NodeAddress is the address of the pod's node, if it is known.
	NodeAddress netip.Addr
	// NodeSources are the addresses from which the node reaches its pods, if they are known.
	NodeSources sockets.Sources
}

// HasPort reports whether clients connect to a port.
func (p Pod) HasPort(port uint16) bool { return port == p.Port || slices.Contains(p.OtherPorts, port) }

// Narrow returns a query that lists at least the sockets of the pod's ports. One query for all ports is
// cheaper than one for each, because the kernel searches the sockets of the whole node each time.
func (p Pod) Narrow(q sockets.Query) sockets.Query {
	if len(p.OtherPorts) == 0 {
		q.LocalPort = p.Port
	} else {
		q.Families = nil // the ports may use different IP versions
	}
	return q
}

func (p Pod) isOwnAddress(a netip.Addr) bool {
	return a.IsLoopback() || slices.Contains(p.Addresses, a.WithZone(""))
}

// IsInternal reports whether the caller of a socket is a program in the pod.
func (p Pod) IsInternal(s sockets.Socket) bool {
	return p.isOwnAddress(s.Remote.Addr()) || s.Remote.Addr() == s.Local.Addr()
}

// IsClient reports whether the caller of a socket is outside the pod, and isn't an observer.
func (p Pod) IsClient(s sockets.Socket) bool {
	return !p.isOwnAddress(s.Remote.Addr()) && p.externalCaller(s) == Client
}

// externalCaller returns the kind of a caller outside the pod.
func (p Pod) externalCaller(s sockets.Socket) Caller {
	if p.Observers[s.Remote.Addr().WithZone("")] {
		return Observer
	}
	return Client
}

// Caller is the kind of program at the other end of a connection.
type Caller int

// The kinds of callers.
const (
	// Client is a program outside the pod, except an Observer.
	Client Caller = iota
	// Observer is one of Rollcall's agents.
	Observer
	// Sidecar is a proxy in the pod that forwards the connections of clients and observers.
	Sidecar
	// Local is any other program in the pod.
	Local
)

// Conn is a connection that a pod has accepted.
type Conn struct {
	sockets.Socket
	Caller Caller
	// Port is the port that the caller has connected to. After a redirect, the socket has another local port.
	Port uint16
	// EndsAtSidecar is true if a sidecar serves the connection. The connection then doesn't show what the application
	// does: only those whose Caller is Sidecar do.
	EndsAtSidecar bool
}

// Lister lists the connections of one pod, and remembers its sidecar. The zero value is ready to use.
type Lister struct {
	// sidecarPorts are the ports that connections to the pod's ports have been redirected to.
	sidecarPorts []uint16
	// originalPorts has the port that each redirected caller has connected to, by the caller's address. Callers of the
	// main port are left out.
	originalPorts      map[netip.AddrPort]uint16
	redirectsCheckedAt time.Time
	// isConntrackHidden is true if the pod's conntrack table couldn't be read.
	isConntrackHidden bool
}

// List calls visit for each connection to the pod's ports. q selects the states and the details.
func (l *Lister) List(ctx context.Context, ns Namespace, pod Pod, q sockets.Query, now time.Time, visit func(Conn)) error {
	if l.redirectsCheckedAt.IsZero() || len(l.sidecarPorts) > 0 && now.Sub(l.redirectsCheckedAt) >= redirectRefreshInterval {
		l.readRedirects(ns, pod, now)
	}
	var portsWithInternalCallers []uint16
	hasInternalClients := false
	err := ns.List(ctx, pod.Narrow(q), func(s sockets.Socket) error {
		c := Conn{Socket: s, Port: s.Local.Port(), Caller: pod.externalCaller(s)}
		if !pod.HasPort(c.Port) {
			return nil
		}
		if pod.IsInternal(s) {
			c.Caller = l.internalCaller(s)
			hasInternalClients = hasInternalClients || c.Caller == Client
			if !slices.Contains(portsWithInternalCallers, c.Port) {
				portsWithInternalCallers = append(portsWithInternalCallers, c.Port)
			}
		}
		visit(c)
		return nil
	})
	if err != nil {
		return err
	}
	if len(portsWithInternalCallers) > 0 && now.Sub(l.redirectsCheckedAt) >= redirectCheckInterval {
		l.readRedirects(ns, pod, now)
	}
	if hasInternalClients {
		return nil // visit has seen these clients already, from the application's side
	}
	return l.listRedirected(ctx, ns, pod, q, func(c Conn) {
		c.EndsAtSidecar = slices.Contains(portsWithInternalCallers, c.Port)
		visit(c)
	})
}

// HasSidecar reports whether List has found a sidecar.
func (l *Lister) HasSidecar() bool { return len(l.sidecarPorts) > 0 }

// internalCaller returns the kind of a caller inside the pod. If the caller may be a sidecar whose redirect isn't
// visible, the result is Client: the sidecar's connections then stand for its clients.
func (l *Lister) internalCaller(s sockets.Socket) Caller {
	switch {
	case len(l.sidecarPorts) > 0:
		return Sidecar
	case s.Local.Addr().IsLoopback():
		return Local
	case s.Remote.Addr().IsLoopback():
		// Only a proxy binds to a loopback address and then connects to the pod's address.
		return Client
	case l.isConntrackHidden:
		// The caller may be a sidecar that connects from the pod's address. Its clients must not be overlooked.
		return Client
	}
	return Local
}

// listRedirected calls visit for the connections that were redirected from the pod's ports. It includes those
// made to the sidecar's port itself, as Linkerd makes them for protocols other than HTTP.
func (l *Lister) listRedirected(ctx context.Context, ns Namespace, pod Pod, q sockets.Query, visit func(Conn)) error {
	for _, port := range l.sidecarPorts {
		q.LocalPort, q.Families = port, nil
		err := ns.List(ctx, q, func(s sockets.Socket) error {
			c := Conn{Socket: s, Port: pod.Port, Caller: pod.externalCaller(s)}
			if original, known := l.originalPorts[s.Remote]; known {
				c.Port = original
			}
			if pod.HasPort(c.Port) && !pod.isOwnAddress(s.Remote.Addr()) {
				visit(c)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readRedirects reads from the pod's conntrack table where incoming connections were redirected to.
func (l *Lister) readRedirects(ns Namespace, pod Pod, now time.Time) {
	l.redirectsCheckedAt, l.originalPorts = now, map[netip.AddrPort]uint16{}
	err := ns.ListConntrack(func(e sockets.ConntrackEntry) {
		from, to := e.Destination.Port(), e.Backend.Port()
		isIncoming := slices.Contains(pod.Addresses, e.Destination.Addr()) && !pod.isOwnAddress(e.Source.Addr())
		if !isIncoming || from == to || e.IsUDP() {
			return
		}
		if pod.HasPort(from) && !pod.HasPort(to) && !slices.Contains(l.sidecarPorts, to) {
			l.sidecarPorts = append(l.sidecarPorts, to)
		}
		if from != pod.Port && !e.IsClosed {
			l.originalPorts[e.Source] = from
		}
	})
	l.isConntrackHidden = err != nil
}
