package transport

import (
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/rollcall-dev/rollcall/server/refusals"
)

// connAdmission holds the per-connection state for connection limits and the PROXY protocol. It is nil if the
// listener uses neither. A nil connAdmission is valid and takes no memory.
//
// Only clientAddrFromProxy is safe for concurrent use.
type connAdmission struct {
	listener *tcpListener
	// awaitsProxyHeader reports that the connection's PROXY protocol header is still to be read.
	awaitsProxyHeader bool
	// clientAddr is the client's address from the PROXY protocol header. If it is nil, the connection's
	// remote address is used.
	clientAddr atomic.Pointer[netip.AddrPort]
	// requiredClientAddr is the only address that the header may contain. It is the zero Addr for a
	// connection from the load balancer, whose header may contain any address.
	requiredClientAddr netip.Addr
	// proxyHeaderErr is set once the header was refused.
	proxyHeaderErr error
	// perAddressLimitKey is the client address whose connection count includes this connection. It is the zero Addr
	// until the connection is counted.
	perAddressLimitKey netip.Addr
	// exceededLimit names the connection limit that this connection exceeds, or is empty if it exceeds none.
	// A connection that is at most 25 % over a limit is accepted only so that its client can be sent an
	// error.
	exceededLimit  refusals.Reason
	limitsReleased atomic.Bool
}

// errConnRefused means that the connection was refused, and that the refusal is already counted and logged.
var errConnRefused = errors.New("the connection was refused")

// admit checks the limits for a new connection. It returns false if they are exceeded.
func (l *tcpListener) admit(from netip.AddrPort) (*connAdmission, bool) {
	if !l.limits.tryAdd(from) {
		return nil, false
	}
	if len(l.options.Proxied) == 0 && l.options.Connections == 0 && l.limits.maxPerAddress == 0 {
		return nil, true
	}
	e := &connAdmission{listener: l, awaitsProxyHeader: len(l.options.Proxied) > 0}
	if !from.IsValid() || !e.checkProxySource(from) || !e.admitForListener(from) {
		l.limits.openCount.Add(-1)
		return nil, false
	}
	if e.awaitsProxyHeader && !e.requiredClientAddr.IsValid() || e.admitForAddress(from) {
		return e, true
	}
	l.release(e)
	return nil, false
}

// release subtracts a closed connection from the counts for the connection limits. It is idempotent.
func (l *tcpListener) release(e *connAdmission) {
	if e != nil {
		if e.limitsReleased.Swap(true) {
			return
		}
		l.openCount.Add(-1)
		if e.perAddressLimitKey.IsValid() {
			l.limits.addForAddress(e.perAddressLimitKey, -1)
		}
	}
	l.limits.openCount.Add(-1)
}

// checkProxySource reports whether a connection may have come through the load balancer, and logs a refusal
// if not.
func (e *connAdmission) checkProxySource(from netip.AddrPort) bool {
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

// admitForListener counts the connection against its listener's limit, and reports whether it may be served.
func (e *connAdmission) admitForListener(from netip.AddrPort) bool {
	ok := e.admitUnderLimit(int(e.listener.openCount.Add(1)), e.listener.options.Connections, refusals.Listener, from)
	if !ok {
		e.listener.openCount.Add(-1)
	}
	return ok
}

// admitForAddress counts the connection against the limit of its client's address, and reports whether it may
// be served.
func (e *connAdmission) admitForAddress(client netip.AddrPort) bool {
	l := &e.listener.limits
	if l.maxPerAddress == 0 {
		return true
	}
	e.perAddressLimitKey = addressLimitKey(client.Addr())
	return e.admitUnderLimit(l.addForAddress(e.perAddressLimitKey, 1), l.maxPerAddress, refusals.Address, client)
}

// admitUnderLimit reports whether a connection may be served, given that it raises the count to n. It admits
// up to 25 % more than limit, so that those clients can be sent an error that names the limit.
func (e *connAdmission) admitUnderLimit(n, limit int, reason refusals.Reason, from netip.AddrPort) bool {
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
func (e *connAdmission) parseProxyHeader(b []byte, remote string) (n int, err error) {
	if e.proxyHeaderErr != nil {
		return 0, e.proxyHeaderErr
	}
	client, n, err := parseProxyHeader(b)
	switch {
	case err != nil:
		e.logRefusal(refusals.Proxy, remote, "Refused a connection without a valid PROXY protocol v2 header. "+
			"Turn the header on at the load balancer (AWS: target group attribute proxy_protocol_v2.enabled=true)", "error", err)
		e.proxyHeaderErr = err
		return 0, err
	case n == 0:
		return 0, nil
	case e.requiredClientAddr.IsValid() && client.IsValid() && client.Addr() != e.requiredClientAddr:
		e.logRefusal(refusals.Untrusted, remote, "Refused a connection whose PROXY protocol header names another address than it comes from. "+
			"If it comes from your load balancer, add the load balancer's network to --proxy-trusted (Helm value server.balanced.trusted)")
		e.proxyHeaderErr = errConnRefused
		return 0, e.proxyHeaderErr
	}
	e.awaitsProxyHeader = false
	if client.IsValid() { // a header without a client address is the load balancer's own health check
		e.clientAddr.Store(&client)
		if !e.requiredClientAddr.IsValid() && !e.admitForAddress(client) {
			e.proxyHeaderErr = errConnRefused
			return 0, e.proxyHeaderErr
		}
	}
	return n, nil
}

// logRefusal counts and logs a connection that was refused because the load balancer is misconfigured.
func (e *connAdmission) logRefusal(reason refusals.Reason, remote, warning string, args ...any) {
	log := e.listener.limits.refusals
	log.Closed(reason, remote)
	if w := log.Warner(reason, string(e.listener.name)); w != nil {
		w.Warn(warning, append(args, "listener", string(e.listener.name), "remote", remote)...) //nolint:sloglint // constant at every caller
	}
}

// clientAddrFromProxy returns the client address in the PROXY protocol header, or "".
func (e *connAdmission) clientAddrFromProxy() string {
	if e == nil {
		return ""
	}
	if a := e.clientAddr.Load(); a != nil {
		return a.String()
	}
	return ""
}

func (e *connAdmission) wasProxyHeaderRefused() bool { return e != nil && e.proxyHeaderErr != nil }

func (e *connAdmission) exceededLimitReason() refusals.Reason {
	if e == nil {
		return ""
	}
	return e.exceededLimit
}
