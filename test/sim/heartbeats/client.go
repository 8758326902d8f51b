package heartbeats

import (
	"math"
	"slices"
	"time"
)

// disconnectReason is the reason why a client left its previous server. The client reports the reason to its
// next server.
type disconnectReason uint8

const (
	disconnectReasonUnknown disconnectReason = iota
	disconnectAckTimeout
	disconnectConnBroken
	disconnectRedirected
)

type clientState uint8

const (
	clientWaitingToReconnect clientState = iota
	clientDialling
	clientOnline
	clientDead
)

// clientConfig has the settings that all clients, or all agents, have in common.
type clientConfig struct {
	heartbeatInterval, ackTimeout time.Duration
	heartbeatJitter               float64       // each heartbeat interval varies at random by up to this fraction
	maxMissedAcks                 int           // number of consecutive late acknowledgements after which the client leaves its server
	serverAvoidDuration           time.Duration // how long a client avoids a server that it has left
	minBackoff, maxBackoff        time.Duration
	leaseDuration                 time.Duration // how long a client may be silent before its server declares it offline
	keepsLateConn                 bool          // see ClusterConfig.KeepLateConnections
}

func (c *clientConfig) setLeaseDuration(grace time.Duration) {
	declared := max(math.Ceil(c.heartbeatInterval.Seconds()*(1+c.heartbeatJitter)-1e-6), 1)
	c.leaseDuration = time.Duration(declared*1.5*float64(time.Second)) + grace
}

// simClient follows the rules of the Go SDK in package client, but without a goroutine and with little
// memory. Agents use such clients to send their reports.
type simClient struct {
	cluster         *simCluster
	id              int32
	cfg             *clientConfig
	networkLocation int
	// The next fields are set only if the client belongs to an agent. Each agent has two clients, with
	// sessionIndex 0 and 1.
	isAgent            bool
	node, sessionIndex int32
	agentProcess       *simProcess

	state clientState
	// stateVersion changes with state, so that events for an earlier state can be ignored.
	stateVersion            uint32
	highestStateVersion     uint32 // differs from stateVersion after the client has returned to its lateConn
	serverIndex             int32  // index of the current or most recent server, or -1 if there was none
	connectedServerInstance int    // ID of the server process that the client connected to; see simCluster.serverOfInstance
	connectedAt             time.Duration
	disconnectReason        disconnectReason

	// The next fields hold what the client knows about servers. nextServer uses them to choose one.
	redirectTargets  []int32 // servers that a redirect has told the client to try first
	knownServers     []serverListEntry
	serverBackoffs   []serverBackoff
	triedServers     []int32 // servers tried in the current round of connection attempts
	dialingServers   []int32
	nextDialAt       time.Duration
	failedDialRounds int           // number of rounds of connection attempts without success
	disconnectedAt   time.Duration // when the client left its last server

	// The next fields track heartbeats that await an acknowledgement.
	unackedHeartbeatTimes []time.Duration // send times of the unacknowledged heartbeats, oldest first
	ackDeadline           time.Duration   // when the next answer counts as late. 0: no answer is expected
	missedAcks            int
	hasIgnoredMissedAck   bool      // true if one missed acknowledgement was ignored because the client itself had stalled
	lateConn              *lateConn // nil unless the client searches for another server
	searchBudget          searchBudget

	// The next fields hold what the servers and etcd know about the client.
	sessionServerInstance    int           // ID of the server process that holds the client's session, or 0 if none does
	indexInServerSessions    int32         // the client's index in simServer.sessions, or -1 if it has no session
	lastHeartbeatAt          time.Duration // when the server with the session last heard from the client
	connectCount             int32         // how often the client has connected
	countedByServerInstances []int         // IDs of the server processes whose sessionCount includes this client
	serverInstanceInEtcd     int           // ID of the server process that holds the client's session according to etcd
	offline                  bool
	redirected               bool // the client's server has asked it to use another server

	diedAt            time.Duration // only valid in the state clientDead
	moveCount         int
	movedAt           time.Duration
	wasOnFailedServer bool
}

