package server

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// DefaultRevalidateEvery is how often the rights of connected clients are checked. Including the delay of the
// RBAC watch, a client whose right was revoked is disconnected within 60 s.
const DefaultRevalidateEvery = 30 * time.Second

// MinWebSocketPing is the smallest allowed value of Config.WebSocketPing, other than 0.
const MinWebSocketPing = time.Second

// extraConnectionsAllowed is added to the default connection limit, to leave room for clients that have
// connected but haven't sent CONNECT yet.
const extraConnectionsAllowed = 8192

// Config configures a heartbeat server. All addresses are host:port.
type Config struct {
	// Name and Namespace identify the server's pod. Incarnation is a unique ID of this run of the server
	// process. It must not contain a slash.
	Name, Namespace, Incarnation string
	// Zone and Node are the availability zone and the Kubernetes node in which the server runs. Both are
	// optional.
	Zone, Node string

	// Listen and ListenTLS are the addresses for MQTT over TCP, without and with TLS. At least
	// one is needed. Listeners whose address is empty are off.
	Listen, ListenTLS string
	// ListenWebSocket and ListenWebSocketTLS are the addresses for MQTT over WebSocket.
	ListenWebSocket, ListenWebSocketTLS string
	// ListenBeats and ListenBeatsTLS are the addresses for heartbeats by HTTP.
	ListenBeats, ListenBeatsTLS string
	// ListenBalanced (MQTT), ListenBalancedWebSocket and ListenBalancedBeats (HTTP) are the listen addresses
	// for traffic from load balancers that send PROXY protocol headers. These listeners use TLS if ListenTLS
	// is set. Each requires Options.Proxied in its entry in Listeners.
	ListenBalanced, ListenBalancedWebSocket, ListenBalancedBeats string
	// ListenUDP is the listen address for heartbeats over UDP. A client receives the key that encrypts its
	// datagrams only if it connects over TLS.
	ListenUDP string
	// TLS is needed if a listener uses TLS.
	TLS *tls.Config

	// Advertise is the MQTT address at which clients reach this particular server. It defaults to ListenTLS,
	// or to Listen if ListenTLS is empty.
	Advertise string
	// AdvertiseWebSocket, AdvertiseBeats and AdvertiseUDP are like Advertise, for WebSocket, HTTP and
	// datagrams. AdvertiseWebSocket defaults to Advertise. The other two default to the host of Advertise
	// with the port of their own listener.
	AdvertiseWebSocket, AdvertiseBeats, AdvertiseUDP string

	// AllowedOrigins are the origins whose web pages may use WebSocket and HTTP, such as
	// https://app.example.com, or "*" for all. An empty list allows only the server's own origin. nil allows
	// only the server's own origin for HTTP, and all origins for WebSocket.
	AllowedOrigins []string
	// WebSocketPing is how often the server pings each WebSocket client, or 0 to disable pings. A client that
	// doesn't reply is disconnected. The replies don't count as heartbeats, because a browser sends them even
	// if its page hangs.
	WebSocketPing time.Duration

	// Listeners holds the options of individual listeners.
	Listeners map[transport.Listener]transport.Options
	// ConnectionsPerAddress limits the connections of one client address, over all listeners;
	// 0: no limit. For IPv6 it applies to a /64 network. Clients behind NAT share an address.
	ConnectionsPerAddress int
	// MaxConnections limits the total number of connections. It defaults to 1.25 times Capacity, plus 8192.
	MaxConnections int
	// SessionsPerPresence limits the sessions of one Presence on this server; 0: no limit.
	SessionsPerPresence int
	// Loops is the number of event loops for each MQTT listener (plain TCP and TLS) on Linux. It defaults to
	// one loop for every two processors. If it is negative, each connection gets a goroutine instead.
	Loops int
	// Capacity is the number of client sessions that the server is sized for. The server refuses new clients
	// once it has 1.25 times that many.
	Capacity int
	// ConnectRate is how many clients may connect per second, 2000 by default. ConnectBurst is how many may
	// connect at once, and defaults to ConnectRate. Clients over the limit are refused and told when to
	// retry.
	ConnectRate  float64
	ConnectBurst int

	// DrainFor is how long the server may take to send its clients to other servers when it
	// shuts down; 0: it disconnects them at once.
	DrainFor time.Duration
	// DrainRate is how many clients per second the server redirects when it shuts down, 500 by default. The
	// server raises the rate if it could not finish within DrainFor, and lowers the rate if the drain would
	// take less than ten seconds.
	DrainRate float64

	// Store, Presences and Authenticator are required. The Authenticator is allowed to block.
	Store         *store.Store
	Presences     Presences
	Authenticator auth.Authenticator
	// RevalidateEvery is how often the rights of connected clients are checked, if
	// Authenticator is a Revalidator; 0: DefaultRevalidateEvery.
	RevalidateEvery time.Duration
	// Observes is the boot ID of the fallback observer that runs beside this server and probes other servers,
	// or 0 if there is none.
	Observes int64

	// GapAfter is the longest stall of this process that the server ignores. After a longer stall, packets
	// that arrived earlier no longer prove that their clients are connected. It defaults to session.GapAfter.
	// A server that makes clients wait for half as long is late, and ends sessions later (session.Excuses).
	// Tests on a busy machine need a higher value.
	GapAfter time.Duration
	// Faults injects delays, for demonstrations and tests; nil: none.
	Faults *transport.Faults
	// Logger is required.
	Logger *slog.Logger
	// Registerer registers the server's metrics. It may be nil.
	Registerer prometheus.Registerer
}

