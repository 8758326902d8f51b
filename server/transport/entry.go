package transport

import (
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/rollcall-dev/rollcall/internal/server/proxyproto"
	"github.com/rollcall-dev/rollcall/server/refusals"
)

// entry is what a listener knows of a connection if it has Options or a limit per address.
// Otherwise the connection's entry is nil, which is valid, so that it takes no memory.
//
// Only remote is safe for concurrent use.
type entry struct {
	at *listener
	// awaitsHeader: the connection must begin with a PROXY protocol header.
	awaitsHeader bool
	// client is the address in that header; nil: the connection's own address counts.
	client atomic.Pointer[netip.AddrPort]
	// only is the one address that the header may contain. It isn't valid for a connection
	// from the load balancer, whose header may contain any.
	only netip.Addr
	// err is set once the header was refused.
	err error
	// counted is the client address whose number of connections includes this one. It isn't valid
	// until the connection is counted.
	counted netip.Addr
	// exceeded is a limit that this connection exceeds by at most a quarter.
	exceeded refusals.Reason
	left     atomic.Bool
}

// errRefused: the connection was refused, which is counted and logged already.
var errRefused = errors.New("the connection was refused")

// admit checks the limits for a new connection. It returns false if they are exceeded.
func (l *listener) admit(from netip.AddrPort) (*entry, bool) {
	if !l.limits.enter(from) {
		return nil, false
	}
	if len(l.options.Proxied) == 0 && l.options.Connections == 0 && l.limits.perAddress == 0 {
		return nil, true
	}
	e := &entry{at: l, awaitsHeader: len(l.options.Proxied) > 0}
	if !from.IsValid() || !e.trusts(from) || !e.countAt(from) {
		l.limits.open.Add(-1)
		return nil, false
	}
	if e.awaitsHeader && !e.only.IsValid() || e.countFor(from) {
		return e, true
	}
	l.leave(e)
	return nil, false
}

// leave is the end of an admitted connection. Further calls for the same entry do nothing.
func (l *listener) leave(e *entry) {
	if e != nil {
		if e.left.Swap(true) {
			return
		}
		l.open.Add(-1)
		if e.counted.IsValid() {
			l.limits.count(e.counted, -1)
		}
	}
	l.limits.open.Add(-1)
}

// trusts reports whether a connection may have come through the load balancer.
func (e *entry) trusts(from netip.AddrPort) bool {
	o := &e.at.options
	if !e.awaitsHeader || slices.ContainsFunc(o.Proxied, func(p netip.Prefix) bool { return p.Contains(from.Addr()) }) {
		return true
	}
	if o.PreservesAddress {
		e.only = from.Addr()
		return true
	}
	e.refuse(refusals.Untrusted, from.String(), "Refused a connection that doesn't come from a load balancer in --proxy-trusted (Helm value server.balanced.trusted). "+
		"If this is the client's own address, the load balancer preserves client addresses: "+
		"turn that off (AWS: target group attribute preserve_client_ip.enabled=false) or set --proxy-preserves-address (Helm value server.balanced.preservesClientAddress)")
	return false
}

// countAt counts the connection for its listener.
func (e *entry) countAt(from netip.AddrPort) bool {
	ok := e.within(int(e.at.open.Add(1)), e.at.options.Connections, refusals.Listener, from)
	if !ok {
		e.at.open.Add(-1)
	}
	return ok
}

// countFor counts the connection for its client's address.
func (e *entry) countFor(client netip.AddrPort) bool {
	l := &e.at.limits
	if l.perAddress == 0 {
		return true
	}
	e.counted = network(client.Addr())
	return e.within(l.count(e.counted, 1), l.perAddress, refusals.Address, client)
}

// within reports whether connection number n may be served. Up to a quarter more than most
// are, so that their clients can be told about the limit.
func (e *entry) within(n, most int, reason refusals.Reason, from netip.AddrPort) bool {
	switch {
	case most == 0 || n <= most:
		return true
	case n > most+most/4+1:
		e.at.limits.refusals.Closed(reason, from.String())
		return false
	}
	if e.exceeded == "" {
		e.exceeded = reason
	}
	return true
}

// header reads the PROXY protocol header at the beginning of b. It returns the header's
// length in bytes, or 0 if it isn't complete.
func (e *entry) header(b []byte, remote string) (n int, err error) {
	if e.err != nil {
		return 0, e.err
	}
	client, n, err := proxyproto.Parse(b)
	switch {
	case err != nil:
		e.refuse(refusals.Proxy, remote, "Refused a connection without a valid PROXY protocol v2 header. "+
			"Turn the header on at the load balancer (AWS: target group attribute proxy_protocol_v2.enabled=true)", "error", err)
		e.err = err
		return 0, err
	case n == 0:
		return 0, nil
	case e.only.IsValid() && client.IsValid() && client.Addr() != e.only:
		e.refuse(refusals.Untrusted, remote, "Refused a connection whose PROXY protocol header names another address than it comes from. "+
			"If it comes from your load balancer, add the load balancer's network to --proxy-trusted (Helm value server.balanced.trusted)")
		e.err = errRefused
		return 0, e.err
	}
	e.awaitsHeader = false
	if client.IsValid() { // otherwise the load balancer itself connects, to check the server
		e.client.Store(&client)
		if !e.only.IsValid() && !e.countFor(client) {
			e.err = errRefused
			return 0, e.err
		}
	}
	return n, nil
}

// refuse counts a connection that isn't set up as the load balancer should, and warns.
func (e *entry) refuse(reason refusals.Reason, remote, warning string, args ...any) {
	log := e.at.limits.refusals
	log.Closed(reason, remote)
	if w := log.Warner(reason, string(e.at.name)); w != nil {
		w.Warn(warning, append(args, "listener", string(e.at.name), "remote", remote)...) //nolint:sloglint // constant at every caller
	}
}

// remote returns the address in the PROXY protocol header, or an empty text.
func (e *entry) remote() string {
	if e == nil {
		return ""
	}
	if a := e.client.Load(); a != nil {
		return a.String()
	}
	return ""
}

// refused reports whether the PROXY protocol header was refused.
func (e *entry) refused() bool { return e != nil && e.err != nil }

func (e *entry) limit() refusals.Reason {
	if e == nil {
		return ""
	}
	return e.exceeded
}
