package replay

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// moveEvery is how often clients move.
const moveEvery = 250 * time.Millisecond

// clients moves the clients of heartbeat servers as the directives of this run say. In the recording, clients
// moved at other times, and the recorded server records count them. So a client that moves in this run, and later
// in the recording, must count only once.
type clients struct {
	records map[string]record.Server // from the recording, by server
	// arrived counts the clients that receivers have taken over in this run, by receiver and by the
	// incarnation that they came from. It has no incarnations from which this run moves no clients.
	arrived map[string]map[string]record.TakeoverCounts
	// early is how many clients of an incarnation have moved in this run, but not yet in the recording.
	early map[string]int
	// left is how many clients have left an incarnation since its own record was written.
	left  map[string]int
	moves map[string]*move // by server
	next  time.Time        // when to move clients. Zero: none move
}

// move is a directive that a server is carrying out.
type move struct {
	record.Directive
	from, gone int // how many clients should move, and how many have
	since      time.Time
	allowed    float64 // how many may have moved at the time since
}

func newClients() *clients {
	return &clients{
		records: map[string]record.Server{}, arrived: map[string]map[string]record.TakeoverCounts{}, early: map[string]int{}, left: map[string]int{}, moves: map[string]*move{},
	}
}

// recorded adapts recorded changes to this run.
func (c *clients) recorded(u core.Servers) core.Servers {
	put := make(map[string]record.Server, len(u.Put))
	for name, now := range u.Put {
		before := c.records[name]
		c.records[name] = now
		delete(c.left, now.Incarnation)
		for from, taken := range now.Takeovers {
			old := record.TakeoverCounts{}
			if before.Incarnation == now.Incarnation {
				old = before.Takeovers[from]
			}
			if more := taken.Since(old).Total(); more > 0 && before.Incarnation != "" {
				c.left[from] += more
				c.again(name, from, old, more)
			}
		}
		put[name] = c.record(name)
	}
	for _, name := range u.Deleted {
		delete(c.records, name)
	}
	u.Put = put
	return u
}

// again records that n clients have moved in the recording. Some of them may have moved in this run before,
// and these don't count again. old are the clients that moved earlier.
func (c *clients) again(to, from string, old record.TakeoverCounts, n int) {
	early, moved := c.early[from]
	if !moved {
		return
	}
	c.arrive(to, from, old, record.TakeoverCounts{})
	before := min(early, n)
	c.early[from] -= before
	if n -= before; n == 0 {
		return
	}
	c.arrive(to, from, old, record.TakeoverCounts{Severed: n})
	for _, m := range c.moves {
		if m.Incarnation == from {
			m.gone += n
		}
	}
}

// record returns the record of a server, adapted to this run.
func (c *clients) record(name string) record.Server {
	r := c.records[name]
	more := -c.early[r.Incarnation]
	if arrived := c.arrived[name]; len(arrived) > 0 {
		r.Takeovers = maps.Clone(r.Takeovers)
		if r.Takeovers == nil {
			r.Takeovers = map[string]record.TakeoverCounts{}
		}
		for from, here := range arrived {
			more += here.Total() - r.Takeovers[from].Total()
			r.Takeovers[from] = here
		}
	}
	if more == 0 {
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
	r.Sessions[largest] = max(0, r.Sessions[largest]+more)
	return r
}

// arrive adds clients that a server has taken over in this run. old are those that it had taken over before
// this run moved any.
func (c *clients) arrive(at, from string, old, more record.TakeoverCounts) {
	if c.arrived[at] == nil {
		c.arrived[at] = map[string]record.TakeoverCounts{}
	}
	if here, known := c.arrived[at][from]; known {
		old = here
	}
	c.arrived[at][from] = old.Plus(more)
}

// on returns how many clients a server has.
func (c *clients) on(server, incarnation string) int {
	if r := c.records[server]; r.Incarnation == incarnation {
		n := c.record(server).TotalSessions()
		if m := c.moves[server]; m != nil {
			return min(n, m.from-m.gone)
		}
		return n
	}
	return 0
}

// direct starts to carry out a directive, or changes the pace.
func (c *clients) direct(now time.Time, e effect.PutDirective, last *judge.Result) {
	d := e.Directive
	if d.RefuseNewClients || len(d.Targets) == 0 {
		return
	}
	if m := c.moves[e.Server]; m != nil && m.Failover == d.Failover {
		m.Directive = d
		return
	}
	m := &move{Directive: d, from: d.MoveCount, since: now, allowed: float64(d.FirstWaveSize)}
	if d.Drain {
		m.from = c.on(e.Server, d.Incarnation)
		if !last.Verdict(e.Server).MayHaveClients() { // its record still counts clients that have left
			m.from -= max(c.left[d.Incarnation], last.Servers[e.Server].TakenOverSinceWrite)
		}
	}
	if _, known := c.early[d.Incarnation]; !known {
		c.early[d.Incarnation] = 0
	}
	c.moves[e.Server] = m
	c.next = now.Add(moveEvery)
}

func (c *clients) stop(server string) { delete(c.moves, server) }

// move moves the next clients, and returns the records that change.
func (c *clients) move(now time.Time, last *judge.Result) []core.Input {
	put := map[string]record.Server{}
	c.next = time.Time{}
	for server, m := range c.moves {
		m.allowed += m.Rate * now.Sub(m.since).Seconds()
		m.since = now
		left := min(m.from, int(m.allowed)) - m.gone
		if m.gone < m.from {
			c.next = now.Add(moveEvery)
		}
		if left <= 0 {
			continue
		}
		share(left, m.Targets, func(to string, some int) {
			c.early[m.Incarnation] += some
			m.gone += some
			c.arrive(to, m.Incarnation, c.records[to].Takeovers[m.Incarnation], record.TakeoverCounts{Directed: some})
			put[to] = c.record(to)
		})
		if last.Verdict(server).MayHaveClients() { // otherwise it can't write its record
			put[server] = c.record(server)
		}
	}
	if len(put) == 0 {
		return nil
	}
	return []core.Input{core.Servers{Put: put}}
}

// share divides n clients among the targets of a directive, by weight.
func share(n int, targets []record.MoveTarget, move func(to string, some int)) {
	weights := 0
	for _, t := range targets {
		weights += t.Weight
	}
	for _, t := range targets {
		some := (n*t.Weight + weights - 1) / max(weights, 1)
		n, weights = n-some, weights-t.Weight
		if some > 0 {
			move(t.Server, some)
		}
	}
}
