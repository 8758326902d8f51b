package main

import (
	"net/netip"
	"slices"

	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/server/transport"
)

// connectionLimitOptions are a heartbeat server's limits on connections and sessions, and its settings for the
// PROXY protocol.
type connectionLimitOptions struct {
	proxyProtocolListeners, trustedProxyCIDRs []string
	proxyPreservesClientIP                    bool
	maxConnsPerListener                       map[string]int
	maxConnsPerAddress, maxConns              int
	maxSessionsPerPresence                    int
}

func (o *connectionLimitOptions) addFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&o.proxyProtocolListeners, "proxy-protocol", nil, "`listeners` behind a load balancer that sends a PROXY protocol v2 header, by the names of their flags, such as tls-listen. The listeners --balanced-* always expect the header")
	f.StringSliceVar(&o.trustedProxyCIDRs, "proxy-trusted", nil, "`networks` (CIDR) of these load balancers. These listeners reject connections from other addresses")
	f.BoolVar(&o.proxyPreservesClientIP, "proxy-preserves-address", false, "the load balancer forwards connections under the client's own address, as AWS does for instance targets. Also accept connections from outside --proxy-trusted if their header names the address that they come from")
	f.StringToIntVar(&o.maxConnsPerListener, "connections-per-listener", nil, "limit the connections of a listener, as `listener=number`, comma separated, such as tls-listen=5000; default: no limit")
	f.IntVar(&o.maxConnsPerAddress, "connections-per-address", 0, "limit the `connections` of one client address (IPv6: of one /64 network); 0: no limit. Clients behind NAT, or behind a Service without externalTrafficPolicy: Local, share an address")
	f.IntVar(&o.maxConns, "max-connections", 0, "limit the `connections` of this server; 0: 1.25 times --capacity, plus 8192")
	f.IntVar(&o.maxSessionsPerPresence, "sessions-per-presence", 0, "limit the `sessions` that one Presence may have on this server; 0: no limit")
}

func (o *connectionLimitOptions) validate(c *flagValidator, listeners map[transport.Listener]string) {
	requireListener := func(flag, name string) {
		if listeners[transport.Listener(name)] == "" {
			c.addErrorf(flag, "has %q, on which nothing listens: name the flag of an active listener, such as tls-listen", name)
		}
	}
	for _, name := range o.proxyProtocolListeners {
		requireListener("proxy-protocol", name)
	}
	for name, n := range o.maxConnsPerListener {
		requireListener("connections-per-listener", name)
		if n < 1 {
			c.addErrorf("connections-per-listener", "%s=%d must be at least 1", name, n)
		}
	}
	proxied := len(o.proxyProtocolListeners) > 0 || slices.ContainsFunc(transport.BalancedListeners, func(l transport.Listener) bool { return listeners[l] != "" })
	switch {
	case proxied && len(o.trustedProxyCIDRs) == 0:
		c.addErrorf("proxy-trusted", "is needed with --proxy-protocol and --balanced-listen: the networks of the load balancers, such as 10.0.0.0/24")
	case !proxied && len(o.trustedProxyCIDRs) > 0:
		c.addErrorf("proxy-trusted", "does nothing without --proxy-protocol or --balanced-listen")
	case !proxied && o.proxyPreservesClientIP:
		c.addErrorf("proxy-preserves-address", "does nothing without --proxy-protocol or --balanced-listen")
	}
	for _, t := range o.trustedProxyCIDRs {
		switch p, err := netip.ParsePrefix(t); {
		case err != nil || p.Addr().Is4In6():
			c.addErrorf("proxy-trusted", "%q is not a network: write it as 10.0.0.0/24 or 2001:db8::/64", t)
		case p.Masked() != p:
			c.addErrorf("proxy-trusted", "%q is an address in a network: write %s", t, p.Masked())
		case p.Bits() == 0:
			c.addErrorf("proxy-trusted", "%q would let every client forge its address: name the networks of the load balancers", t)
		}
	}
	for flag, n := range map[string]int{"connections-per-address": o.maxConnsPerAddress, "max-connections": o.maxConns, "sessions-per-presence": o.maxSessionsPerPresence} {
		if n < 0 {
			c.addErrorf(flag, "%d must not be negative", n)
		}
	}
}

// transportOptions returns the options of each listener that has a connection limit or uses the PROXY
// protocol.
func (o *connectionLimitOptions) transportOptions(listeners map[transport.Listener]string) map[transport.Listener]transport.Options {
	var networks []netip.Prefix
	for _, t := range o.trustedProxyCIDRs {
		networks = append(networks, netip.MustParsePrefix(t))
	}
	byListener := map[transport.Listener]transport.Options{}
	proxied := slices.Clone(o.proxyProtocolListeners)
	for _, l := range transport.BalancedListeners {
		if listeners[l] != "" {
			proxied = append(proxied, string(l))
		}
	}
	for _, name := range proxied {
		byListener[transport.Listener(name)] = transport.Options{Proxied: networks, PreservesAddress: o.proxyPreservesClientIP}
	}
	for name, n := range o.maxConnsPerListener {
		d := byListener[transport.Listener(name)]
		d.Connections = n
		byListener[transport.Listener(name)] = d
	}
	return byListener
}
