package heartbeats

import (
	"slices"
	"time"
)

// These limits on searches for another server have the same values as in package client.
const (
	maxQuickSearches = 2
	minSearchBackoff = 2 * time.Minute
	maxSilence       = 12 * time.Second
)

// lateConn is the connection to a late server, which a client keeps while it searches for another one.
type lateConn struct {
	version uint32 // the client's stateVersion while it was online on this connection
	// headStartEnd is when late answers begin to end the search.
	headStartEnd time.Duration
	// connectSentTo lists the servers that have received a CONNECT, and so may take the session over.
	connectSentTo []int32
	// isStaying is true if the search has ended, and the client only waits for the answers to its CONNECTs.
	isStaying bool
}

// searchBudget limits how often late answers make a client search for another server.
type searchBudget struct {
	searches                                  int
	nextSearchAt, latePeriodEnd, lastAnswerAt time.Duration
}

// noteAnswer restores the budget once answers have been in time for a while.
func (b *searchBudget) noteAnswer(now time.Duration, isTimely bool) {
	b.lastAnswerAt = now
	switch {
	case !isTimely:
		b.latePeriodEnd = now + minSearchBackoff
	case now >= b.latePeriodEnd:
		b.searches, b.nextSearchAt = 0, 0
	}
}

// connVersion identifies the connection that carries the client's heartbeats.
func (c *simClient) connVersion() uint32 {
	if c.lateConn != nil {
		return c.lateConn.version
	}
	return c.stateVersion
}

// searchOrLeave reacts to too many late answers.
func (c *simClient) searchOrLeave() {
	if !c.cfg.keepsLateConn {
		c.leaveServer(disconnectAckTimeout)
		return
	}
	now, b := c.cluster.now, &c.searchBudget
	if now < b.nextSearchAt && now-max(b.lastAnswerAt, c.unackedHeartbeatTimes[0]) < maxSilence {
		c.setAckDeadline(now + c.cfg.ackTimeout)
		return
	}
	b.searches++
	if b.searches >= maxQuickSearches {
		b.nextSearchAt = now + minSearchBackoff + time.Duration(c.cluster.rnd.Int64N(int64(minSearchBackoff)))
	}
	c.lateConn = &lateConn{version: c.stateVersion, headStartEnd: now + min(c.cfg.ackTimeout, parallelDialDelay)}
	c.leaveServer(disconnectAckTimeout)
}

// handleAnswerOnLateConn ends the search. After a late answer, healthy servers keep their head start.
func (c *simClient) handleAnswerOnLateConn(isTimely bool) {
	l := c.lateConn
	if isTimely || c.cluster.now >= l.headStartEnd {
		c.stay()
		return
	}
	c.cluster.scheduleAfter(l.headStartEnd-c.cluster.now, func() {
		if c.lateConn == l {
			c.stay()
		}
	})
}

// stay returns to the late connection, as soon as no CONNECT awaits its answer.
func (c *simClient) stay() {
	l := c.lateConn
	c.dialingServers = slices.DeleteFunc(c.dialingServers, func(server int32) bool { return !slices.Contains(l.connectSentTo, server) })
	l.isStaying = true
	if len(c.dialingServers) > 0 {
		return
	}
	unacked := c.unackedHeartbeatTimes
	c.setState(clientOnline)
	c.stateVersion, c.unackedHeartbeatTimes, c.disconnectReason, c.redirected = l.version, unacked, disconnectReasonUnknown, false
	if len(unacked) > 0 {
		c.setAckDeadline(c.cluster.now + c.cfg.ackTimeout)
	}
}

// sendConnect sends a CONNECT on a new connection. With TLS, a client that has given up never does.
func (c *simClient) sendConnect(s *simServer, version uint32) {
	if c.cluster.cfg.TLS && (c.stateVersion != version || !slices.Contains(c.dialingServers, int32(s.id))) {
		return
	}
	if l := c.lateConn; l != nil {
		l.connectSentTo = append(l.connectSentTo, int32(s.id))
	}
	s.handleConnect(c, version)
}
