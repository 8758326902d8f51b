// Package drain decides which clients a server sends to other servers, and when. It follows
// the controller's directives, which say how many clients must go, and at which rate. Package
// server tells the clients.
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
	// MoveEvery is the time between two groups of clients that are told to use other servers.
	MoveEvery = 50 * time.Millisecond
	// SearchEvery is how often a drain looks for clients that it has missed.
	SearchEvery = time.Second
	// Every directive has a number from 1 to maxNumber. ServerEnds is the number for a server
	// that shuts down.
	maxNumber  = 1<<16 - 2
	ServerEnds = maxNumber + 1
)

// Client is a client that may be told to use another server.
type Client struct {
	// Connection is nil if the client has none. The server then tells the client when it sends a
	// datagram.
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

// Move is a Client that the server must now tell to use another server.
type Move struct {
	Client
	// Target is the server to use. Targets are all servers that the directive allows.
	Target  record.MoveTarget
	Targets []record.MoveTarget
	// By is the number of the directive.
	By uint16
}

// Drain follows the directives for one server. It is safe for concurrent use.
type Drain struct {
	// Wake receives a value when there is a new directive.
	Wake chan struct{}
	// standing is the number of the current directive if it moves clients; 0: none. It changes
	// while mu is held.
	standing atomic.Uint32

	mu sync.Mutex // guards what follows
	// term is the highest term of a leader that was seen. Directives of earlier leaders are
	// ignored.
	term    int64
	current *record.Directive
	number  uint16 // of the last directive
	pace    pace
	choice  choice
	told    int
	done    bool
	// left has the clients of the last search that weren't told yet.
	left     []Client
	searched time.Time
	// away has the clients that were told to go, if all clients must go.
	away map[record.SessionKey]*sentAway
}

// New returns a Drain without a directive.
func New() *Drain { return &Drain{Wake: make(chan struct{}, 1)} }

// Follow takes the current directive; nil: there is none.
func (d *Drain) Follow(now time.Time, directive *record.Directive) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case directive == nil:
		d.current, d.left, d.away = nil, nil, nil
		d.standing.Store(0)
		return
	case directive.Term < d.term:
		return
	}
	d.term = directive.Term
	if d.current == nil || d.current.Failover != directive.Failover {
		d.pace = pace{credit: float64(directive.FirstWaveSize), at: now}
		d.told, d.done, d.left, d.searched = 0, false, nil, time.Time{}
		d.choice = choice{}
		d.number = d.number%maxNumber + 1
	} else if directive.Drain != d.current.Drain || directive.MoveCount > d.current.MoveCount {
		d.done = false
	}
	d.current = directive
	if directive.RefuseNewClients {
		d.standing.Store(0)
	} else {
		d.standing.Store(uint32(d.number))
	}
	if !directive.Drain {
		d.away = nil
	}
	timing.Wake(d.Wake)
}

// Rewound is called after the store was restored from a backup. Terms are revisions of the
// store, so those seen before are meaningless now.
func (d *Drain) Rewound() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.term = 0
}

// Stands reports whether the directive with this number still applies. If it doesn't, the clients
// that it has told to go may stay.
func (d *Drain) Stands(by uint16) bool { return by != 0 && uint32(by) == d.standing.Load() }

// Refuge returns the server for a new client if all clients must go. Otherwise it returns false.
// The Target may be empty.
func (d *Drain) Refuge() (record.MoveTarget, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current == nil || !d.current.Drain {
		return record.MoveTarget{}, false
	}
	return d.choice.next(d.current.Targets), true
}

// RetryAfter returns when a new client may try again if new clients are refused, and 0 if they
// aren't. random is from 0 to 1, and differs from client to client, so that they don't all return
// at once.
func (d *Drain) RetryAfter(random float64) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current == nil || !d.current.RefuseNewClients {
		return 0
	}
	after := time.Duration(max(d.current.RetryAfter, 1)) * time.Millisecond
	return after + time.Duration(random*float64(after))
}

// Heard notes that a client without a connection was told to go.
func (d *Drain) Heard(now time.Time, key record.SessionKey) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current != nil && d.current.Drain {
		d.note(now, key)
	}
}

// Progress returns the drain's progress for the server's record; nil: there is no drain.
func (d *Drain) Progress() *record.DrainProgress {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.current == nil || d.current.RefuseNewClients {
		return nil
	}
	return &record.DrainProgress{Failover: d.current.Failover, Redirected: d.told, Done: d.done}
}

// Next returns the clients that the server must now tell to go. It calls search to find
// clients: all of them if everyone is true, otherwise those that a failover may move.
func (d *Drain) Next(now time.Time, search func(everyone bool) []Client) []Move {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.look(now, search)
	if !d.moves() {
		return nil
	}
	due := d.pace.due(now, d.current.Rate)
	if !d.current.Drain {
		due = min(due, d.current.MoveCount-d.told)
	}
	var moves []Move
	for len(moves) < due && len(d.left) > 0 {
		c := d.left[0]
		d.left = d.left[1:]
		if c.Connection != nil && c.Connection.Leaving() || d.leftAlone(now, c) {
			continue
		}
		if d.current.Drain && c.Connection != nil { // Heard notes clients without a connection
			d.note(now, c.key())
		}
		moves = append(moves, Move{c, d.choice.next(d.current.Targets), d.current.Targets, d.number})
	}
	d.told += len(moves)
	d.pace.credit -= float64(len(moves))
	if !d.current.Drain && d.told >= d.current.MoveCount {
		d.done = true
	}
	return moves
}

// moves reports whether the server must tell clients to go. The caller holds mu.
func (d *Drain) moves() bool {
	return d.current != nil && !d.current.RefuseNewClients && (!d.done || d.current.Drain)
}

// look searches for clients if none are left. The caller holds mu, which look releases during
// the search, because event loops call Refuge and must not wait.
func (d *Drain) look(now time.Time, search func(everyone bool) []Client) {
	if !d.moves() || len(d.left) > 0 || !d.searched.IsZero() && now.Sub(d.searched) < SearchEvery {
		return
	}
	number, everyone := d.number, d.current.Drain
	d.mu.Unlock()
	found := search(everyone)
	d.mu.Lock()
	if d.current == nil || d.number != number {
		return // the directive has changed
	}
	d.left, d.searched = slices.DeleteFunc(found, func(c Client) bool { return d.leftAlone(now, c) }), now
	if len(d.left) == 0 {
		d.done = true // if all clients must go, clients that connect later are still told to go
	}
}
