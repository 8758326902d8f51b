package services

import (
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// catchUpDelay is the time from the end of one request until the client sends its pending request.
	catchUpDelay = 50 * time.Millisecond
	// maxReconnectDelay limits the random wait before a Stream or a Channel connects again.
	maxReconnectDelay = time.Second
)

// client is one client of the Service. Its requests are due at times that don't depend on any answer, so
// they are the same in the twin.
type client struct {
	Clients
	sim                       *simulation
	index                     int
	requestRandom, dialRandom *rand.Rand

	// sent has all requests that the client has sent, by rising number. open has the unanswered ones.
	sent, open []*request
	// dueCount is how many requests have been due, including the skipped ones.
	dueCount int
	// pending is the request that is due, but that the client can't send yet. If the next request becomes due first,
	// it replaces this one, which is then skipped.
	pending *request
	idle    []*conn
	// channel is the connection of a Channel or an Asker, or nil while it waits to connect again.
	channel *conn
	lastPod *pod
	asker
}

func (s *simulation) addClient(group Clients) *client {
	i := len(s.clients)
	c := &client{
		Clients:       group,
		sim:           s,
		index:         i,
		requestRandom: newRandom(s.world.Seed, forRequests, i),
		dialRandom:    newRandom(s.world.Seed, forReconnects, i),
	}
	s.clients = append(s.clients, c)
	return c
}

func (c *client) start() {
	first := scale(c.Every, c.requestRandom.Float64())
	switch {
	case c.Kind.isStream():
		c.sim.after(first, c.connect)
		return
	case c.Kind == Channel:
		c.connect()
	}
	if c.Every > 0 {
		c.sim.after(first, c.onRequestDue)
	}
}

// connect opens a stream, a Channel or the session of an Asker.
func (c *client) connect() {
	route := c.dialRandom.Uint64()
	if c.Kind == Asker {
		c.openSession(route)
		return
	}
	if c.Kind.isStream() {
		c.dueCount++
		c.send(&request{client: c, kind: streamRequest, number: c.dueCount, route: route, compute: c.Compute})
		return
	}
	c.channel = c.dial(route)
	if c.channel == nil {
		c.reconnectSoon()
	}
}

func (c *client) reconnectSoon() {
	delay := scale(maxReconnectDelay, c.dialRandom.Float64())
	if c.Kind.hasHeartbeat() {
		delay += minSessionReconnectDelay
	}
	c.sim.after(delay, c.connect)
}

// dial returns nil if the Service has no endpoint.
func (c *client) dial(route uint64) *conn {
	to := c.sim.service.pick(route, c.lastPod)
	if c.StartsOnVictim && c.lastPod == nil {
		to = c.sim.victim()
	} else if c.StartsInTurn && c.lastPod == nil {
		to = c.sim.pods[c.index%len(c.sim.pods)]
	}
	if to == nil {
		return nil
	}
	c.lastPod = to
	conn := c.sim.dial(addressOf(clientNetwork, c.index), to, c)
	conn.route = route
	return conn
}

func (c *client) onRequestDue() {
	if c.sim.now >= c.sim.world.Duration {
		return
	}
	c.dueCount++
	r := &request{
		client:     c,
		kind:       usualRequest,
		number:     c.dueCount,
		route:      c.requestRandom.Uint64(),
		compute:    c.Compute,
		wait:       c.Wait,
		closesConn: c.Kind == Fresh,
	}
	if c.Varies {
		r.compute, r.wait = scale(c.Compute, c.requestRandom.ExpFloat64()), scale(c.Wait, c.requestRandom.ExpFloat64())
	}
	if c.Limit.Percent > 0 && c.requestRandom.IntN(100) < c.Limit.Percent {
		r.limitStatus, r.compute, r.wait = c.Limit.Status, 0, 0
	}
	gap := c.Every
	if c.Kind != Channel {
		gap = scale(gap, 0.5+c.requestRandom.Float64())
	}
	c.sim.after(gap, c.onRequestDue)
	c.failUnsentCall()
	c.pending = r
	c.sendPending()
}

// failUnsentCall fails the pending request of a Channel that has had no connection for it. A client skips a request
// without harm only while it waits for an earlier one.
func (c *client) failUnsentCall() {
	if r := c.pending; r != nil && c.Kind == Channel && len(c.open)+len(c.idle) == 0 {
		r.sentAt, c.sent, c.pending = c.sim.now, append(c.sent, r), nil
		c.end(r, refused)
	}
}

// sendPending sends the pending request, unless the client has too many open, or is a Channel without an idle
// connection.
func (c *client) sendPending() {
	if r := c.pending; r != nil && len(c.open) < max(c.Concurrency, 1) && (c.Kind != Channel || len(c.idle) > 0) {
		c.pending = nil
		c.send(r)
	}
}

