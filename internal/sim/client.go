package sim

import (
	"math"
	"slices"
	"time"
)

// leaveReason is why a client left its last server. The client reports it to the next server.
type leaveReason uint8

const (
	leftUnknown leaveReason = iota
	leftLate
	leftBroken
	leftDirected
)

type clientState uint8

const (
	clientWaiting clientState = iota
	clientDialling
	clientOnline
)

// clientConfig has the settings that all clients, or all agents, have in common.
type clientConfig struct {
	interval, ackTimeout   time.Duration
	jitter                 float64       // each interval varies at random by up to this share
	maxMisses              int           // late answers in a row until the client leaves
	avoidFor               time.Duration // how long a client avoids a server that it has left
	minBackoff, maxBackoff time.Duration
	leaseDuration          time.Duration // silence after which a server declares the client offline
}

func (c *clientConfig) computeLease(grace time.Duration) {
	declared := max(math.Ceil(c.interval.Seconds()*(1+c.jitter)-1e-6), 1)
	c.leaseDuration = time.Duration(declared*1.5*float64(time.Second)) + grace
}

// simClient follows the rules of the Go SDK in package client, but without a goroutine and with little
// memory. Agents use such clients to send their reports.
type simClient struct {
	cluster  *simCluster
	id       int32
	cfg      *clientConfig
	location int
	// The next fields are only set for the two clients of an agent, which have the sessionIndex 0 and 1.
	isAgent            bool
	node, sessionIndex int32
	agentProcess       *simProcess

	state clientState
	// stateVersion changes with state, so that events for an earlier state can be ignored.
	stateVersion      uint32
	server            int32 // the current or last server. -1: none
	connectedInstance int   // the instance of the client's server. See simCluster.serverOfInstance
	connectedAt       time.Duration
	leaveReason       leaveReason

	// What the client knows about servers. See nextServer.
	redirectTargets []int32 // servers that a redirect has told the client to try first
	hints           []serverHint
	serverBackoffs  []serverBackoff
	triedServers    []int32 // servers tried in the current round of connection attempts
	dialingServers  []int32
	nextAttemptAt   time.Duration
	failedRounds    int           // number of rounds of connection attempts without success
	disconnectedAt  time.Duration // when the client left its last server

	// Heartbeats.
	unansweredSentAt []time.Duration // when heartbeats without an answer were sent, the oldest first
	ackDeadline      time.Duration   // when the next answer counts as late. 0: no answer is expected
	missedAcks       int
	missForgiven     bool // one late answer didn't count, because the client itself was late

	// What servers and etcd know about the client.
	sessionInstance    int           // instance of the server that has the session. 0: none
	sessionSlot        int32         // index in the sessions of the server that has the session. -1: none
	lastHeartbeatAt    time.Duration // when the server with the session last heard from the client
	connectCount       int32         // how often the client has connected
	countedByInstances []int         // the server instances that count the client's session
	ownerInEtcd        int           // instance of the server that has the session according to etcd
	offline            bool
	redirected         bool // the client's server has asked it to use another server

	moveCount         int
	movedAt           time.Duration
	wasOnFailedServer bool
}

// serverBackoff holds the times until which a client doesn't use a server. Times in the past have no effect.
type serverBackoff struct {
	server                                     int32
	avoidUntil, failedAt, failedUntil, retryAt time.Duration
}

// These are the events of a client.
const (
	eventClientHeartbeat = iota
	eventClientAckDeadline
	eventClientRetry
	eventClientNextAttempt // another connection attempt begins while one is still running
	eventClientDialTimeout // a connection attempt times out. Bits 32 and up of the argument are the server
)

// These settings for connection attempts have the same values as in package client.
const (
	maxParallelDials = 3
	dialInterval     = 2500 * time.Millisecond
)

func (c *simClient) handle(kind int, arg int64) {
	if uint32(arg) != c.stateVersion {
		return
	}
	if c.agentProcess != nil && !c.agentProcess.runOrDefer(c, kind, arg) {
		return
	}
	switch kind {
	case eventClientHeartbeat:
		c.scheduleHeartbeat()
		c.sendHeartbeat()
	case eventClientAckDeadline:
		c.handleAckTimeout()
	case eventClientRetry:
		c.triedServers = c.triedServers[:0]
		c.dialNextServer()
	case eventClientNextAttempt:
		if c.cluster.now == c.nextAttemptAt {
			c.dialNextServer()
		}
	case eventClientDialTimeout:
		c.handleDialFailed(int32(arg >> 32))
	}
}

