package heartbeats

import (
	"slices"
	"time"
)

// serverListEntry is an entry in the list of servers that clients get when they connect.
type serverListEntry struct {
	server      int32
	loadPercent int // load as a percentage of the server's capacity
}

// maxServerListLength is how many servers a client's list has at most, as in package server.
const maxServerListLength = 16

// serverListCache caches the list of servers that clients receive when they connect. All simulated servers
// share one cache, which is at most recordWriteInterval out of date.
type serverListCache struct {
	stale   bool
	builtAt time.Duration
	servers []serverListEntry
}

// list returns the servers that accept clients, the least loaded first.
func (d *serverListCache) list(cl *simCluster) []serverListEntry {
	if d.servers != nil && (!d.stale || cl.now-d.builtAt < recordWriteInterval) {
		return d.servers
	}
	all := make([]serverListEntry, 0, len(cl.servers))
	for i, s := range cl.servers {
		r, x := &cl.etcd.serverRecords[i], cl.etcd.Directives[s.name]
		if !cl.etcd.leases[i].isActive || x.Drain && x.Incarnation == r.Incarnation {
			continue
		}
		all = append(all, serverListEntry{int32(i), min(100, 100*r.TotalSessions()/cl.cfg.MaxClientsPerServer)})
	}
	slices.SortStableFunc(all, func(a, b serverListEntry) int { return a.loadPercent - b.loadPercent })
	// Keep one extra entry, because the list may contain the client's own server.
	d.servers, d.stale, d.builtAt = all[:min(len(all), maxServerListLength+1)], false, cl.now
	return d.servers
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

// nextServer returns the next server to dial, by the rules of the Go SDK: first the redirect targets, then
// the servers in knownServers, then all others.
func (c *simClient) nextServer() (int32, bool) {
	now := c.cluster.now
	for len(c.redirectTargets) > 0 {
		a := c.redirectTargets[0]
		c.redirectTargets = c.redirectTargets[1:]
		m := c.backoffFor(a)
		if !slices.Contains(c.triedServers, a) && !c.isServerExcluded(a) && m.avoidUntil <= now && m.retryAt <= now {
			return a, true
		}
	}
	fresh := c.cluster.serverListScratch[:0]
	var failed, avoided []serverBackoff
	pending := false // a server has asked the client to wait
	classify := func(h serverListEntry) {
		switch m := c.backoffFor(h.server); {
		case c.isServerExcluded(h.server):
		case m.avoidUntil > now:
			if !slices.Contains(c.triedServers, h.server) && m.retryAt <= now {
				avoided = append(avoided, m)
			}
		case m.retryAt > now:
			pending = true
		case slices.Contains(c.triedServers, h.server):
		case m.deprioritizedUntil > now:
			failed = append(failed, m)
		default:
			fresh = append(fresh, h)
		}
	}
	for _, h := range c.knownServers {
		classify(h)
	}
	if len(fresh) == 0 {
		for i := range c.cluster.servers {
			if !slices.ContainsFunc(c.knownServers, func(h serverListEntry) bool { return h.server == int32(i) }) {
				classify(serverListEntry{server: int32(i)})
			}
		}
	}
	c.cluster.serverListScratch = fresh[:0]
	switch {
	case len(fresh) > 0:
		return c.pickServerByTwoChoices(fresh), true
	case len(failed) > 0:
		return slices.MinFunc(failed, func(a, b serverBackoff) int { return int(a.dialFailedAt - b.dialFailedAt) }).server, true
	case len(avoided) > 0 && !pending:
		return slices.MinFunc(avoided, func(a, b serverBackoff) int { return int(a.avoidUntil - b.avoidUntil) }).server, true
	}
	return 0, false
}

// pickServerByTwoChoices draws two servers at random and returns one. The server with more free capacity is more likely.
func (c *simClient) pickServerByTwoChoices(from []serverListEntry) int32 {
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

// nextDialRoundAt returns when the next round of connection attempts may begin at the earliest.
func (c *simClient) nextDialRoundAt() time.Duration {
	now := c.cluster.now
	if !slices.ContainsFunc(c.serverBackoffs, func(m serverBackoff) bool {
		return m.retryAt > now && m.avoidUntil <= now && !c.isServerExcluded(m.server)
	}) {
		return now
	}
	var at time.Duration
	for i := range c.cluster.servers {
		if c.isServerExcluded(int32(i)) {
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

// isServerExcluded reports whether an agent's client must skip a server because a better-ranked server
// exists. After one second without a connection, the client may use any server.
func (c *simClient) isServerExcluded(server int32) bool {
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
