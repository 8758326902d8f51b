package transport

import (
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/rollcall-dev/rollcall/internal/server/proxyproto"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

// admission holds the per-connection state for connection limits and the PROXY protocol. It is nil if the
// listener uses neither. A nil admission is valid and takes no memory.
//
// Only proxiedAddr is safe for concurrent use.
type admission struct {
	listener *tcpListener
	// awaitsProxyHeader reports that the connection's PROXY protocol header is still to be read.
	awaitsProxyHeader bool
	// clientAddr is the address in the PROXY protocol header; nil: the connection's own address counts.
	clientAddr atomic.Pointer[netip.AddrPort]
	// requiredClientAddr is the only address that the header may contain. It is the zero Addr for a
	// connection from the load balancer, whose header may contain any address.
	requiredClientAddr netip.Addr
	// headerErr is set once the header was refused.
	headerErr error
	// countedAddr is the client address whose connection count includes this connection. It is the zero Addr
	// until the connection is counted.
	countedAddr netip.Addr
	// exceededLimit names a connection limit that this connection exceeds by at most a quarter. Such a
	// connection is served only to send its client an error. Empty: no limit is exceeded.
	exceededLimit refusals.Reason
	released      atomic.Bool
}

// errRefused means that the connection was refused, and that the refusal is already counted and logged.
var errRefused = errors.New("the connection was refused")

// admit checks the limits for a new connection. It returns false if they are exceeded.
func (l *tcpListener) admit(from netip.AddrPort) (*admission, bool) {
	if !l.limits.tryAdd(from) {
		return nil, false
	}
	if len(l.options.Proxied) == 0 && l.options.Connections == 0 && l.limits.maxPerAddress == 0 {
		return nil, true
	}
	e := &admission{listener: l, awaitsProxyHeader: len(l.options.Proxied) > 0}
	if !from.IsValid() || !e.checkProxySource(from) || !e.countForListener(from) {
		l.limits.openCount.Add(-1)
		return nil, false
	}
	if e.awaitsProxyHeader && !e.requiredClientAddr.IsValid() || e.countForAddress(from) {
		return e, true
	}
	l.release(e)
	return nil, false
}

// release stops counting an admitted connection. Further calls for the same admission do nothing.
func (l *tcpListener) release(e *admission) {
	if e != nil {
		if e.released.Swap(true) {
			return
		}
		l.openCount.Add(-1)
		if e.countedAddr.IsValid() {
			l.limits.addForAddress(e.countedAddr, -1)
		}
	}
	l.limits.openCount.Add(-1)
}

// checkProxySource reports whether a connection may have come through the load balancer, and logs a refusal
// if not.
func (e *admission) checkProxySource(from netip.AddrPort) bool {
	o := &e.listener.options
	if !e.awaitsProxyHeader || slices.ContainsFunc(o.Proxied, func(p netip.Prefix) bool { return p.Contains(from.Addr()) }) {
		return true
	}
	if o.PreservesAddress {
		e.requiredClientAddr = from.Addr()
		return true
	}
	e.logRefusal(refusals.Untrusted, from.String(), "Refused a connection that doesn't come from a load balancer in --proxy-trusted (Helm value server.balanced.trusted). "+
		"If this is the client's own address, the load balancer preserves client addresses: "+
		"turn that off (AWS: target group attribute preserve_client_ip.enabled=false) or set --proxy-preserves-address (Helm value server.balanced.preservesClientAddress)")
	return false
}

// countForListener counts the connection against its listener's limit, and reports whether it may be served.
func (e *admission) countForListener(from netip.AddrPort) bool {
	ok := e.checkLimit(int(e.listener.openCount.Add(1)), e.listener.options.Connections, refusals.Listener, from)
	if !ok {
		e.listener.openCount.Add(-1)
	}
	return ok
}

// countForAddress counts the connection against the limit of its client's address, and reports whether it may
// be served.
func (e *admission) countForAddress(client netip.AddrPort) bool {
	l := &e.listener.limits
	if l.maxPerAddress == 0 {
		return true
	}
	e.countedAddr = addressKey(client.Addr())
	return e.checkLimit(l.addForAddress(e.countedAddr, 1), l.maxPerAddress, refusals.Address, client)
}

// checkLimit reports whether the nth connection may be served. Up to a quarter more than limit are served, so
// that their clients can get an error that names the limit.
func (e *admission) checkLimit(n, limit int, reason refusals.Reason, from netip.AddrPort) bool {
	switch {
	case limit == 0 || n <= limit:
		return true
	case n > limit+limit/4+1:
		e.listener.limits.refusals.Closed(reason, from.String())
		return false
	}
	if e.exceededLimit == "" {
		e.exceededLimit = reason
	}
	return true
}

// parseProxyHeader reads the PROXY protocol header at the beginning of b. It returns the header's
// length in bytes, or 0 if it isn't complete.
func (e *admission) parseProxyHeader(b []byte, remote string) (n int, err error) {
	if e.headerErr != nil {
		return 0, e.headerErr
	}
	client, n, err := proxyproto.Parse(b)
	switch {
	case err != nil:
		e.logRefusal(refusals.Proxy, remote, "Refused a connection without a valid PROXY protocol v2 header. "+
			"Turn the header on at the load balancer (AWS: target group attribute proxy_protocol_v2.enabled=true)", "error", err)
		e.headerErr = err
		return 0, err
	case n == 0:
		return 0, nil
	case e.requiredClientAddr.IsValid() && client.IsValid() && client.Addr() != e.requiredClientAddr:
		e.logRefusal(refusals.Untrusted, remote, "Refused a connection whose PROXY protocol header names another address than it comes from. "+
			"If it comes from your load balancer, add the load balancer's network to --proxy-trusted (Helm value server.balanced.trusted)")
		e.headerErr = errRefused
		return 0, e.headerErr
	}
	e.awaitsProxyHeader = false
	if client.IsValid() { // a header without a client address is the load balancer's own health check
		e.clientAddr.Store(&client)
		if !e.requiredClientAddr.IsValid() && !e.countForAddress(client) {
			e.headerErr = errRefused
			return 0, e.headerErr
		}
	}
	return n, nil
}

// logRefusal counts a connection that shows a misconfigured load balancer, and logs a warning.
func (e *admission) logRefusal(reason refusals.Reason, remote, warning string, args ...any) {
	log := e.listener.limits.refusals
	log.Closed(reason, remote)
	if w := log.Warner(reason, string(e.listener.name)); w != nil {
		w.Warn(warning, append(args, "listener", string(e.listener.name), "remote", remote)...) //nolint:sloglint // constant at every caller
	}
}

// proxiedAddr returns the client address in the PROXY protocol header, or "".
func (e *admission) proxiedAddr() string {
	if e == nil {
		return ""
	}
	if a := e.clientAddr.Load(); a != nil {
		return a.String()
	}
	return ""
}

func (e *admission) wasHeaderRefused() bool { return e != nil && e.headerErr != nil }

func (e *admission) exceededReason() refusals.Reason {
	if e == nil {
		return ""
	}
	return e.exceededLimit
}
