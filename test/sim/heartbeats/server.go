package heartbeats

import (
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/load"
)

// simServer is a heartbeat server. One event loop answers all packets.
type simServer struct {
	simProcess // simProcess.instanceID indexes simCluster.serverOfInstance, and is 0 while the server is dead
	id         int
	name       string // "namespace/pod"

	// The next fields model the server's event loop.
	hung                        bool          // the event loop is blocked, but the rest of the process works
	callsBlockedByHang          []func()      // work that has arrived since the event loop was blocked
	answerDelay                 time.Duration // every answer is sent this much later
	cpuTimeMultiplier           float64       // packets cost this many times their normal CPU time
	busyUntil                   time.Duration // when the event loop has finished its current work
	packetQueue                 []queuedPacket
	isPacketProcessingScheduled bool // an event to process the next packet is queued
	handshakes                  handshakeQueue

	// The next fields track the sessions of the server's clients.
	sessions                  []*simClient
	sessionCount              int // number of sessions, as far as the server knows
	endedSessions             int // number of clients that the server has declared offline
	connectLimiter            *load.Connects
	takeoversByPreviousServer map[string]record.TakeoverCounts
	resumedAt                 time.Duration // when the server last resumed after a suspension. No session expires for one lease duration after that.
	lateUntil                 time.Duration // when the server last made a client wait for latenessThreshold

	// The next fields are used to write the server's record to etcd.
	answerTimes            load.ResponseTimes
	queueDelayBucket       load.LatencyBucket // rounds the queue delay for the record
	lastRecord             record.Server
	lastRecordWriteAt      time.Duration
	recordWriteSeq         int  // sequence number of the last write of the record
	appliedRecordWriteSeq  int  // sequence number of the last write that has reached etcd
	isRecordWriteScheduled bool // an event to write the record is queued

	// drain tracks the moving of clients to other servers, which the controller has requested.
	drain               *load.Drain
	isRedirectScheduled bool // an event to redirect the next clients is queued
}

// These are the events of a server.
const (
	eventServerRenewLease = iota
	eventServerWriteRecord
	eventServerExpireSession // the event's argument has the client's index and its connectCount
	eventServerDrain
	eventServerProcessPacket
)

func (cl *simCluster) newServer(i int) *simServer {
	s := &simServer{id: i, name: serverName(i), cpuTimeMultiplier: 1}
	s.simProcess = simProcess{cluster: cl, networkLocation: i % cl.net.nodes}
	s.startServer()
	return s
}

// startServer starts the server's process with an empty state. Only the extra load from injectCPULoad
// survives a restart.
func (s *simServer) startServer() {
	s.markStarted()
	s.instanceID = s.cluster.newServerInstance(s.id)
	s.hung, s.callsBlockedByHang, s.answerDelay, s.busyUntil, s.packetQueue, s.isPacketProcessingScheduled = false, nil, 0, 0, nil, false
	s.sessionCount, s.endedSessions, s.sessions, s.handshakes = 0, 0, nil, handshakeQueue{}
	s.connectLimiter = load.NewConnects(maxConnectsPerSecond, maxConnectsPerSecond)
	s.takeoversByPreviousServer = map[string]record.TakeoverCounts{}
	s.answerTimes, s.queueDelayBucket = load.ResponseTimes{}, load.LatencyBucket{}
	s.drain, s.isRedirectScheduled = load.NewDrain(), false
	s.lastRecord, s.isRecordWriteScheduled, s.resumedAt = record.Server{}, false, s.cluster.now
	s.handle(eventServerRenewLease, int64(s.instanceID))
}

// restartIfDead starts the process if it is dead and its node is running.
func (s *simServer) restartIfDead() {
	if s.dead && !s.cluster.net.isNodePoweredOff[s.networkLocation] {
		s.startServer()
	}
}

// stopServer ends the process, and returns its sessions.
func (s *simServer) stopServer() []*simClient {
	sessions := s.sessions
	s.markDead()
	s.instanceID, s.sessions, s.sessionCount, s.callsBlockedByHang = 0, nil, 0, nil
	for _, c := range sessions {
		c.indexInServerSessions = -1
	}
	return sessions
}

// crash ends the process. The kernel resets its connections.
func (s *simServer) crash() {
	for _, c := range s.stopServer() {
		c.resetConnection(s)
	}
	s.cluster.serverList.stale = true
	for _, a := range s.cluster.agents {
		for _, p := range a.probers {
			if p.server == s {
				p.resetAllConns()
			}
		}
	}
}

func (s *simServer) handle(kind int, arg int64) {
	instance := int(arg)
	if kind == eventServerExpireSession {
		instance = s.instanceID
	}
	if instance != s.instanceID || !s.canRunElseDefer(s, kind, arg) {
		return
	}
	switch kind {
	case eventServerRenewLease:
		s.cluster.sendTCP(s.networkLocation, s.cluster.net.etcdLocation(),
			func() bool { return s.instanceID == instance }, func() { s.cluster.etcd.renewLease(s) })
		s.cluster.scheduleAt(s.cluster.now+leaseKeepAliveInterval, s, eventServerRenewLease, arg)
	case eventServerWriteRecord:
		s.isRecordWriteScheduled = false
		s.writeRecord()
	case eventServerExpireSession:
		s.expireSession(int32(arg), int32(arg>>32))
	case eventServerDrain:
		s.redirectNextClients()
	case eventServerProcessPacket:
		s.processNextPacket()
	}
}

// handleProbe receives a packet of a probe.
func (s *simServer) handleProbe(c *probeConn, m probeMessage) {
	if s.instanceID != c.serverInstance {
		c.sendReset()
		return
	}
	if !s.isResponsive() {
		s.deferUntilResponsive(func() { s.handleProbe(c, m) })
		return
	}
	answer := func(cost time.Duration) {
		s.processPacket(cost, func() bool { return !c.closed }, func() {
			m.queueDelay = s.queueDelay()
			c.toProber.send(m, 4)
		})
	}
	if m.kind == probe.KindConnect {
		s.handshake(func() { answer(connectCPUTime) }, func() {}) // the prober gives up long before the server does
		return
	}
	answer(pingCPUTime)
}
