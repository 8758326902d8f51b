package services

import (
	"slices"
	"time"
)

// minSessionReconnectDelay is added to the random wait before an Asker, a Listener or a Watch connects again.
const minSessionReconnectDelay = 500 * time.Millisecond

// asker is the state of an Asker. Its connection is client.channel.
type asker struct {
	// hasBegun is true from its first message on. isOnline is true while the application has answered the handshake of its
	// current connection.
	hasBegun, isOnline bool
	// idleDowntime is how long it has been offline without an open message, up to countedAt. The rest of its time offline
	// is in the waits of its messages.
	idleDowntime, countedAt time.Duration
}

// countDowntime must be called before isOnline changes, and before an offline Asker opens or ends a message.
func (c *client) countDowntime() {
	if c.hasBegun && !c.isOnline && len(c.open) == 0 {
		c.idleDowntime += c.sim.now - c.countedAt
	}
	c.countedAt = c.sim.now
}

// openSession connects an Asker. It gives up if the handshake has no answer in time.
func (c *client) openSession(route uint64) {
	conn := c.dial(route)
	if c.channel = conn; conn == nil {
		c.reconnectSoon()
		return
	}
	c.sim.after(c.Timeout, func() {
		if conn == c.channel && !c.isOnline {
			c.loseSession(timedOut)
		}
	})
}

// ask sends a message of an Asker, or keeps it until the session is open. The first message picks the same pod as the
// first request of a Pool does.
func (c *client) ask(r *request) {
	c.countDowntime()
	r.sentAt = c.sim.now
	c.sent, c.open = append(c.sent, r), append(c.open, r)
	if c.isOnline {
		c.transmit(r)
		return
	}
	c.sim.after(c.Timeout, func() {
		if r.conn == nil {
			c.countDowntime()
			c.end(r, timedOut)
		}
	})
	if !c.hasBegun {
		c.hasBegun = true
		c.openSession(r.route)
	}
}

// transmit writes a message to the session. Its answer is also the session's heartbeat.
func (c *client) transmit(r *request) {
	r.conn = c.channel
	r.conn.sendMessage(r)
	c.sim.after(c.Timeout, func() {
		if r.outcome == unanswered {
			c.loseSession(timedOut)
		}
	})
}

func (c *client) onSessionAnswer(r *request) {
	switch {
	case r.kind == upgradeRequest:
		c.countDowntime()
		c.isOnline = true
		for _, kept := range c.open {
			c.transmit(kept)
		}
	case r.errorStatus != r.limitStatus:
		c.end(r, gotError)
	default:
		c.end(r, answered)
	}
}

// loseSession ends the connection of an Asker. The messages that it has sent there lose their answers, and it repeats none.
func (c *client) loseSession(how outcome) {
	c.countDowntime()
	conn := c.channel
	c.channel, c.isOnline = nil, false
	for _, r := range slices.Clone(c.open) {
		if r.conn == conn {
			c.end(r, how)
		}
	}
	conn.leave()
	c.reconnectSoon()
}

// watchHeartbeat makes a Listener or a Watch give its stream up, once an event is later than its Timeout.
func (c *client) watchHeartbeat(r *request, left time.Duration) {
	c.sim.after(left, func() {
		switch left := r.nextEventAt + c.Timeout - c.sim.now; {
		case r.outcome != unanswered:
		case left > 0:
			c.watchHeartbeat(r, left)
		default:
			c.end(r, timedOut)
			r.conn.leave()
		}
	})
}

// isSession reports whether a connection is a WebSocket, or is to become one.
func (c *conn) isSession() bool {
	owner, isClient := c.caller.(*client)
	return isClient && owner.Kind.isSession()
}

// isUpgraded reports whether the application has answered the handshake of a session.
func (c *conn) isUpgraded() bool { return c.isSession() && c.bytesSent > 0 }

// sendMessage delivers a message to the pod's kernel. It is lost if a reset is on its way to the client.
func (c *conn) sendMessage(r *request) {
	if !c.isOpen {
		return
	}
	c.unreadMessages, c.lastReceiveAt = append(c.unreadMessages, r), c.pod.sim.now
	c.segmentsReceived++
	c.pod.tap.onSessionMessage(c.pod.sim.now, c.remote, requestSize, !r.client.HasOwnProtocol)
	c.receive(requestSize)
}

// readMessages reads all that a session has sent, also after a reset. The process handles these messages before its
// other tasks.
func (p *pod) readMessages(c *conn) {
	var tasks []func()
	for _, r := range c.unreadMessages {
		r.isRead, r.isDelivered = r.outcome == unanswered, true
		c.serving = r
		c.runningMessages++
		tasks = append(tasks, func() { p.handle(c, r) })
	}
	c.unreadMessages = nil
	c.owner.tasks = slices.Insert(c.owner.tasks, 0, tasks...)
}