// serverBackoff holds the deadlines until which a client avoids one server. Deadlines in the past have no
// effect.
type serverBackoff struct {
	server                                                int32
	avoidUntil, dialFailedAt, deprioritizedUntil, retryAt time.Duration
}

// These are the events of a client.
const (
	eventClientHeartbeat = iota
	eventClientAckDeadline
	eventClientRetryConnect
	eventClientDialNextServer // the client dials another server while an earlier dial is still in progress
	eventClientDialTimeout    // a dial times out; the upper 32 bits of the event's argument are the server's index
)

// These settings for connection attempts have the same values as in package client.
const (
	maxParallelDials  = 3
	parallelDialDelay = 2500 * time.Millisecond
)

func (c *simClient) handle(kind int, arg int64) {
	if uint32(arg) != c.stateVersion && (kind != eventClientHeartbeat || uint32(arg) != c.connVersion()) {
		return
	}
	if c.agentProcess != nil && !c.agentProcess.canRunElseDefer(c, kind, arg) {
		return
	}
	switch kind {
	case eventClientHeartbeat:
		c.scheduleHeartbeat()
		c.sendHeartbeat()
	case eventClientAckDeadline:
		c.handleAckTimeout()
	case eventClientRetryConnect:
		c.triedServers = c.triedServers[:0]
		c.dialNextServer()
	case eventClientDialNextServer:
		if c.cluster.now == c.nextDialAt {
			c.dialNextServer()
		}
	case eventClientDialTimeout:
		c.handleDialFailed(int32(arg >> 32))
	}
}

// deferIfAgentSuspended reports whether the client is part of an agent that can't run now. In that case, retry is called as
// soon as the agent runs.
func (c *simClient) deferIfAgentSuspended(retry func()) bool {
	return c.agentProcess != nil && !c.agentProcess.canRunElseDefer(funcHandler(retry), 0, 0)
}

func (c *simClient) lastDialedServer() int32 { return c.triedServers[len(c.triedServers)-1] }

func (c *simClient) scheduleHeartbeat() {
	share := 1 + c.cfg.heartbeatJitter*(2*c.cluster.rnd.Float64()-1)
	c.cluster.scheduleAt(c.cluster.now+time.Duration(float64(c.cfg.heartbeatInterval)*share), c, eventClientHeartbeat, int64(c.connVersion()))
}

// sendHeartbeat sends a heartbeat. If the server and the network are healthy, the acknowledgement is handled
// at once, so that the simulation needs fewer events.
func (c *simClient) sendHeartbeat() {
	s, cl := c.cluster.servers[c.serverIndex], c.cluster
	if len(c.unackedHeartbeatTimes) == 0 && c.lateConn == nil && cl.net.isLossless() && s.instanceID == c.connectedServerInstance &&
		s.isResponsive() && c.sessionServerInstance == s.instanceID && s.tryProcessImmediately(pingCPUTime) {
		c.lastHeartbeatAt = cl.now
		c.searchBudget.noteAnswer(cl.now, true)
		c.missedAcks, c.hasIgnoredMissedAck = 0, false
		return
	}
	c.unackedHeartbeatTimes = append(c.unackedHeartbeatTimes, cl.now)
	if c.ackDeadline == 0 && c.lateConn == nil {
		c.setAckDeadline(cl.now + c.cfg.ackTimeout)
	}
	version, instance := c.connVersion(), c.connectedServerInstance
	cl.sendTCP(c.networkLocation, s.networkLocation, nil, func() { s.handleHeartbeat(c, version, instance) }) // the kernel sends the heartbeat even if the client closes the connection
}

func (c *simClient) setAckDeadline(t time.Duration) {
	c.ackDeadline = t
	c.cluster.scheduleAt(t, c, eventClientAckDeadline, int64(c.stateVersion))
}

