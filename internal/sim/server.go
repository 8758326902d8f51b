package sim

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/server/drain"
	"github.com/rollcall-dev/rollcall/server/vitals"
)

// simServer is a heartbeat server. One event loop answers all packets.
type simServer struct {
	simProcess // simProcess.instance indexes simCluster.serverOfInstance, and is 0 while the server is dead
	id         int
	name       string // "namespace/pod"

	// The event loop.
	hung             bool          // the event loop is blocked, but the rest of the process works
	blockedCalls     []func()      // work that has arrived since the event loop was blocked
	answerDelay      time.Duration // every answer is sent this much later
	costFactor       float64       // packets cost this many times their normal CPU time
	busyUntil        time.Duration // when the event loop has finished its current work
	packetQueue      []queuedPacket
	processingQueued bool // an event to process the next packet is queued

	// Sessions.
	sessions       []*simClient
	sessionCount   int // number of sessions, as far as the server knows
	endedSessions  int // number of clients that the server has declared offline
	connectLimiter tokenBucket
	takeovers      map[string]record.TakeoverCounts
	resumedAt      time.Duration // when the server last resumed after a suspension. No session expires for one lease duration after that.

	// The server's record in etcd.
	answerTimes     vitals.ResponseTimes
	delayBucket     vitals.LatencyBucket // rounds the queue delay for the record
	lastRecord      record.Server
	lastWriteAt     time.Duration
	writeSeq        int  // sequence number of the last write of the record
	appliedWriteSeq int  // sequence number of the last write that has reached etcd
	writeQueued     bool // an event to write the record is queued

	// The controller's directive to move clients away.
	drain          *drain.Drain
	redirectQueued bool // an event to redirect the next clients is queued
}

// These are the events of a server.
const (
	eventServerKeepAlive = iota
	eventServerWriteRecord
	eventServerExpireSession // the event's argument has the client's index and its connectCount
	eventServerDrain
	eventServerProcessPacket
)

func (cl *simCluster) newServer(i int) *simServer {
	s := &simServer{id: i, name: serverName(i), costFactor: 1}
	s.simProcess = simProcess{cluster: cl, location: i % cl.net.nodes}
	s.startServer()
	return s
}

// startServer starts the server's process with an empty state. Only the load from injectLoad continues.
func (s *simServer) startServer() {
	s.markStarted()
	s.instance = s.cluster.newInstance(s.id)
	s.hung, s.blockedCalls, s.answerDelay, s.busyUntil, s.packetQueue, s.processingQueued = false, nil, 0, 0, nil, false
	s.sessionCount, s.endedSessions, s.sessions = 0, 0, nil
	s.connectLimiter = tokenBucket{rate: connectRate, tokens: connectRate, burst: connectRate}
	s.takeovers = map[string]record.TakeoverCounts{}
	s.answerTimes, s.delayBucket = vitals.ResponseTimes{}, vitals.LatencyBucket{}
	s.drain, s.redirectQueued = drain.New(), false
	s.lastRecord, s.writeQueued, s.resumedAt = record.Server{}, false, s.cluster.now
	s.handle(eventServerKeepAlive, int64(s.instance))
}

// restartIfDead starts the process if it is dead and its node is running.
func (s *simServer) restartIfDead() {
	if s.dead && !s.cluster.net.nodeOff[s.location] {
		s.startServer()
	}
}

// stopServer ends the process, and returns its sessions.
func (s *simServer) stopServer() []*simClient {
	sessions := s.sessions
	s.markDead()
	s.instance, s.sessions, s.sessionCount, s.blockedCalls = 0, nil, 0, nil
	for _, c := range sessions {
		c.sessionSlot = -1
	}
	return sessions
}

// crash ends the process. The kernel resets its connections.
func (s *simServer) crash() {
	for _, c := range s.stopServer() {
		c.resetConnection(s)
	}
	s.cluster.hints.stale = true
	for _, a := range s.cluster.agents {
		for _, p := range a.probers {
			if p.server == s {
				p.resetAll()
			}
		}
	}
}

func (s *simServer) handle(kind int, arg int64) {
	instance := int(arg)
	if kind == eventServerExpireSession {
		instance = s.instance
	}
	if instance != s.instance || !s.runOrDefer(s, kind, arg) {
		return
	}
	switch kind {
	case eventServerKeepAlive:
		s.cluster.sendTCP(s.location, s.cluster.net.storeLocation(), func() bool { return s.instance == instance }, func() { s.cluster.etcd.renewLease(s) })
		s.cluster.scheduleAt(s.cluster.now+leaseKeepAliveInterval, s, eventServerKeepAlive, arg)
	case eventServerWriteRecord:
		s.writeQueued = false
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
	if s.instance != c.serverInstance {
		c.sendReset()
		return
	}
	if !s.isResponsive() {
		s.deferUntilResponsive(func() { s.handleProbe(c, m) })
		return
	}
	cost := costPing
	if m.kind == probe.KindConnect {
		cost = costConnect
	}
	s.processPacket(cost, func() bool { return !c.closed }, func() {
		m.queueDelay = s.queueDelay()
		c.toProber.send(m, 4)
	})
}
