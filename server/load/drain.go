// Package load measures and limits the load of a heartbeat server: its response times, new connections and memory.
//
// A Drain decides which clients the server redirects to other servers, and when. It follows the controller's directives,
// which set the number of clients to move and the rate. Package server sends the redirects.
package load

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// MoveEvery is the time between two batches of redirects.
	MoveEvery = 50 * time.Millisecond
	// SearchEvery is the shortest time between two scans of the server's sessions for clients that still need
	// a redirect.
	SearchEvery = time.Second
	// Directives are numbered from 1 to maxDirectiveNumber. ServerEnds is a reserved number for redirects
	// that are caused by the server's shutdown, not by a directive.
	maxDirectiveNumber = 1<<16 - 2
	ServerEnds         = maxDirectiveNumber + 1
)

// DrainedClient is a client that can be redirected to another server.
type DrainedClient struct {
	// Connection is nil if the client has no connection. The server then redirects the client in the answer
	// to its next datagram.
	Connection Connection
	Class      *session.Class
	ID         string
	Arrival    uint64
}

// Connection is a connection to a client.
type Connection interface {
	// Leaving reports whether the client is being disconnected already.
	Leaving() bool
}

func (c DrainedClient) key() record.SessionKey {
	return record.SessionKey{Namespace: c.Class.Namespace, Presence: c.Class.Presence, Client: c.ID}
}

// Move is a DrainedClient that the server must now redirect to another server.
type Move struct {
	DrainedClient
	// Target is the server that the client should move to. Targets lists all servers that the client may move
	// to.
	Target  record.MoveTarget
	Targets []record.MoveTarget
	// By is the number of the directive that causes the move.
	By uint16
}

// Drain carries out the controller's directives to move clients away from one server. It is safe for
// concurrent use.
type Drain struct {
	// Wake receives a value when there is a new directive.
	Wake chan struct{}
	// activeDirectiveNumber is the number of the current directive, or 0 if there is no directive that moves
	// clients. It is written with mu held, and may be read without mu.
	activeDirectiveNumber atomic.Uint32

	mu sync.Mutex // guards the fields below
	// highestLeaderTerm is the highest leader election term seen in a directive. Directives with a lower term
	// come from a former leader, and are ignored.
	highestLeaderTerm   int64
	directive           *record.Directive
	lastDirectiveNumber uint16
	redirectLimiter     redirectRateLimiter
	targetPicker        weightedRoundRobin
	redirectedCount     int
	isDirectiveDone     bool
	// clientsToRedirect holds the clients that the last scan found and that haven't been redirected yet.
	clientsToRedirect []DrainedClient
	lastClientScanAt  time.Time
	// redirectedClients tracks the clients that were redirected, to recognize those that come back. It is
	// used only while the server is being drained of all its clients.
	redirectedClients map[record.SessionKey]*redirectedClient
}

// NewDrain returns a Drain without a directive.
func NewDrain() *Drain { return &Drain{Wake: make(chan struct{}, 1)} }

// Follow makes the Drain carry out a new directive from the controller. A nil directive stops the drain.
func (d *Drain) Follow(now time.Time, directive *record.Directive) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case directive == nil:
		d.directive, d.clientsToRedirect, d.redirectedClients = nil, nil, nil
		d.activeDirectiveNumber.Store(0)
		return
	case directive.LeaderTerm < d.highestLeaderTerm:
		return
	}
	d.highestLeaderTerm = directive.LeaderTerm
	if d.directive == nil || d.directive.Failover != directive.Failover {
		d.redirectLimiter = redirectRateLimiter{tokens: float64(directive.FirstWaveSize), refilledAt: now}
		d.redirectedCount, d.isDirectiveDone, d.clientsToRedirect, d.lastClientScanAt = 0, false, nil, time.Time{}
		d.targetPicker = weightedRoundRobin{}
		d.lastDirectiveNumber = d.lastDirectiveNumber%maxDirectiveNumber + 1
	} else if directive.Drain != d.directive.Drain || directive.ClientsToMove > d.directive.ClientsToMove {
		d.isDirectiveDone = false
	}
	d.directive = directive
	if directive.RefuseNewClients {
		d.activeDirectiveNumber.Store(0)
	} else {
		d.activeDirectiveNumber.Store(uint32(d.lastDirectiveNumber))
	}
	if !directive.Drain {
		d.redirectedClients = nil
	}
	timing.Wake(d.Wake)
}

// ResetTerm forgets the highest leader election term that the Drain has seen. Call it after the store was
// restored from a backup. Terms are store revisions, so terms from before the restore can't be compared with
// later ones.
func (d *Drain) ResetTerm() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.highestLeaderTerm = 0
}