// handleHeartbeat receives a heartbeat. instance is the server instance to which the client connected.
func (s *simServer) handleHeartbeat(c *simClient, version uint32, instance int) {
	switch {
	case s.instanceID == instance && !s.isResponsive():
		s.deferUntilResponsive(func() { s.handleHeartbeat(c, version, instance) })
	case s.instanceID != instance || c.sessionServerInstance != s.instanceID:
		if c.stateVersion == version {
			c.resetConnection(s)
		} else if c.connVersion() == version {
			c.lateConn = nil
		}
	case c.connVersion() != version: // the client has closed the connection in the meantime, but the heartbeat still renews its session
		c.lastHeartbeatAt = s.cluster.now
	default:
		s.processPacket(pingCPUTime, func() bool { return c.connVersion() == version }, func() {
			c.lastHeartbeatAt = s.cluster.now
			s.cluster.sendTCP(s.networkLocation, c.networkLocation, func() bool { return c.connVersion() == version }, func() { c.handleHeartbeatAck(version) })
		})
	}
}

// handleHeartbeatAck handles the acknowledgement of a heartbeat. Only an acknowledgement that arrives in time
// resets missedAcks.
func (c *simClient) handleHeartbeatAck(version uint32) {
	if c.connVersion() != version || len(c.unackedHeartbeatTimes) == 0 || c.deferIfAgentSuspended(func() { c.handleHeartbeatAck(version) }) {
		return
	}
	isTimely := c.cluster.now-c.unackedHeartbeatTimes[0] <= c.cfg.ackTimeout
	c.searchBudget.noteAnswer(c.cluster.now, isTimely)
	if isTimely {
		c.missedAcks, c.hasIgnoredMissedAck = 0, false
	}
	c.unackedHeartbeatTimes = c.unackedHeartbeatTimes[1:]
	c.ackDeadline = 0
	if c.lateConn != nil {
		c.handleAnswerOnLateConn(isTimely)
	} else if len(c.unackedHeartbeatTimes) > 0 {
		c.setAckDeadline(c.unackedHeartbeatTimes[0] + c.cfg.ackTimeout)
	}
}

// handleAckTimeout counts a missed acknowledgement. After maxMissedAcks consecutive misses, the client leaves
// its server.
func (c *simClient) handleAckTimeout() {
	if c.state != clientOnline || c.ackDeadline == 0 || c.cluster.now < c.ackDeadline {
		return
	}
	if c.cluster.now-c.ackDeadline > c.cfg.ackTimeout/2 && !c.hasIgnoredMissedAck {
		c.hasIgnoredMissedAck, c.ackDeadline = true, 0
		c.sendHeartbeat()
		return
	}
	c.missedAcks++
	c.ackDeadline = 0
	if c.missedAcks >= c.cfg.maxMissedAcks {
		c.searchOrLeave()
		return
	}
	c.sendHeartbeat()
}

// redirect makes the server s ask the client to move to the server with the index to. If to is -1, the client
// may choose any server.
func (c *simClient) redirect(s *simServer, to int) {
	version := c.stateVersion
	s.sendAfter(s.answerDelay, func() {
		c.cluster.sendTCP(s.networkLocation, c.networkLocation, func() bool { return c.stateVersion == version }, func() {
			if c.stateVersion != version || c.state != clientOnline {
				return
			}
			c.redirectTargets = c.redirectTargets[:0]
			if to >= 0 {
				c.redirectTargets = append(c.redirectTargets, int32(to))
				c.backoffEntry(int32(to)).avoidUntil = 0
			}
			c.leaveServer(disconnectRedirected)
		})
	})
}

// resetConnection sends the client a TCP reset from the server's node.
func (c *simClient) resetConnection(s *simServer) {
	version := c.stateVersion
	c.cluster.sendTCP(s.networkLocation, c.networkLocation,
		func() bool { return c.stateVersion == version }, func() { c.handleConnBroken(int32(s.id), version) })
}