// deferIfSuspended reports whether the client is part of an agent that can't run now. In that case, retry is called as
// soon as the agent runs.
func (c *simClient) deferIfSuspended(retry func()) bool {
	return c.agentProcess != nil && !c.agentProcess.runOrDefer(funcHandler(retry), 0, 0)
}

func (c *simClient) lastDialedServer() int32 { return c.triedServers[len(c.triedServers)-1] }

func (c *simClient) scheduleHeartbeat() {
	share := 1 + c.cfg.jitter*(2*c.cluster.rnd.Float64()-1)
	c.cluster.scheduleAt(c.cluster.now+time.Duration(float64(c.cfg.interval)*share), c, eventClientHeartbeat, int64(c.stateVersion))
}

// sendHeartbeat sends a heartbeat. If nothing is wrong, it handles the answer at once, to save events.
func (c *simClient) sendHeartbeat() {
	s, cl := c.cluster.servers[c.server], c.cluster
	if len(c.unansweredSentAt) == 0 && cl.net.isLossless() && s.instance == c.connectedInstance && s.isResponsive() && c.sessionInstance == s.instance && s.tryFastPath(costPing) {
		c.lastHeartbeatAt = cl.now
		c.missedAcks, c.missForgiven = 0, false
		return
	}
	c.unansweredSentAt = append(c.unansweredSentAt, cl.now)
	if c.ackDeadline == 0 {
		c.setAckDeadline(cl.now + c.cfg.ackTimeout)
	}
	version, instance := c.stateVersion, c.connectedInstance
	cl.sendTCP(c.location, s.location, nil, func() { s.handleHeartbeat(c, version, instance) }) // the kernel sends the heartbeat even if the client closes the connection
}

func (c *simClient) setAckDeadline(t time.Duration) {
	c.ackDeadline = t
	c.cluster.scheduleAt(t, c, eventClientAckDeadline, int64(c.stateVersion))
}

// handleHeartbeat receives a heartbeat. instance is the server instance to which the client connected.
func (s *simServer) handleHeartbeat(c *simClient, version uint32, instance int) {
	switch {
	case s.instance == instance && !s.isResponsive():
		s.deferUntilResponsive(func() { s.handleHeartbeat(c, version, instance) })
	case s.instance != instance || c.sessionInstance != s.instance:
		if c.stateVersion == version {
			c.resetConnection(s)
		}
	case c.stateVersion != version: // the client has closed the connection since, but its heartbeat counts
		c.lastHeartbeatAt = s.cluster.now
	default:
		s.processPacket(costPing, func() bool { return c.stateVersion == version }, func() {
			c.lastHeartbeatAt = s.cluster.now
			s.cluster.sendTCP(s.location, c.location, func() bool { return c.stateVersion == version }, func() { c.handleHeartbeatAck(version) })
		})
	}
}

// handleHeartbeatAck receives the answer to a heartbeat. A late answer doesn't reset the number of late answers.
func (c *simClient) handleHeartbeatAck(version uint32) {
	if c.stateVersion != version || c.state != clientOnline || len(c.unansweredSentAt) == 0 || c.deferIfSuspended(func() { c.handleHeartbeatAck(version) }) {
		return
	}
	if c.cluster.now-c.unansweredSentAt[0] <= c.cfg.ackTimeout {
		c.missedAcks, c.missForgiven = 0, false
	}
	c.unansweredSentAt = c.unansweredSentAt[1:]
	c.ackDeadline = 0
	if len(c.unansweredSentAt) > 0 {
		c.setAckDeadline(c.unansweredSentAt[0] + c.cfg.ackTimeout)
	}
}

// handleAckTimeout counts a late answer. After maxMisses of them in a row, the client leaves its server.
func (c *simClient) handleAckTimeout() {
	if c.state != clientOnline || c.ackDeadline == 0 || c.cluster.now < c.ackDeadline {
		return
	}
	if c.cluster.now-c.ackDeadline > c.cfg.ackTimeout/2 && !c.missForgiven {
		c.missForgiven, c.ackDeadline = true, 0
		c.sendHeartbeat()
		return
	}
	c.missedAcks++
	c.ackDeadline = 0
	if c.missedAcks >= c.cfg.maxMisses {
		c.leaveServer(leftLate)
		return
	}
	c.sendHeartbeat()
}

// redirect asks the client to use another server. to is that server, or -1 for any.
func (c *simClient) redirect(s *simServer, to int) {
	version := c.stateVersion
	s.sendAfter(s.answerDelay, func() {
		c.cluster.sendTCP(s.location, c.location, func() bool { return c.stateVersion == version }, func() {
			if c.stateVersion != version || c.state != clientOnline {
				return
			}
			c.redirectTargets = c.redirectTargets[:0]
			if to >= 0 {
				c.redirectTargets = append(c.redirectTargets, int32(to))
				c.backoffEntry(int32(to)).avoidUntil = 0
			}
			c.leaveServer(leftDirected)
		})
	})
}

