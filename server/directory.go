package server

import (
	"cmp"
	"slices"
	"sync"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxServerHints limits how many other servers are suggested to a client.
const maxServerHints = 16

// serverDirectory caches the records and directives of all servers, to suggest other servers to clients.
type serverDirectory struct {
	ownName string

	mu                   sync.Mutex
	servers              map[string]record.Server
	drainingIncarnations map[string]string // by server name; these incarnations accept no clients

	// The fields below are caches. They are nil until they are needed.

	mqttHints, httpHints []wire.ServerHint
	webSocketAddresses   map[string]string // by MQTT address
}

// updateServers applies a watch event about the servers' records.
func (d *serverDirectory) updateServers(u record.WatchUpdate[string, record.Server]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	applyUpdate(&d.servers, u, func(s record.Server) record.Server { return s })
	d.mqttHints, d.httpHints, d.webSocketAddresses = nil, nil, nil
}

// updateDirectives applies a watch event about the directives.
func (d *serverDirectory) updateDirectives(u record.WatchUpdate[string, record.Directive]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	applyUpdate(&d.drainingIncarnations, u, func(x record.Directive) string {
		if !x.Drain && !x.RefuseNewClients {
			return ""
		}
		return x.Incarnation
	})
	d.mqttHints, d.httpHints = nil, nil
}

func applyUpdate[V, W any](m *map[string]W, u record.WatchUpdate[string, V], f func(V) W) {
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

// hints returns the other servers that accept clients, the least loaded first. The caller must
// not change them.
func (d *serverDirectory) hints() []wire.ServerHint {
	return d.cachedHints(&d.mqttHints, func(s record.Server) string { return s.Address })
}

// hintsForHTTP is like hints, with the servers' addresses for heartbeats by HTTP.
func (d *serverDirectory) hintsForHTTP() []wire.ServerHint {
	return d.cachedHints(&d.httpHints, func(s record.Server) string { return s.HTTPAddress })
}

func (d *serverDirectory) cachedHints(l *[]wire.ServerHint, address func(record.Server) string) []wire.ServerHint {
	d.mu.Lock()
	defer d.mu.Unlock()
	if *l == nil {
		*l = d.buildHints(address)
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

func (d *serverDirectory) buildHints(address func(record.Server) string) []wire.ServerHint {
	l := []wire.ServerHint{}
	for name, s := range d.servers {
		if name == d.ownName || d.drainingIncarnations[name] == s.Incarnation || s.ShuttingDown || s.CatchingUp || address(s) == "" {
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