// handleConnBroken is called when the client's connection to a server is closed.
func (c *simClient) handleConnBroken(server int32, version uint32) {
	if c.stateVersion != version || c.deferIfAgentSuspended(func() { c.handleConnBroken(server, version) }) {
		return
	}
	switch c.state {
	case clientOnline:
		c.redirectTargets = c.redirectTargets[:0]
		c.leaveServer(disconnectConnBroken)
	case clientDialling:
		c.handleDialFailed(server)
	}
}

func (c *simClient) leaveServer(why disconnectReason) {
	c.disconnectReason = why
	c.backoffEntry(c.serverIndex).avoidUntil = c.cluster.now + c.cfg.serverAvoidDuration
	c.triedServers = c.triedServers[:0]
	c.disconnectedAt = c.cluster.now
	if c.cluster.now-c.connectedAt >= c.cfg.maxBackoff {
		c.failedDialRounds = 0
	}
	if c.failedDialRounds == 0 {
		c.failedDialRounds = 1
		c.dialNextServer()
		return
	}
	c.scheduleNextDialRound()
}

func (c *simClient) scheduleNextDialRound() {
	c.setState(clientWaitingToReconnect)
	c.cluster.scheduleAt(c.nextDialRoundAt()+c.backoff(), c, eventClientRetryConnect, int64(c.stateVersion))
	c.failedDialRounds++
}

func (c *simClient) backoff() time.Duration {
	ceiling := c.cfg.maxBackoff
	if c.failedDialRounds < 30 {
		ceiling = min(ceiling, c.cfg.minBackoff<<c.failedDialRounds)
	}
	return time.Duration(c.cluster.rnd.Int64N(int64(ceiling)))
}

func (c *simClient) setState(s clientState) {
	c.highestStateVersion = max(c.highestStateVersion, c.stateVersion) + 1
	c.stateVersion, c.state = c.highestStateVersion, s
	if s == clientOnline || s == clientDead || c.lateConn == nil {
		c.lateConn, c.unackedHeartbeatTimes = nil, nil
	}
	c.ackDeadline, c.missedAcks, c.hasIgnoredMissedAck, c.dialingServers = 0, 0, false, nil
}

// detachSession removes the session from the server that has it.
func (c *simClient) detachSession() {
	if c.indexInServerSessions < 0 || c.sessionServerInstance == 0 {
		return
	}
	if s := c.cluster.runningServerOfInstance(c.sessionServerInstance); s != nil {
		last := s.sessions[len(s.sessions)-1]
		s.sessions[c.indexInServerSessions], last.indexInServerSessions = last, c.indexInServerSessions
		s.sessions = s.sessions[:len(s.sessions)-1]
	}
	c.sessionServerInstance, c.indexInServerSessions = 0, -1
}

// dialNextServer dials the next candidate server. If no candidate is left and no dial is in progress, the
// client backs off and then starts over.
func (c *simClient) dialNextServer() {
	if c.lateConn != nil && c.lateConn.isStaying {
		c.stay()
		return
	}
	if len(c.dialingServers) == maxParallelDials {
		return
	}
	to, ok := c.nextServer()
	if !ok {
		if len(c.dialingServers) == 0 {
			c.scheduleNextDialRound()
		}
		return
	}
	if c.state != clientDialling {
		c.setState(clientDialling)
	}
	c.triedServers, c.dialingServers = append(c.triedServers, to), append(c.dialingServers, to)
	every := min(parallelDialDelay, max(2*c.cfg.ackTimeout, time.Second))
	every <<= min(max(c.failedDialRounds-1, 0), 2)
	c.nextDialAt = 0
	if len(c.dialingServers) < maxParallelDials {
		c.nextDialAt = c.cluster.now + every
		c.cluster.scheduleAt(c.nextDialAt, c, eventClientDialNextServer, int64(c.stateVersion))
	}
	version, s := c.stateVersion, c.cluster.servers[to]
	c.cluster.scheduleAt(c.cluster.now+maxParallelDials*every, c, eventClientDialTimeout, int64(version)|int64(to)<<32)
	if wait := c.cluster.sharedCPUs.schedule(c.cluster.now, newConnectionCPUTime); wait > 0 {
		c.cluster.scheduleAfter(wait, func() { c.sendSYN(s, version, synRTO) })
		return
	}
	c.sendSYN(s, version, synRTO)
}