// Presences looks up the rules of a Presence. If it has a method Synced() bool, the server asks clients to
// try again until Synced returns true.
type Presences interface {
	Lookup(namespace, name string) (presences.Presence, bool)
}

func (c *Config) validate() error {
	for _, f := range []struct{ name, value string }{
		{"Name", c.Name}, {"Namespace", c.Namespace}, {"Incarnation", c.Incarnation},
	} {
		if f.value == "" {
			return fmt.Errorf("server: %s is needed", f.name)
		}
		if strings.Contains(f.value, "/") {
			return fmt.Errorf("server: %s %q has a slash", f.name, f.value)
		}
	}
	for name, address := range map[string]string{
		"Advertise": c.Advertise, "AdvertiseBeats": c.AdvertiseBeats, "AdvertiseWebSocket": c.AdvertiseWebSocket, "AdvertiseUDP": c.AdvertiseUDP,
	} {
		if _, _, err := net.SplitHostPort(address); address != "" && err != nil {
			return fmt.Errorf("server: %s %q is not host:port", name, address)
		}
	}
	switch {
	case c.Listen == "" && c.ListenTLS == "":
		return errors.New("server: Listen or ListenTLS is needed")
	case (c.ListenTLS == "" && c.ListenWebSocketTLS == "" && c.ListenBeatsTLS == "") != (c.TLS == nil):
		return errors.New("server: set TLS if ListenTLS, ListenWebSocketTLS or ListenBeatsTLS is set, and only then")
	case c.ConnectionsPerAddress < 0, c.MaxConnections < 0, c.SessionsPerPresence < 0:
		return errors.New("server: ConnectionsPerAddress, MaxConnections or SessionsPerPresence is negative")
	case c.WebSocketPing < 0, c.WebSocketPing > 0 && c.WebSocketPing < MinWebSocketPing:
		return fmt.Errorf("server: WebSocketPing %v must be 0 or at least %v", c.WebSocketPing, MinWebSocketPing)
	case c.ListenUDP != "" && c.TLS == nil:
		return errors.New("server: ListenUDP needs ListenTLS or ListenWebSocketTLS, because clients get the key for it over TLS only")
	case c.ListenUDP == "" && c.AdvertiseUDP != "":
		return errors.New("server: AdvertiseUDP needs ListenUDP")
	case c.RevalidateEvery < 0:
		return fmt.Errorf("server: RevalidateEvery %v is negative", c.RevalidateEvery)
	case c.Capacity < 1:
		return fmt.Errorf("server: Capacity %d is not positive", c.Capacity)
	case c.ConnectRate < 0, c.ConnectBurst < 0:
		return errors.New("server: ConnectRate or ConnectBurst is negative")
	case c.DrainFor < 0, c.DrainRate < 0:
		return errors.New("server: DrainFor or DrainRate is negative")
	case c.Store == nil, c.Presences == nil, c.Authenticator == nil, c.Logger == nil:
		return errors.New("server: Store, Presences, Authenticator and Logger are needed")
	}
	c.MaxConnections = cmp.Or(c.MaxConnections, c.Capacity+c.Capacity/4+extraConnectionsAllowed)
	c.RevalidateEvery = cmp.Or(c.RevalidateEvery, DefaultRevalidateEvery)
	c.ConnectRate = cmp.Or(c.ConnectRate, 2000)
	c.DrainRate = cmp.Or(c.DrainRate, 500)
	c.ConnectBurst = cmp.Or(c.ConnectBurst, int(max(c.ConnectRate, 1)))
	return transport.Validate(c.Listeners, c.listenAddress)
}

// listenAddress returns the configured address of a listener, or an empty string if the listener is disabled.
func (c *Config) listenAddress(name transport.Listener) string {
	return map[transport.Listener]string{
		transport.Plain: c.Listen, transport.TLS: c.ListenTLS, transport.Balanced: c.ListenBalanced,
		transport.WebSocket: c.ListenWebSocket, transport.WebSocketTLS: c.ListenWebSocketTLS, transport.BalancedWebSocket: c.ListenBalancedWebSocket,
		transport.HTTP: c.ListenBeats, transport.HTTPS: c.ListenBeatsTLS, transport.BalancedHTTP: c.ListenBalancedBeats,
	}[name]
}
