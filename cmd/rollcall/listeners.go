package main

import (
	"maps"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// listenerOptions are the addresses of a heartbeat server.
type listenerOptions struct {
	mqttAddress, advertiseAddress                                              string
	webSocketAddress, webSocketTLSAddress                                      string
	webSocketAdvertiseAddress                                                  string
	webSocketPingInterval                                                      time.Duration
	httpHeartbeatAddress, httpsHeartbeatAddress, httpHeartbeatAdvertiseAddress string
	udpAddress, udpAdvertiseAddress                                            string
	balancedMQTTAddress, balancedWebSocketAddress, balancedHTTPAddress         string
	allowedOrigins                                                             []string // nil if the flag isn't set, which differs from an empty list
}

func (o *listenerOptions) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.mqttAddress, "listen", ":1883", "`address` for MQTT without TLS; empty: off")
	f.StringVar(&o.advertiseAddress, "advertise", "", "`address` that leads clients to exactly this server, host:port")
	f.StringVar(&o.webSocketAddress, "websocket-listen", "", "`address` for MQTT over WebSocket (subprotocol mqtt), without TLS; empty: off")
	f.StringVar(&o.webSocketTLSAddress, "websocket-tls-listen", "", "`address` for MQTT over WebSocket with TLS; empty: off")
	f.StringVar(&o.webSocketAdvertiseAddress, "websocket-advertise", "", "`address` that leads WebSocket clients to exactly this server, host:port; empty: --advertise")
	f.DurationVar(&o.webSocketPingInterval, "websocket-ping", 0, "ping WebSocket clients this `often`, and disconnect a client that doesn't answer before the next ping. The answers don't count as heartbeats; 0: never")
	f.StringVar(&o.httpHeartbeatAddress, "beats-listen", "", "`address` for heartbeats by HTTP (PUT /v1/beats/NAMESPACE/PRESENCE/CLIENT), without TLS: anyone on the path can read the tokens; empty: off")
	f.StringVar(&o.httpsHeartbeatAddress, "beats-tls-listen", "", "`address` for heartbeats by HTTPS; empty: off")
	f.StringVar(&o.httpHeartbeatAdvertiseAddress, "beats-advertise", "", "`address` for HTTP heartbeats that leads clients to exactly this server, host:port; empty: the host of --advertise with the listener's port")
	f.StringVar(&o.udpAddress, "udp-listen", "", "`address` for heartbeats by UDP. Clients get the key for them over TLS; empty: off")
	f.StringVar(&o.udpAdvertiseAddress, "udp-advertise", "", "`address` for --udp-listen that leads clients to exactly this server, host:port; empty: the host of --advertise with the port of --udp-listen")
	f.StringVar(&o.balancedMQTTAddress, "balanced-listen", "", "`address` for MQTT behind a load balancer that sends a PROXY protocol v2 header. It uses TLS if --tls-listen is set; empty: off")
	f.StringVar(&o.balancedWebSocketAddress, "balanced-websocket-listen", "", "like --balanced-listen, for MQTT over WebSocket")
	f.StringVar(&o.balancedHTTPAddress, "balanced-beats-listen", "", "like --balanced-listen, for heartbeats by HTTP")
	f.StringSliceVar(&o.allowedOrigins, "allowed-origins", nil, "`origins` of web pages that may send heartbeats by HTTP and connect over WebSocket, such as https://app.example.com, comma separated; *: all; empty: none but the server's own. If it isn't set, WebSocket accepts all origins")
}

// tcpAddresses returns the addresses of all TCP listeners, including the TLS listener, whose flag belongs to
// tlsServerOptions.
func (o *listenerOptions) tcpAddresses(tlsAddress string) map[transport.Listener]string {
	return map[transport.Listener]string{
		transport.Plain: o.mqttAddress, transport.TLS: tlsAddress, transport.Balanced: o.balancedMQTTAddress,
		transport.WebSocket: o.webSocketAddress, transport.WebSocketTLS: o.webSocketTLSAddress, transport.BalancedWebSocket: o.balancedWebSocketAddress,
		transport.HTTP: o.httpHeartbeatAddress, transport.HTTPS: o.httpsHeartbeatAddress, transport.BalancedHTTP: o.balancedHTTPAddress,
	}
}

func (o *listenerOptions) validate(c *flagValidator, tlsAddress string) {
	if o.mqttAddress == "" && tlsAddress == "" {
		c.addErrorf("listen", "or --tls-listen is needed")
	}
	addresses := o.tcpAddresses(tlsAddress)
	for _, name := range slices.Sorted(maps.Keys(addresses)) {
		if addresses[name] != "" && name != transport.TLS { // the TLS address is validated by tlsServerOptions
			c.validateAddress(string(name), addresses[name], true)
		}
	}
	c.validateAddress("advertise", o.advertiseAddress, false)
	if tlsAddress == "" {
		for _, name := range []transport.Listener{transport.WebSocketTLS, transport.HTTPS} {
			if addresses[name] != "" {
				c.addErrorf(string(name), "needs --tls-listen, because it uses the same certificate")
			}
		}
		if o.udpAddress != "" {
			c.addErrorf("udp-listen", "needs --tls-listen, because clients get the key for it over TLS")
		}
	}
	if o.udpAddress != "" {
		c.validateAddress("udp-listen", o.udpAddress, true)
	}
	for _, a := range []struct {
		flag, address string
		hasListener   bool
		requiredFlags string
	}{
		{"websocket-advertise", o.webSocketAdvertiseAddress, o.webSocketAddress != "" || o.webSocketTLSAddress != "", "--websocket-tls-listen or --websocket-listen"},
		{"beats-advertise", o.httpHeartbeatAdvertiseAddress, o.httpHeartbeatAddress != "" || o.httpsHeartbeatAddress != "", "--beats-tls-listen or --beats-listen"},
		{"udp-advertise", o.udpAdvertiseAddress, o.udpAddress != "", "--udp-listen"},
	} {
		if a.address == "" {
			continue
		}
		c.validateAddress(a.flag, a.address, false)
		if !a.hasListener {
			c.addErrorf(a.flag, "does nothing without %s", a.requiredFlags)
		}
	}
	for _, origin := range o.allowedOrigins {
		if _, err := server.ParseOrigin(origin); err != nil && origin != "*" {
			c.addErrorf("allowed-origins", "%v", err)
		}
	}
	switch {
	case o.webSocketPingInterval < 0, o.webSocketPingInterval > 0 && o.webSocketPingInterval < server.MinWebSocketPing:
		c.addErrorf("websocket-ping", "%v must be at least %v, or 0 for never", o.webSocketPingInterval, server.MinWebSocketPing)
	case o.webSocketPingInterval > 0 && o.webSocketAddress == "" && o.webSocketTLSAddress == "":
		c.addErrorf("websocket-ping", "does nothing without --websocket-tls-listen or --websocket-listen")
	}
}