// endDialAttempt ends the attempt to connect to a server. It returns false if the attempt has already ended.
func (c *simClient) endDialAttempt(server int32) bool {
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
	if !cl.packetArrives(c.networkLocation, s.networkLocation) || !cl.packetArrives(s.networkLocation, c.networkLocation) {
		cl.scheduleAfter(rto, func() { c.sendSYN(s, version, 2*rto) })
		return
	}
	trip := cl.packetLatency(c.networkLocation, s.networkLocation)
	if s.dead {
		cl.scheduleAfter(2*trip, func() { c.handleConnBroken(int32(s.id), version) })
		return
	}
	cl.scheduleAfter(2*trip, func() {
		cl.sendTCP(c.networkLocation, s.networkLocation, func() bool { return c.stateVersion == version }, func() {
			if s.dead {
				c.resetConnection(s)
				return
			}
			s.handshake(func() { c.sendConnect(s, version) }, func() { c.handleConnBroken(int32(s.id), version) })
		})
	})
}

// sendConnack sends the server's answer to a CONNECT.
func (c *simClient) sendConnack(s *simServer, version uint32, a connack) {
	instance := s.instanceID
	c.cluster.sendTCP(s.networkLocation, c.networkLocation, func() bool { return c.stateVersion == version }, func() {
		if c.stateVersion != version || c.state != clientDialling || c.deferIfAgentSuspended(func() { c.sendConnack(s, version, a) }) {
			return
		}
		if !c.endDialAttempt(int32(s.id)) {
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
			m.dialFailedAt, m.deprioritizedUntil = c.cluster.now, c.cluster.now+c.cfg.serverAvoidDuration
			if a.redirectTo >= 0 {
				c.redirectTargets = append(c.redirectTargets, int32(a.redirectTo))
			}
		}
		c.dialNextServer()
	})
}

func (c *simClient) handleConnected(s *simServer, instance int) {
	c.setState(clientOnline)
	if c.sessionServerInstance != instance && s.instanceID == instance {
		s.attachSession(c) // a parallel dial moved the session to another server, so take it back; the client closes the other connection
	}
	if !c.isAgent && c.serverIndex != int32(s.id) {
		c.cluster.checker.noteClientMoved(c, s)
	}
	c.serverIndex, c.connectedServerInstance, c.connectedAt, c.disconnectReason, c.redirected = int32(s.id), instance, c.cluster.now, disconnectReasonUnknown, false
	c.redirectTargets = c.redirectTargets[:0]
	c.knownServers = c.cluster.serverList.list(c.cluster)
	c.serverBackoffs = slices.DeleteFunc(c.serverBackoffs, func(m serverBackoff) bool {
		return m.server == c.serverIndex || max(m.avoidUntil, m.deprioritizedUntil, m.retryAt) <= c.cluster.now
	})
	c.scheduleHeartbeat()
	c.sendHeartbeat()
	if c.agentProcess != nil {
		c.cluster.agents[c.node].onSessionConnected(int(c.sessionIndex))
	}
}

// handleDialFailed ends an attempt to which the server hasn't answered, and tries the next server.
func (c *simClient) handleDialFailed(server int32) {
	if !c.endDialAttempt(server) {
		return
	}
	m := c.backoffEntry(server)
	m.dialFailedAt, m.deprioritizedUntil = c.cluster.now, c.cluster.now+c.cfg.serverAvoidDuration
	c.dialNextServer()
}
