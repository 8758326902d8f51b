// Package drain decides which clients a server redirects to other servers, and when. It follows the
// controller's directives, which set the number of clients to move and the rate. Package server sends the
// redirects.
package drain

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
	// SearchEvery is how often a drain looks for clients that it has missed.
	SearchEvery = time.Second
	// Directives are numbered from 1 to maxDirectiveNumber. ServerEnds is a reserved number for redirects
	// that are caused by the server's shutdown, not by a directive.
	maxDirectiveNumber = 1<<16 - 2
	ServerEnds         = maxDirectiveNumber + 1
)

// Client is a client that can be redirected to another server.
type Client struct {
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

func (c Client) key() record.SessionKey {
	return record.SessionKey{Namespace: c.Class.Namespace, Presence: c.Class.Presence, Client: c.ID}
}

// Move is a Client that the server must now redirect to another server.
type Move struct {
	Client
	// Target is the server to use. Targets are all servers that the directive allows.
	Target  record.MoveTarget
	Targets []record.MoveTarget
	// By is the number of the directive that causes the move.
	By uint16
}

// Drain follows the directives for one server. It is safe for concurrent use.
type Drain struct {
	// Wake receives a value when there is a new directive.
	Wake chan struct{}
	// activeNumber is the number of the current directive if that directive moves clients; 0: none. Writers
	// hold mu.
	activeNumber atomic.Uint32

	mu sync.Mutex // guards the fields below
	// highestTerm is the highest leader term seen so far. Directives of earlier leaders are ignored.
	highestTerm  int64
	directive    *record.Directive
	lastNumber   uint16 // the number of the last directive
	pacer        movePacer
	targetPicker weightedRoundRobin
	movedClients int
	isDone       bool
	// pendingClients are the clients from the last search that weren't redirected yet.
	pendingClients []Client
	lastSearchAt   time.Time
	// redirected tracks the clients that were redirected. It is used only during a full drain.
	redirected map[record.SessionKey]*redirectedClient
}

// New returns a Drain without a directive.
func New() *Drain { return &Drain{Wake: make(chan struct{}, 1)} }

// Follow sets the current directive; nil: there is none.
func (d *Drain) Follow(now time.Time, directive *record.Directive) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case directive == nil:
		d.directive, d.pendingClients, d.redirected = nil, nil, nil
		d.activeNumber.Store(0)
		return
	case directive.Term < d.highestTerm:
		return
	}
	d.highestTerm = directive.Term
	if d.directive == nil || d.directive.Failover != directive.Failover {
		d.pacer = movePacer{credit: float64(directive.FirstWaveSize), updatedAt: now}
		d.movedClients, d.isDone, d.pendingClients, d.lastSearchAt = 0, false, nil, time.Time{}
		d.targetPicker = weightedRoundRobin{}
		d.lastNumber = d.lastNumber%maxDirectiveNumber + 1
	} else if directive.Drain != d.directive.Drain || directive.MoveCount > d.directive.MoveCount {
		d.isDone = false
	}
	d.directive = directive
	if directive.RefuseNewClients {
		d.activeNumber.Store(0)
	} else {
		d.activeNumber.Store(uint32(d.lastNumber))
	}
	if !directive.Drain {
		d.redirected = nil
	}
	timing.Wake(d.Wake)
}

// ResetTerm forgets the highest leader term. Call it after the store was restored from a backup: terms are
// revisions of the store, so earlier terms are meaningless then.
func (d *Drain) ResetTerm() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.highestTerm = 0
}

// IsDirectiveActive reports whether the directive with this number still applies. If it doesn't, the clients
// that it has redirected may stay.
func (d *Drain) IsDirectiveActive(number uint16) bool {
	return number != 0 && uint32(number) == d.activeNumber.Load()
}

// RedirectTarget returns the server to which a new client is redirected during a full drain. Without a full
// drain, it returns false. The Target may be empty.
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
	after := time.Duration(max(d.directive.RetryAfter, 1)) * time.Millisecond
	return after + time.Duration(random*float64(after))
}

// MarkRedirected records that a client without a connection has received its redirect.
func (d *Drain) MarkRedirected(now time.Time, key record.SessionKey) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.directive != nil && d.directive.Drain {
		d.trackRedirect(now, key)
	}
}

// Progress returns the drain's progress for the server's record; nil: there is no drain.
func (d *Drain) Progress() *record.DrainProgress {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.directive == nil || d.directive.RefuseNewClients {
		return nil
	}
	return &record.DrainProgress{Failover: d.directive.Failover, Redirected: d.movedClients, Done: d.isDone}
}

// Next returns the clients that the server must redirect now. It calls search to find clients: all clients if
// includeAll is true, and otherwise only those that a failover may move.
func (d *Drain) Next(now time.Time, search func(includeAll bool) []Client) []Move {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refillPendingClients(now, search)
	if !d.shouldMoveClients() {
		return nil
	}
	allowed := d.pacer.allowedMoves(now, d.directive.Rate)
	if !d.directive.Drain {
		allowed = min(allowed, d.directive.MoveCount-d.movedClients)
	}
	var moves []Move
	for len(moves) < allowed && len(d.pendingClients) > 0 {
		c := d.pendingClients[0]
		d.pendingClients = d.pendingClients[1:]
		if c.Connection != nil && c.Connection.Leaving() || d.isStranded(now, c) {
			continue
		}
		if d.directive.Drain && c.Connection != nil { // a client without a connection is tracked later, by MarkRedirected
			d.trackRedirect(now, c.key())
		}
		moves = append(moves, Move{c, d.targetPicker.next(d.directive.Targets), d.directive.Targets, d.lastNumber})
	}
	d.movedClients += len(moves)
	d.pacer.credit -= float64(len(moves))
	if !d.directive.Drain && d.movedClients >= d.directive.MoveCount {
		d.isDone = true
	}
	return moves
}

// shouldMoveClients reports whether the directive still requires redirects. The caller holds mu.
func (d *Drain) shouldMoveClients() bool {
	return d.directive != nil && !d.directive.RefuseNewClients && (!d.isDone || d.directive.Drain)
}

// refillPendingClients searches for clients if none are pending. The caller holds mu. The method releases mu
// during the search, because event loops call RedirectTarget and must not wait.
func (d *Drain) refillPendingClients(now time.Time, search func(includeAll bool) []Client) {
	if !d.shouldMoveClients() || len(d.pendingClients) > 0 || !d.lastSearchAt.IsZero() && now.Sub(d.lastSearchAt) < SearchEvery {
		return
	}
	number, includeAll := d.lastNumber, d.directive.Drain
	d.mu.Unlock()
	found := search(includeAll)
	d.mu.Lock()
	if d.directive == nil || d.lastNumber != number {
		return // the directive has changed during the search
	}
	d.pendingClients, d.lastSearchAt = slices.DeleteFunc(found, func(c Client) bool { return d.isStranded(now, c) }), now
	if len(d.pendingClients) == 0 {
		d.isDone = true // a full drain still redirects clients that connect later
	}
}