func (c *client) send(r *request) {
	if c.Kind == Asker {
		c.ask(r)
		return
	}
	r.sentAt, r.nextEventAt = c.sim.now, c.sim.now
	if c.Kind.hasHeartbeat() && len(c.sent) > 0 { // the client has had no service since its last stream ended
		r.waited = c.sim.now - c.sent[len(c.sent)-1].endedAt
	}
	c.sent, c.open = append(c.sent, r), append(c.open, r)
	r.conn = c.takeIdleConn()
	switch {
	case r.conn == nil:
		r.conn = c.dial(r.route)
		if r.conn == nil {
			c.end(r, refused)
		}
	case r.conn.isOpen, r.conn.relay != nil:
		r.conn.send(r)
	default: // the connection has ended while it was idle, and the client hasn't noticed
		c.end(r, wasReset)
	}
	if c.Kind.hasHeartbeat() {
		c.watchHeartbeat(r, c.Timeout)
	} else if c.Timeout > 0 {
		c.sim.after(c.Timeout, func() {
			if r.outcome == unanswered {
				c.end(r, timedOut)
				r.conn.leave()
			}
		})
	}
}

// takeIdleConn returns the idle connection that was used last, or nil. It closes those that it finds to be older
// than MaxConnAge.
func (c *client) takeIdleConn() *conn {
	for len(c.idle) > 0 {
		last := c.idle[len(c.idle)-1]
		c.idle = c.idle[:len(c.idle)-1]
		if c.MaxConnAge == 0 || c.sim.now-last.dialedAt < c.MaxConnAge {
			return last
		}
		last.leave()
	}
	return nil
}

// openRequestOn returns the unanswered request of a connection, or nil.
func (c *client) openRequestOn(conn *conn) *request {
	if i := slices.IndexFunc(c.open, func(r *request) bool { return r.conn == conn }); i >= 0 {
		return c.open[i]
	}
	return nil
}

func (c *client) onConnected(conn *conn) {
	if c.Kind == Asker {
		conn.send(&request{client: c, kind: upgradeRequest, compute: c.Compute})
		return
	}
	if r := c.openRequestOn(conn); r != nil {
		conn.send(r)
		return
	}
	c.idle = append(c.idle, conn)
}

func (c *client) onAnswer(conn *conn, r *request) {
	now := c.sim.now
	if r.firstAnswerAt == 0 {
		r.firstAnswerAt = now
	}
	if r.kind == streamRequest {
		r.waited, r.nextEventAt = r.waited+max(0, now-r.nextEventAt), now+c.Every
		return
	}
	if c.Kind == Asker {
		c.onSessionAnswer(r)
		return
	}
	if conn.isDraining {
		conn.leave()
	} else if !r.closesConn && conn.pod.kind() != SyncWorkers { // a sync worker says "Connection: close"
		c.idle = append(c.idle, conn)
	}
	if r.errorStatus != r.limitStatus {
		c.end(r, gotError)
		return
	}
	c.end(r, answered)
}

func (c *client) onLost(conn *conn) {
	if c.Kind == Asker {
		c.loseSession(wasReset)
		return
	}
	if r := c.openRequestOn(conn); r != nil && conn.wasRefused {
		c.end(r, refused)
	} else if r != nil {
		c.end(r, wasReset)
	} else if c.Kind != KeptAlive {
		c.idle = remove(c.idle, conn)
	}
	if conn == c.channel {
		c.channel = nil
		c.reconnectSoon()
	}
}

// onGoAway makes a Channel connect again at once. Its open request stays on the old connection.
func (c *client) onGoAway(conn *conn) {
	if conn != c.channel {
		return
	}
	if c.openRequestOn(conn) == nil {
		c.idle = remove(c.idle, conn)
		conn.leave()
	}
	c.connect()
}

// onRefused makes a Channel repeat the request that a GOAWAY has refused, if its new connection is free.
func (c *client) onRefused(conn *conn) {
	switch r := c.openRequestOn(conn); {
	case r == nil:
	case c.channel == nil, c.openRequestOn(c.channel) != nil:
		c.end(r, refused)
	default:
		r.conn, c.idle = c.channel, nil
		if r.conn.isOpen {
			r.conn.send(r)
		}
	}
}

// end notes the outcome of a request, and goes on with the next.
func (c *client) end(r *request, how outcome) {
	c.open = remove(c.open, r)
	r.finish(how, c.sim.now)
	if r.hasFailed() {
		c.sim.note("client %d (%s): %s after %.1f s", c.index, c.Kind, how, (r.endedAt - r.sentAt).Seconds())
	}
	if c.Kind.isStream() {
		c.reconnectSoon()
	} else if c.pending != nil {
		c.sim.after(catchUpDelay, c.sendPending)
	}
}

func remove[T comparable](list []T, item T) []T {
	return slices.DeleteFunc(list, func(other T) bool { return other == item })
}