// resetConnection sends the client a TCP reset from the server's node.
func (c *simClient) resetConnection(s *simServer) {
	version := c.stateVersion
	c.cluster.sendTCP(s.location, c.location, func() bool { return c.stateVersion == version }, func() { c.handleConnBroken(int32(s.id), version) })
}

// handleConnBroken is called when the client's connection to a server is closed.
func (c *simClient) handleConnBroken(server int32, version uint32) {
	if c.stateVersion != version || c.deferIfSuspended(func() { c.handleConnBroken(server, version) }) {
		return
	}
	switch c.state {
	case clientOnline:
		c.redirectTargets = c.redirectTargets[:0]
		c.leaveServer(leftBroken)
	case clientDialling:
		c.handleDialFailed(server)
	}
}

func (c *simClient) leaveServer(why leaveReason) {
	c.leaveReason = why
	c.backoffEntry(c.server).avoidUntil = c.cluster.now + c.cfg.avoidFor
	c.triedServers = c.triedServers[:0]
	c.disconnectedAt = c.cluster.now
	if c.cluster.now-c.connectedAt >= c.cfg.maxBackoff {
		c.failedRounds = 0
	}
	if c.failedRounds == 0 {
		c.failedRounds = 1
		c.dialNextServer()
		return
	}
	c.waitForNextRound()
}

func (c *simClient) waitForNextRound() {
	c.setState(clientWaiting)
	c.cluster.scheduleAt(c.nextRoundAt()+c.backoff(), c, eventClientRetry, int64(c.stateVersion))
	c.failedRounds++
}

func (c *simClient) backoff() time.Duration {
	ceiling := c.cfg.maxBackoff
	if c.failedRounds < 30 {
		ceiling = min(ceiling, c.cfg.minBackoff<<c.failedRounds)
	}
	return time.Duration(c.cluster.rnd.Int64N(int64(ceiling)))
}

func (c *simClient) setState(s clientState) {
	c.stateVersion++
	c.state = s
	c.unansweredSentAt, c.ackDeadline, c.missedAcks, c.missForgiven, c.dialingServers = nil, 0, 0, false, nil
}

// detachSession removes the session from the server that has it.
func (c *simClient) detachSession() {
	if c.sessionSlot < 0 || c.sessionInstance == 0 {
		return
	}
	if s := c.cluster.liveServerOf(c.sessionInstance); s != nil {
		last := s.sessions[len(s.sessions)-1]
		s.sessions[c.sessionSlot], last.sessionSlot = last, c.sessionSlot
		s.sessions = s.sessions[:len(s.sessions)-1]
	}
	c.sessionInstance, c.sessionSlot = 0, -1
}

// dialNextServer tries the next server. If there is none and no attempt is running, the round of attempts has
// failed.
func (c *simClient) dialNextServer() {
	if len(c.dialingServers) == maxParallelDials {
		return
	}
	to, ok := c.nextServer()
	if !ok {
		if len(c.dialingServers) == 0 {
			c.waitForNextRound()
		}
		return
	}
	if c.state != clientDialling {
		c.setState(clientDialling)
	}
	c.triedServers, c.dialingServers = append(c.triedServers, to), append(c.dialingServers, to)
	every := min(dialInterval, max(2*c.cfg.ackTimeout, time.Second))
	every <<= min(max(c.failedRounds-1, 0), 2)
	if c.nextAttemptAt = 0; len(c.dialingServers) < maxParallelDials {
		c.nextAttemptAt = c.cluster.now + every
		c.cluster.scheduleAt(c.nextAttemptAt, c, eventClientNextAttempt, int64(c.stateVersion))
	}
	version, s := c.stateVersion, c.cluster.servers[to]
	c.cluster.scheduleAt(c.cluster.now+maxParallelDials*every, c, eventClientDialTimeout, int64(version)|int64(to)<<32)
	if wait := c.cluster.sharedCPUs.schedule(c.cluster.now, costNewConnection); wait > 0 {
		c.cluster.scheduleAfter(wait, func() { c.sendSYN(s, version, synRTO) })
		return
	}
	c.sendSYN(s, version, synRTO)
}

// endAttempt ends the attempt to connect to a server. It returns false if the attempt has already ended.
func (c *simClient) endAttempt(server int32) bool {
	i := slices.Index(c.dialingServers, server)
	if i < 0 {
		return false
	}
	c.dialingServers = slices.Delete(c.dialingServers, i, i+1)
	return true
}