// IsDirectiveActive reports whether the directive with this number still applies. If it doesn't, the clients
// that it has redirected may stay.
func (d *Drain) IsDirectiveActive(number uint16) bool {
	return number != 0 && uint32(number) == d.activeDirectiveNumber.Load()
}

// MovesClients reports whether there is a directive that moves clients.
func (d *Drain) MovesClients() bool { return d.activeDirectiveNumber.Load() != 0 }

// RedirectTarget returns the server to which a connecting client should be redirected while this server is
// being drained of all its clients. It returns false at all other times. The target is empty if the directive
// names no usable server.
func (d *Drain) RedirectTarget() (record.MoveTarget, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.directive == nil || !d.directive.Drain {
		return record.MoveTarget{}, false
	}
	return d.targetPicker.next(d.directive.Targets), true
}

// RetryAfter returns how long a new client must wait if the directive refuses new clients, and otherwise 0.
// random is a jitter from 0 to 1 that differs for each client, so that clients don't all return at once.
func (d *Drain) RetryAfter(random float64) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.directive == nil || !d.directive.RefuseNewClients {
		return 0
	}
	after := time.Duration(max(d.directive.RetryAfterMillis, 1)) * time.Millisecond
	return after + time.Duration(random*float64(after))
}

// MarkRedirected records that a client that uses only UDP has been sent its redirect.
func (d *Drain) MarkRedirected(now time.Time, key record.SessionKey) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.directive != nil && d.directive.Drain {
		d.trackRedirect(now, key)
	}
}

// Progress returns how far the drain has got, for publication in the server's record. It returns nil if there
// is no drain.
func (d *Drain) Progress() *record.DrainProgress {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.directive == nil || d.directive.RefuseNewClients {
		return nil
	}
	return &record.DrainProgress{Failover: d.directive.Failover, RedirectedClients: d.redirectedCount, Done: d.isDirectiveDone}
}

// Next returns the clients that the server must redirect now. It calls search to find clients: all clients if
// includeAll is true, and otherwise only those that a failover may move.
func (d *Drain) Next(now time.Time, search func(includeAll bool) []DrainedClient) []Move {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refillClientsToRedirect(now, search)
	if !d.shouldMoveClients() {
		return nil
	}
	allowed := d.redirectLimiter.allowedRedirects(now, d.directive.ClientsPerSecond)
	if !d.directive.Drain {
		allowed = min(allowed, d.directive.ClientsToMove-d.redirectedCount)
	}
	var moves []Move
	for len(moves) < allowed && len(d.clientsToRedirect) > 0 {
		c := d.clientsToRedirect[0]
		d.clientsToRedirect = d.clientsToRedirect[1:]
		if c.Connection != nil && c.Connection.Leaving() || d.hasNoOtherServer(now, c) {
			continue
		}
		if d.directive.Drain && c.Connection != nil { // a client without a connection is tracked later, by MarkRedirected
			d.trackRedirect(now, c.key())
		}
		moves = append(moves, Move{c, d.targetPicker.next(d.directive.Targets), d.directive.Targets, d.lastDirectiveNumber})
	}
	d.redirectedCount += len(moves)
	d.redirectLimiter.tokens -= float64(len(moves))
	if !d.directive.Drain && d.redirectedCount >= d.directive.ClientsToMove {
		d.isDirectiveDone = true
	}
	return moves
}

// shouldMoveClients reports whether the directive still requires redirects. The caller holds mu.
func (d *Drain) shouldMoveClients() bool {
	return d.directive != nil && !d.directive.RefuseNewClients && (!d.isDirectiveDone || d.directive.Drain)
}

// refillClientsToRedirect scans for more clients if clientsToRedirect is empty. The caller must hold mu. The
// lock is released during the scan, so that event loops don't block in RedirectTarget.
func (d *Drain) refillClientsToRedirect(now time.Time, search func(includeAll bool) []DrainedClient) {
	if !d.shouldMoveClients() || len(d.clientsToRedirect) > 0 || !d.lastClientScanAt.IsZero() && now.Sub(d.lastClientScanAt) < SearchEvery {
		return
	}
	number, includeAll := d.lastDirectiveNumber, d.directive.Drain
	d.mu.Unlock()
	found := search(includeAll)
	d.mu.Lock()
	if d.directive == nil || d.lastDirectiveNumber != number {
		return // the directive has changed during the search
	}
	d.clientsToRedirect, d.lastClientScanAt = slices.DeleteFunc(found, func(c DrainedClient) bool { return d.hasNoOtherServer(now, c) }), now
	if len(d.clientsToRedirect) == 0 {
		d.isDirectiveDone = true // if the server is being drained of all clients, scanning continues for clients that connect later
	}
}
