package server

import (
	"cmp"
	"slices"
	"sync"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// maxHints limits how many other servers the server names to a client.
const maxHints = 16

// directory has what a server knows about the other servers.
type directory struct {
	self string

	mu       sync.Mutex
	servers  map[string]record.Server
	draining map[string]string // the incarnations that accept no clients, by server

	// The fields below are computed when they are needed, and are nil until then.

	mqtt, http []wire.ServerHint
	webSocket  map[string]string // the addresses for WebSocket, by those for MQTT
}

// update takes changes of the servers' records.
func (d *directory) update(u record.WatchUpdate[string, record.Server]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	apply(&d.servers, u, func(s record.Server) record.Server { return s })
	d.mqtt, d.http, d.webSocket = nil, nil, nil
}

// direct takes changes of the directives.
func (d *directory) direct(u record.WatchUpdate[string, record.Directive]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	apply(&d.draining, u, func(x record.Directive) string {
		if !x.Drain && !x.RefuseNewClients {
			return ""
		}
		return x.Incarnation
	})
	d.mqtt, d.http = nil, nil
}

func apply[V, W any](m *map[string]W, u record.WatchUpdate[string, V], f func(V) W) {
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
func (d *directory) hints() []wire.ServerHint {
	return d.cached(&d.mqtt, func(s record.Server) string { return s.Address })
}

// hintsByHTTP is hints for clients without MQTT.
func (d *directory) hintsByHTTP() []wire.ServerHint {
	return d.cached(&d.http, func(s record.Server) string { return s.HTTPAddress })
}

func (d *directory) cached(l *[]wire.ServerHint, address func(record.Server) string) []wire.ServerHint {
	d.mu.Lock()
	defer d.mu.Unlock()
	if *l == nil {
		*l = d.list(address)
	}
	return *l
}

// byWebSocket returns the servers that WebSocket clients can reach, with the addresses for them.
func (d *directory) byWebSocket(servers []wire.ServerHint) []wire.ServerHint {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.webSocket == nil {
		d.webSocket = map[string]string{}
		for _, s := range d.servers {
			d.webSocket[s.Address] = s.WebSocketAddress
		}
	}
	var l []wire.ServerHint
	for _, h := range servers {
		if a := d.webSocket[h.Address]; a != "" {
			l = append(l, wire.ServerHint{Address: a, Load: h.Load})
		}
	}
	return l
}

func (d *directory) list(address func(record.Server) string) []wire.ServerHint {
	l := []wire.ServerHint{}
	for name, s := range d.servers {
		if name == d.self || d.draining[name] == s.Incarnation || s.ShuttingDown || s.CatchingUp || address(s) == "" {
			continue
		}
		load := 100 * s.TotalSessions() / max(s.Capacity, 1)
		l = append(l, wire.ServerHint{Address: address(s), Load: min(load, 100)})
	}
	slices.SortFunc(l, func(a, b wire.ServerHint) int {
		return cmp.Or(cmp.Compare(a.Load, b.Load), cmp.Compare(a.Address, b.Address))
	})
	return l[:min(len(l), maxHints)]
}