// sendSYN opens a TCP connection. It tries again until the client gives up.
func (c *simClient) sendSYN(s *simServer, version uint32, rto time.Duration) {
	cl := c.cluster
	if c.stateVersion != version || !slices.Contains(c.dialingServers, int32(s.id)) {
		return
	}
	if !cl.packetArrives(c.location, s.location) || !cl.packetArrives(s.location, c.location) {
		cl.scheduleAfter(rto, func() { c.sendSYN(s, version, 2*rto) })
		return
	}
	trip := cl.packetLatency(c.location, s.location)
	if s.dead {
		cl.scheduleAfter(2*trip, func() { c.handleConnBroken(int32(s.id), version) })
		return
	}
	cl.scheduleAfter(2*trip, func() {
		cl.sendTCP(c.location, s.location, func() bool { return c.stateVersion == version }, func() {
			if s.dead {
				c.resetConnection(s)
				return
			}
			s.handleConnect(c, version)
		})
	})
}

// sendConnack sends the server's answer to a CONNECT.
func (c *simClient) sendConnack(s *simServer, version uint32, a connack) {
	instance := s.instance
	c.cluster.sendTCP(s.location, c.location, func() bool { return c.stateVersion == version }, func() {
		if c.stateVersion != version || c.state != clientDialling || c.deferIfSuspended(func() { c.sendConnack(s, version, a) }) {
			return
		}
		if !c.endAttempt(int32(s.id)) {
			return
		}
		if !a.refused {
			c.handleConnected(s, instance)
			return
		}
		m := c.backoffEntry(int32(s.id))
		if a.retryAfter > 0 {
			m.retryAt = c.cluster.now + a.retryAfter
		} else {
			m.failedAt, m.failedUntil = c.cluster.now, c.cluster.now+c.cfg.avoidFor
			if a.redirectTo >= 0 {
				c.redirectTargets = append(c.redirectTargets, int32(a.redirectTo))
			}
		}
		c.dialNextServer()
	})
}

func (c *simClient) handleConnected(s *simServer, instance int) {
	c.setState(clientOnline)
	if c.sessionInstance != instance && s.instance == instance {
		s.attachSession(c) // a parallel attempt gave another server the session, and the client closes that connection
	}
	if !c.isAgent && c.server != int32(s.id) {
		c.cluster.checker.noteClientMoved(c, s)
	}
	c.server, c.connectedInstance, c.connectedAt, c.leaveReason, c.redirected = int32(s.id), instance, c.cluster.now, leftUnknown, false
	c.redirectTargets = c.redirectTargets[:0]
	c.hints = c.cluster.hints.list(c.cluster)
	c.serverBackoffs = slices.DeleteFunc(c.serverBackoffs, func(m serverBackoff) bool {
		return m.server == c.server || max(m.avoidUntil, m.failedUntil, m.retryAt) <= c.cluster.now
	})
	c.scheduleHeartbeat()
	c.sendHeartbeat()
	if c.agentProcess != nil {
		c.cluster.agents[c.node].onSessionConnected(int(c.sessionIndex))
	}
}

// handleDialFailed ends an attempt to which the server hasn't answered, and tries the next server.
func (c *simClient) handleDialFailed(server int32) {
	if !c.endAttempt(server) {
		return
	}
	m := c.backoffEntry(server)
	m.failedAt, m.failedUntil = c.cluster.now, c.cluster.now+c.cfg.avoidFor
	c.dialNextServer()
}

// declareOffline marks the client offline in etcd. Simulated clients never end, so this is normally a mistake
// of Rollcall. It isn't one if the client may have been unable to connect: some server was unreachable for it
// during its lease, or no healthy server accepted clients.
func (c *simClient) declareOffline() {
	c.offline = true
	cl := c.cluster
	if c.isAgent {
		cl.etcd.putAgentSession(int(c.node), int(c.sessionIndex), c.ownerInEtcd, true)
		return
	}
	cut := cl.now-cl.networkHealedAt < c.cfg.leaseDuration || cl.checker.unservedWithin(c.cfg.leaseDuration)
	for _, s := range cl.servers {
		cut = cut || !s.dead && (cl.isPartitioned(c.location, s.location) || cl.isPartitioned(s.location, c.location))
	}
	if cut {
		cl.checker.offlineClients++
		return
	}
	cl.checker.falseOfflineClients++
	cl.checker.noteViolation(PropertyNoFalseOffline, "a running client is marked offline")
}
