package sim

import (
	"slices"
	"time"
)

// hint is an entry in the list of servers that clients get when they connect.
type hint struct {
	server int32
	load   int // percent of its capacity
}

// maxHints is the length of that list, as in package server.
const maxHints = 16

// directory is what servers know of each other. All servers share one, which is at most announceEvery old.
type directory struct {
	stale bool
	made  time.Duration
	all   []hint
}

// list returns the servers that accept clients, the least loaded first.
func (d *directory) list(w *world) []hint {
	if d.all != nil && (!d.stale || w.now-d.made < announceEvery) {
		return d.all
	}
	all := make([]hint, 0, len(w.servers))
	for i, s := range w.servers {
		r, x := &w.etcd.records[i], w.etcd.Directives[s.name]
		if !w.etcd.leases[i].live || x.Drain && x.Incarnation == r.Incarnation {
			continue
		}
		all = append(all, hint{int32(i), min(100, 100*r.TotalSessions()/w.set.Capacity)})
	}
	slices.SortStableFunc(all, func(a, b hint) int { return a.load - b.load })
	// The list has one more server, because it may contain the client's own.
	d.all, d.stale, d.made = all[:min(len(all), maxHints+1)], false, w.now
	return d.all
}

// mark returns what the client remembers of a server, as a pointer so that it can be changed.
func (c *client) mark(server int32) *mark {
	for i := range c.marks {
		if c.marks[i].server == server {
			return &c.marks[i]
		}
	}
	c.marks = append(c.marks, mark{server: server})
	return &c.marks[len(c.marks)-1]
}

// marked returns what the client remembers of a server.
func (c *client) marked(server int32) mark {
	for _, m := range c.marks {
		if m.server == server {
			return m
		}
	}
	return mark{}
}

// next returns the server to try now, by the rules of the Go SDK. First come servers that the last server
// has named, then those in its list, then all others.
func (c *client) next() (int32, bool) {
	now := c.w.now
	for len(c.refs) > 0 {
		a := c.refs[0]
		c.refs = c.refs[1:]
		m := c.marked(a)
		if !slices.Contains(c.tried, a) && !c.excluded(a) && m.avoidUntil <= now && m.waitFor <= now {
			return a, true
		}
	}
	fresh := c.w.fresh[:0]
	var failed, avoided []mark
	pending := false // a server has asked the client to wait
	file := func(h hint) {
		switch m := c.marked(h.server); {
		case c.excluded(h.server):
		case m.avoidUntil > now:
			if !slices.Contains(c.tried, h.server) && m.waitFor <= now {
				avoided = append(avoided, m)
			}
		case m.waitFor > now:
			pending = true
		case slices.Contains(c.tried, h.server):
		case m.failUntil > now:
			failed = append(failed, m)
		default:
			fresh = append(fresh, h)
		}
	}
	for _, h := range c.hints {
		file(h)
	}
	if len(fresh) == 0 {
		for i := range c.w.servers {
			if !slices.ContainsFunc(c.hints, func(h hint) bool { return h.server == int32(i) }) {
				file(hint{server: int32(i)})
			}
		}
	}
	c.w.fresh = fresh[:0]
	switch {
	case len(fresh) > 0:
		return c.choose(fresh), true
	case len(failed) > 0:
		return slices.MinFunc(failed, func(a, b mark) int { return int(a.failedAt - b.failedAt) }).server, true
	case len(avoided) > 0 && !pending:
		return slices.MinFunc(avoided, func(a, b mark) int { return int(a.avoidUntil - b.avoidUntil) }).server, true
	}
	return 0, false
}

// choose picks two servers at random. Of these, the one with more free capacity is more likely.
func (c *client) choose(from []hint) int32 {
	n := len(from)
	if n == 1 {
		return from[0].server
	}
	i, j := c.w.rnd.IntN(n), c.w.rnd.IntN(n-1)
	if j >= i {
		j++
	}
	a, b := 101-from[i].load, 101-from[j].load
	if c.w.rnd.IntN(a+b) < a {
		return from[i].server
	}
	return from[j].server
}

// resume returns when the next round may begin at the earliest.
func (c *client) resume() time.Duration {
	now := c.w.now
	if !slices.ContainsFunc(c.marks, func(m mark) bool {
		return m.waitFor > now && m.avoidUntil <= now && !c.excluded(m.server)
	}) {
		return now
	}
	var at time.Duration
	for i := range c.w.servers {
		if c.excluded(int32(i)) {
			continue
		}
		m := c.marked(int32(i))
		until := max(m.waitFor, m.avoidUntil)
		if until <= now {
			return now
		}
		if at == 0 || until < at {
			at = until
		}
	}
	return max(at, now)
}

// excluded reports whether an agent's client must not use a server, because there is a better one. After a
// second without a server, it may use any.
func (c *client) excluded(server int32) bool {
	if !c.agent || c.w.now-c.seeking >= time.Second {
		return false
	}
	a := c.w.agents[c.node]
	mine := a.rank(int(server), int(c.half))
	if mine == 0 {
		return false
	}
	for i := range c.w.servers {
		if a.rank(i, int(c.half)) < mine {
			return true
		}
	}
	return false
}
