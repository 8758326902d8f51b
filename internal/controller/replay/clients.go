package replay

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/assess"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const clientMoveInterval = 250 * time.Millisecond

// clientModel simulates how the clients of heartbeat servers move in a replay with changed settings. The
// recorded server records already count the clients that really moved, at other times. The model makes sure
// that a client that moves in the replay, and later in the recording, is counted only once.
type clientModel struct {
	serverRecords map[string]record.Server // the latest record of each server in the recording
	// takeovers counts the clients that have moved in the replay, keyed by the receiving server and then by
	// the incarnation (server process) that they left. It omits incarnations from which the replay moves no
	// clients.
	takeovers map[string]map[string]record.TakeoverCounts
	// movedAheadOfRecording is the number of clients that have moved in the replay but not yet in the
	// recording, by the incarnation (server process) that they left.
	movedAheadOfRecording map[string]int
	// departuresSinceLastRecord is the number of clients that have left each incarnation (server process)
	// since it last wrote its server record.
	departuresSinceLastRecord map[string]int
	moves                     map[string]*directiveProgress // by server
	nextMoveAt                time.Time                     // zero while no clients move
}

// directiveProgress tracks how far a simulated server has got with an order to move its clients.
type directiveProgress struct {
	record.Directive
	clientsToMove, movedClients int // how many clients should move, and how many have moved
	updatedAt                   time.Time
	allowedMoves                float64 // the total number of moves that the rate allows up to updatedAt
}

func newClientModel() *clientModel {
	return &clientModel{
		serverRecords: map[string]record.Server{}, takeovers: map[string]map[string]record.TakeoverCounts{}, movedAheadOfRecording: map[string]int{}, departuresSinceLastRecord: map[string]int{}, moves: map[string]*directiveProgress{},
	}
}

// adaptRecordedUpdate rewrites a recorded update of server records so that it reflects the clients that have
// moved in the replay.
func (c *clientModel) adaptRecordedUpdate(u core.ServerUpdate) core.ServerUpdate {
	put := make(map[string]record.Server, len(u.Put))
	for name, current := range u.Put {
		before := c.serverRecords[name]
		c.serverRecords[name] = current
		delete(c.departuresSinceLastRecord, current.Incarnation)
		for from, taken := range current.Takeovers {
			old := record.TakeoverCounts{}
			if before.Incarnation == current.Incarnation {
				old = before.Takeovers[from]
			}
			if added := taken.IncreaseSince(old).Total(); added > 0 && before.Incarnation != "" {
				c.departuresSinceLastRecord[from] += added
				c.countRecordedMoves(name, from, old, added)
			}
		}
		put[name] = c.simulatedServerRecord(name)
	}
	for _, name := range u.Deleted {
		delete(c.serverRecords, name)
	}
	u.Put = put
	return u
}

// countRecordedMoves accounts for n clients that have moved in the recording, without counting those again
// that already moved in the replay. old holds the receiving server's recorded takeover counts from before
// this move.
func (c *clientModel) countRecordedMoves(to, from string, old record.TakeoverCounts, n int) {
	early, moved := c.movedAheadOfRecording[from]
	if !moved {
		return
	}
	c.addTakeovers(to, from, old, record.TakeoverCounts{})
	before := min(early, n)
	c.movedAheadOfRecording[from] -= before
	n -= before
	if n == 0 {
		return
	}
	c.addTakeovers(to, from, old, record.TakeoverCounts{Severed: n})
	for _, m := range c.moves {
		if m.Incarnation == from {
			m.movedClients += n
		}
	}
}

// simulatedServerRecord returns a server's recorded record, with the session and takeover counts that the
// server has in the replay.
func (c *clientModel) simulatedServerRecord(name string) record.Server {
	r := c.serverRecords[name]
	delta := -c.movedAheadOfRecording[r.Incarnation]
	if arrived := c.takeovers[name]; len(arrived) > 0 {
		r.Takeovers = maps.Clone(r.Takeovers)
		if r.Takeovers == nil {
			r.Takeovers = map[string]record.TakeoverCounts{}
		}
		for from, here := range arrived {
			delta += here.Total() - r.Takeovers[from].Total()
			r.Takeovers[from] = here
		}
	}
	if delta == 0 {
		return r
	}
	r.Sessions = maps.Clone(r.Sessions)
	if r.Sessions == nil {
		r.Sessions = map[string]int{}
	}
	largest := ""
	for presence, n := range r.Sessions {
		if n > r.Sessions[largest] || n == r.Sessions[largest] && presence < largest || largest == "" {
			largest = presence
		}
	}
	r.Sessions[largest] = max(0, r.Sessions[largest]+delta)
	return r
}

