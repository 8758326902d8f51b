package server

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxServerHints limits how many other servers are suggested to a client.
const maxServerHints = 16

// serverDirectory caches the records of all servers and the controller's directives for them. The server uses
// it to suggest other servers to its clients.
type serverDirectory struct {
	localServerName string

	mu                   sync.Mutex
	servers              map[string]record.Server
	drainingIncarnations map[string]string // maps a server's name to the ID of its process, if that process must not get new clients

	// The fields below are computed on first use, and are reset to nil when the servers change.

	cachedMQTTHints, cachedHTTPHints []wire.ServerHint
	webSocketAddresses               map[string]string // maps a server's MQTT address to its WebSocket address
}

// updateServers applies a watch event about the servers' records.
func (d *serverDirectory) updateServers(u record.WatchUpdate[string, record.Server]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	applyWatchUpdate(&d.servers, u, func(s record.Server) record.Server { return s })
	d.cachedMQTTHints, d.cachedHTTPHints, d.webSocketAddresses = nil, nil, nil
}

// updateDirectives updates the set of draining servers from a watch event about the controller's directives.
func (d *serverDirectory) updateDirectives(u record.WatchUpdate[string, record.Directive]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	applyWatchUpdate(&d.drainingIncarnations, u, func(x record.Directive) string {
		if !x.Drain && !x.RefuseNewClients {
			return ""
		}
		return x.Incarnation
	})
	d.cachedMQTTHints, d.cachedHTTPHints = nil, nil
}

func applyWatchUpdate[V, W any](m *map[string]W, u record.WatchUpdate[string, V], f func(V) W) {
	if u.Reset || *m == nil {
		*m = map[string]W{}
	}
	for k, v := range u.Put {
		(*m)[k] = f(v)
	}
	for _, k := range u.Deleted {
		delete(*m, k)
	}
}

// isAnotherServerLate reports whether another server answers later than threshold, or can't record its clients
// yet. Servers that the controller drains don't count, because they get no new clients. So a single slow
// server doesn't postpone expiry everywhere for as long as it is slow.
func (d *serverDirectory) isAnotherServerLate(threshold time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, s := range d.servers {
		isLate := s.CatchingUpWithEtcd || s.NewClientsWait || int64(s.QueueDelayMillis) >= threshold.Milliseconds()
		if isLate && name != d.localServerName && d.drainingIncarnations[name] != s.Incarnation {
			return true
		}
	}
	return false
}

// mqttServerHints returns the other servers that accept clients, with the least loaded server first. The
// caller must not modify the result.
func (d *serverDirectory) mqttServerHints() []wire.ServerHint {
	return d.getOrBuildHints(&d.cachedMQTTHints, func(s record.Server) string { return s.Address })
}

// httpServerHints returns the HTTP addresses of the other servers that accept clients, with the least loaded
// server first.
func (d *serverDirectory) httpServerHints() []wire.ServerHint {
	return d.getOrBuildHints(&d.cachedHTTPHints, func(s record.Server) string { return s.HTTPAddress })
}

func (d *serverDirectory) getOrBuildHints(l *[]wire.ServerHint, address func(record.Server) string) []wire.ServerHint {
	d.mu.Lock()
	defer d.mu.Unlock()
	if *l == nil {
		*l = d.buildServerHints(address)
	}
	return *l
}

// toWebSocketHints replaces MQTT addresses by WebSocket addresses, and leaves out servers that have none.
func (d *serverDirectory) toWebSocketHints(servers []wire.ServerHint) []wire.ServerHint {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.webSocketAddresses == nil {
		d.webSocketAddresses = map[string]string{}
		for _, s := range d.servers {
			d.webSocketAddresses[s.Address] = s.WebSocketAddress
		}
	}
	var l []wire.ServerHint
	for _, h := range servers {
		if a := d.webSocketAddresses[h.Address]; a != "" {
			l = append(l, wire.ServerHint{Address: a, Load: h.Load})
		}
	}
	return l
}

func (d *serverDirectory) buildServerHints(address func(record.Server) string) []wire.ServerHint {
	l := []wire.ServerHint{}
	for name, s := range d.servers {
		if name == d.localServerName || d.drainingIncarnations[name] == s.Incarnation || s.ShuttingDown || s.CatchingUpWithEtcd || address(s) == "" {
			continue
		}
		load := 100 * s.TotalSessions() / max(s.Capacity, 1)
		l = append(l, wire.ServerHint{Address: address(s), Load: min(load, 100)})
	}
	slices.SortFunc(l, func(a, b wire.ServerHint) int {
		return cmp.Or(cmp.Compare(a.Load, b.Load), cmp.Compare(a.Address, b.Address))
	})
	return l[:min(len(l), maxServerHints)]
}
