package sim

import (
	"slices"
	"time"
)

// serverHint is an entry in the list of servers that clients get when they connect.
type serverHint struct {
	server      int32
	loadPercent int // load as a percentage of the server's capacity
}

// maxHints is how many servers a client's list has at most, as in package server.
const maxHints = 16

// hintCache is what servers know of each other. All servers share one, which is at most recordWriteInterval old.
type hintCache struct {
	stale   bool
	builtAt time.Duration
	hints   []serverHint
}

// list returns the servers that accept clients, the least loaded first.
func (d *hintCache) list(cl *simCluster) []serverHint {
	if d.hints != nil && (!d.stale || cl.now-d.builtAt < recordWriteInterval) {
		return d.hints
	}
	all := make([]serverHint, 0, len(cl.servers))
	for i, s := range cl.servers {
		r, x := &cl.etcd.serverRecords[i], cl.etcd.Directives[s.name]
		if !cl.etcd.leases[i].live || x.Drain && x.Incarnation == r.Incarnation {
			continue
		}
		all = append(all, serverHint{int32(i), min(100, 100*r.TotalSessions()/cl.cfg.Capacity)})
	}
	slices.SortStableFunc(all, func(a, b serverHint) int { return a.loadPercent - b.loadPercent })
	// Keep one extra entry, because the list may contain the client's own server.
	d.hints, d.stale, d.builtAt = all[:min(len(all), maxHints+1)], false, cl.now
	return d.hints
}

// backoffEntry returns the client's entry for a server, so that the caller can change it. It adds a missing
// entry.
func (c *simClient) backoffEntry(server int32) *serverBackoff {
	for i := range c.serverBackoffs {
		if c.serverBackoffs[i].server == server {
			return &c.serverBackoffs[i]
		}
	}
	c.serverBackoffs = append(c.serverBackoffs, serverBackoff{server: server})
	return &c.serverBackoffs[len(c.serverBackoffs)-1]
}

// backoffFor returns a copy of the client's entry for a server, or the zero value.
func (c *simClient) backoffFor(server int32) serverBackoff {
	for _, m := range c.serverBackoffs {
		if m.server == server {
			return m
		}
	}
	return serverBackoff{}
}

// nextServer returns the server to try now, by the rules of the Go SDK: first the redirect targets, then the
// servers in the client's hints, then all others.
func (c *simClient) nextServer() (int32, bool) {
	now := c.cluster.now
	for len(c.redirectTargets) > 0 {
		a := c.redirectTargets[0]
		c.redirectTargets = c.redirectTargets[1:]
		m := c.backoffFor(a)
		if !slices.Contains(c.triedServers, a) && !c.isExcluded(a) && m.avoidUntil <= now && m.retryAt <= now {
			return a, true
		}
	}
	fresh := c.cluster.hintScratch[:0]
	var failed, avoided []serverBackoff
	pending := false // a server has asked the client to wait
	classify := func(h serverHint) {
		switch m := c.backoffFor(h.server); {
		case c.isExcluded(h.server):
		case m.avoidUntil > now:
			if !slices.Contains(c.triedServers, h.server) && m.retryAt <= now {
				avoided = append(avoided, m)
			}
		case m.retryAt > now:
			pending = true
		case slices.Contains(c.triedServers, h.server):
		case m.failedUntil > now:
			failed = append(failed, m)
		default:
			fresh = append(fresh, h)
		}
	}
	for _, h := range c.hints {
		classify(h)
	}
	if len(fresh) == 0 {
		for i := range c.cluster.servers {
			if !slices.ContainsFunc(c.hints, func(h serverHint) bool { return h.server == int32(i) }) {
				classify(serverHint{server: int32(i)})
			}
		}
	}
	c.cluster.hintScratch = fresh[:0]
	switch {
	case len(fresh) > 0:
		return c.pickOfTwo(fresh), true
	case len(failed) > 0:
		return slices.MinFunc(failed, func(a, b serverBackoff) int { return int(a.failedAt - b.failedAt) }).server, true
	case len(avoided) > 0 && !pending:
		return slices.MinFunc(avoided, func(a, b serverBackoff) int { return int(a.avoidUntil - b.avoidUntil) }).server, true
	}
	return 0, false
}

// pickOfTwo draws two servers at random and returns one. The server with more free capacity is more likely.
func (c *simClient) pickOfTwo(from []serverHint) int32 {
	n := len(from)
	if n == 1 {
		return from[0].server
	}
	i, j := c.cluster.rnd.IntN(n), c.cluster.rnd.IntN(n-1)
	if j >= i {
		j++
	}
	a, b := 101-from[i].loadPercent, 101-from[j].loadPercent
	if c.cluster.rnd.IntN(a+b) < a {
		return from[i].server
	}
	return from[j].server
}

// nextRoundAt returns when the next round of connection attempts may begin at the earliest.
func (c *simClient) nextRoundAt() time.Duration {
	now := c.cluster.now
	if !slices.ContainsFunc(c.serverBackoffs, func(m serverBackoff) bool {
		return m.retryAt > now && m.avoidUntil <= now && !c.isExcluded(m.server)
	}) {
		return now
	}
	var at time.Duration
	for i := range c.cluster.servers {
		if c.isExcluded(int32(i)) {
			continue
		}
		m := c.backoffFor(int32(i))
		until := max(m.retryAt, m.avoidUntil)
		if until <= now {
			return now
		}
		if at == 0 || until < at {
			at = until
		}
	}
	return max(at, now)
}

// isExcluded reports whether an agent's client must not use a server, because there is a better one. After a
// second without a server, it may use any.
func (c *simClient) isExcluded(server int32) bool {
	if !c.isAgent || c.cluster.now-c.disconnectedAt >= time.Second {
		return false
	}
	a := c.cluster.agents[c.node]
	mine := a.rankServer(int(server), int(c.sessionIndex))
	if mine == 0 {
		return false
	}
	for i := range c.cluster.servers {
		if a.rankServer(i, int(c.sessionIndex)) < mine {
			return true
		}
	}
	return false
}