// addTakeovers counts clients that a server has taken over in the replay. old holds the server's counts from
// before the replay moved any clients.
func (c *clientModel) addTakeovers(server, from string, old, added record.TakeoverCounts) {
	if c.takeovers[server] == nil {
		c.takeovers[server] = map[string]record.TakeoverCounts{}
	}
	if here, known := c.takeovers[server][from]; known {
		old = here
	}
	c.takeovers[server][from] = old.Plus(added)
}

func (c *clientModel) clientCount(server, incarnation string) int {
	if r := c.serverRecords[server]; r.Incarnation == incarnation {
		n := c.simulatedServerRecord(server).TotalSessions()
		if m := c.moves[server]; m != nil {
			return min(n, m.clientsToMove-m.movedClients)
		}
		return n
	}
	return 0
}

// applyDirective starts to simulate an order to move a server's clients, or updates the rate and targets of
// an order in progress.
func (c *clientModel) applyDirective(now time.Time, e effect.PutDirective, last *assess.Result) {
	d := e.Directive
	if d.RefuseNewClients || len(d.Targets) == 0 {
		return
	}
	if m := c.moves[e.Server]; m != nil && m.Failover == d.Failover {
		m.Directive = d
		return
	}
	m := &directiveProgress{Directive: d, clientsToMove: d.ClientsToMove, updatedAt: now, allowedMoves: float64(d.FirstWaveSize)}
	if d.Drain {
		m.clientsToMove = c.clientCount(e.Server, d.Incarnation)
		if !last.ServerVerdict(e.Server).MayHaveClients() { // the record of a failed server still includes clients that have left
			m.clientsToMove -= max(c.departuresSinceLastRecord[d.Incarnation], last.Servers[e.Server].TakeoversSinceRecordWrite)
		}
	}
	if _, known := c.movedAheadOfRecording[d.Incarnation]; !known {
		c.movedAheadOfRecording[d.Incarnation] = 0
	}
	c.moves[e.Server] = m
	c.nextMoveAt = now.Add(clientMoveInterval)
}

func (c *clientModel) stopDirective(server string) { delete(c.moves, server) }

// moveClients moves the clients that are due to move by now, and returns updates of the affected server
// records.
func (c *clientModel) moveClients(now time.Time, last *assess.Result) []core.Input {
	put := map[string]record.Server{}
	c.nextMoveAt = time.Time{}
	for server, m := range c.moves {
		m.allowedMoves += m.ClientsPerSecond * now.Sub(m.updatedAt).Seconds()
		m.updatedAt = now
		left := min(m.clientsToMove, int(m.allowedMoves)) - m.movedClients
		if m.movedClients < m.clientsToMove {
			c.nextMoveAt = now.Add(clientMoveInterval)
		}
		if left <= 0 {
			continue
		}
		splitByWeight(left, m.Targets, func(to string, count int) {
			c.movedAheadOfRecording[m.Incarnation] += count
			m.movedClients += count
			c.addTakeovers(to, m.Incarnation, c.serverRecords[to].Takeovers[m.Incarnation], record.TakeoverCounts{Redirected: count})
			put[to] = c.simulatedServerRecord(to)
		})
		if last.ServerVerdict(server).MayHaveClients() { // a server that is down can't update its record
			put[server] = c.simulatedServerRecord(server)
		}
	}
	if len(put) == 0 {
		return nil
	}
	return []core.Input{core.ServerUpdate{Put: put}}
}

// splitByWeight divides n clients among the targets of a directive, by weight.
func splitByWeight(n int, targets []record.MoveTarget, move func(to string, count int)) {
	weights := 0
	for _, t := range targets {
		weights += t.Weight
	}
	for _, t := range targets {
		count := (n*t.Weight + weights - 1) / max(weights, 1)
		n, weights = n-count, weights-t.Weight
		if count > 0 {
			move(t.Server, count)
		}
	}
}
