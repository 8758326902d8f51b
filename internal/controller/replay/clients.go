package replay

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const clientMoveInterval = 250 * time.Millisecond

// clientModel moves the clients of heartbeat servers according to the directives of this run. In the
// recording, clients moved at other times, and the recorded server records count them. So a client that moves
// in this run, and later in the recording, must count only once.
type clientModel struct {
	serverRecords map[string]record.Server // the recorded records, by server
	// takeovers counts the clients that receivers have taken over in this run, by receiver and by the
	// incarnation that they came from. It has no incarnations from which this run moves no clients.
	takeovers map[string]map[string]record.TakeoverCounts
	// movedEarly is how many clients of an incarnation have moved in this run, but not yet in the recording.
	movedEarly map[string]int
	// leftSinceRecord is how many clients have left an incarnation since its own record was written.
	leftSinceRecord map[string]int
	moves           map[string]*directiveProgress // by server
	nextMoveAt      time.Time                     // zero while no clients move
}

// directiveProgress is a directive that a server is carrying out.
type directiveProgress struct {
	record.Directive
	toMove, moved int // how many clients should move, and how many have moved
	updatedAt     time.Time
	moveBudget    float64 // how many clients may have moved by updatedAt
}

func newClientModel() *clientModel {
	return &clientModel{
		serverRecords: map[string]record.Server{}, takeovers: map[string]map[string]record.TakeoverCounts{}, movedEarly: map[string]int{}, leftSinceRecord: map[string]int{}, moves: map[string]*directiveProgress{},
	}
}

// adaptRecorded adapts a recorded update of server records to the clients that have moved in this run.
func (c *clientModel) adaptRecorded(u core.ServerUpdate) core.ServerUpdate {
	put := make(map[string]record.Server, len(u.Put))
	for name, current := range u.Put {
		before := c.serverRecords[name]
		c.serverRecords[name] = current
		delete(c.leftSinceRecord, current.Incarnation)
		for from, taken := range current.Takeovers {
			old := record.TakeoverCounts{}
			if before.Incarnation == current.Incarnation {
				old = before.Takeovers[from]
			}
			if added := taken.Since(old).Total(); added > 0 && before.Incarnation != "" {
				c.leftSinceRecord[from] += added
				c.countRecordedMoves(name, from, old, added)
			}
		}
		put[name] = c.adaptedRecord(name)
	}
	for _, name := range u.Deleted {
		delete(c.serverRecords, name)
	}
	u.Put = put
	return u
}

// countRecordedMoves notes that n clients have moved in the recording. Clients that have already moved in
// this run aren't counted again. old are the receiver's recorded takeovers before these n.
func (c *clientModel) countRecordedMoves(to, from string, old record.TakeoverCounts, n int) {
	early, moved := c.movedEarly[from]
	if !moved {
		return
	}
	c.addTakeovers(to, from, old, record.TakeoverCounts{})
	before := min(early, n)
	c.movedEarly[from] -= before
	if n -= before; n == 0 {
		return
	}
	c.addTakeovers(to, from, old, record.TakeoverCounts{Severed: n})
	for _, m := range c.moves {
		if m.Incarnation == from {
			m.moved += n
		}
	}
}

// adaptedRecord returns the record of a server, adapted to this run.
func (c *clientModel) adaptedRecord(name string) record.Server {
	r := c.serverRecords[name]
	delta := -c.movedEarly[r.Incarnation]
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

// addTakeovers adds clients that a server has taken over in this run. old are the server's takeovers before
// this run moved any clients.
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
		n := c.adaptedRecord(server).TotalSessions()
		if m := c.moves[server]; m != nil {
			return min(n, m.toMove-m.moved)
		}
		return n
	}
	return 0
}

// applyDirective starts to carry out a directive, or changes the pace.
func (c *clientModel) applyDirective(now time.Time, e effect.PutDirective, last *judge.Result) {
	d := e.Directive
	if d.RefuseNewClients || len(d.Targets) == 0 {
		return
	}
	if m := c.moves[e.Server]; m != nil && m.Failover == d.Failover {
		m.Directive = d
		return
	}
	m := &directiveProgress{Directive: d, toMove: d.MoveCount, updatedAt: now, moveBudget: float64(d.FirstWaveSize)}
	if d.Drain {
		m.toMove = c.clientCount(e.Server, d.Incarnation)
		if !last.ServerVerdict(e.Server).MayHaveClients() { // the record of a failed server still includes clients that have left
			m.toMove -= max(c.leftSinceRecord[d.Incarnation], last.Servers[e.Server].TakeoversSinceRecordWrite)
		}
	}
	if _, known := c.movedEarly[d.Incarnation]; !known {
		c.movedEarly[d.Incarnation] = 0
	}
	c.moves[e.Server] = m
	c.nextMoveAt = now.Add(clientMoveInterval)
}

func (c *clientModel) stopDirective(server string) { delete(c.moves, server) }

// moveClients moves the next clients, and returns the records that change.
func (c *clientModel) moveClients(now time.Time, last *judge.Result) []core.Input {
	put := map[string]record.Server{}
	c.nextMoveAt = time.Time{}
	for server, m := range c.moves {
		m.moveBudget += m.Rate * now.Sub(m.updatedAt).Seconds()
		m.updatedAt = now
		left := min(m.toMove, int(m.moveBudget)) - m.moved
		if m.moved < m.toMove {
			c.nextMoveAt = now.Add(clientMoveInterval)
		}
		if left <= 0 {
			continue
		}
		splitByWeight(left, m.Targets, func(to string, count int) {
			c.movedEarly[m.Incarnation] += count
			m.moved += count
			c.addTakeovers(to, m.Incarnation, c.serverRecords[to].Takeovers[m.Incarnation], record.TakeoverCounts{Directed: count})
			put[to] = c.adaptedRecord(to)
		})
		if last.ServerVerdict(server).MayHaveClients() { // a server that is down can't update its record
			put[server] = c.adaptedRecord(server)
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
