package heartbeats

import (
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
)

// probeConn is the TCP connection of a probe. It models the kernel's TCP state at each end, because agents
// use that state to tell a hung server from packet loss. Client connections use the simpler tcpMessage.
type probeConn struct {
	cluster            *simCluster
	id                 int
	prober             *serverProber
	server             *simServer
	serverInstance     int // the server's instance when the prober connected
	toServer, toProber tcpFlow
	closed             bool
	lastSentAt         time.Duration // when the prober last sent something
}

// probeMessage is a probe or its answer.
type probeMessage struct {
	kind       probe.RequestKind
	id         uint16
	endOffset  uint64        // position of the message's last byte in the flow
	queueDelay time.Duration // the server's queue delay; set in the answer to a heartbeat
}

// tcpFlow is one direction of a connection.
type tcpFlow struct {
	conn         *probeConn
	from, to     int
	bytesWritten uint64
	// inFlight holds the messages in transit, in the order of their arrival. awaitingRetransmit holds a lost
	// message and the messages that are queued behind it.
	inFlight, awaitingRetransmit []probeMessage
	rto                          time.Duration // retransmission timeout for awaitingRetransmit
	// bytesDelivered is the number of bytes that have arrived. bytesAcked is the number of bytes whose
	// acknowledgement has reached the sender.
	bytesDelivered, bytesAcked uint64
	pendingAcks                []tcpAck      // acknowledgements that are in transit, or that processAcks hasn't added to bytesAcked yet
	ackRetryQueued             bool          // an event to repeat a lost acknowledgement is queued
	ackRetryDelay              time.Duration // delay before a lost acknowledgement is repeated
	retransmits                uint64
	outOfOrderPackets          uint64 // number of packets that arrived twice or in the wrong order
}

// tcpAck acknowledges all bytes up to endOffset.
type tcpAck struct {
	arrivesAt time.Duration
	endOffset uint64
}

// These are the events of a flow.
const (
	eventFlowDeliver = iota
	eventFlowRetransmit
	eventFlowAckRetry
)

func newProbeConn(p *serverProber, id int, s *simServer) *probeConn {
	c := &probeConn{cluster: p.agent.cluster, id: id, prober: p, server: s, serverInstance: s.instanceID}
	c.toServer = tcpFlow{conn: c, from: p.agent.networkLocation, to: s.networkLocation, rto: minRTO}
	c.toProber = tcpFlow{conn: c, from: s.networkLocation, to: p.agent.networkLocation, rto: minRTO}
	return c
}

// send writes a message to the socket.
func (f *tcpFlow) send(m probeMessage, size uint64) {
	if f.conn.closed {
		return
	}
	f.bytesWritten += size
	m.endOffset = f.bytesWritten
	cl := f.conn.cluster
	ok := cl.packetArrives(f.from, f.to)
	switch {
	case len(f.awaitingRetransmit) > 0:
		f.awaitingRetransmit = append(f.awaitingRetransmit, m)
		if ok {
			f.outOfOrderPackets++
		}
	case ok:
		f.transmit(m)
	default:
		f.awaitingRetransmit = append(f.awaitingRetransmit, m)
		cl.scheduleAt(cl.now+f.rto, f, eventFlowRetransmit, 0)
	}
}

func (f *tcpFlow) transmit(m probeMessage) {
	cl := f.conn.cluster
	f.inFlight = append(f.inFlight, m)
	cl.scheduleAt(cl.now+cl.packetLatency(f.from, f.to), f, eventFlowDeliver, 0)
}

func (f *tcpFlow) handle(kind int, _ int64) {
	if f.conn.closed {
		return
	}
	cl := f.conn.cluster
	switch kind {
	case eventFlowDeliver:
		m := f.inFlight[0]
		f.inFlight = f.inFlight[1:]
		f.bytesDelivered = m.endOffset
		f.acknowledge()
		if f == &f.conn.toServer {
			f.conn.server.handleProbe(f.conn, m)
		} else {
			f.conn.prober.handleAnswer(f.conn, m)
		}
	case eventFlowRetransmit:
		f.retransmits++
		if !cl.packetArrives(f.from, f.to) {
			f.rto = min(2*f.rto, maxRTO)
			cl.scheduleAt(cl.now+f.rto, f, eventFlowRetransmit, 0)
			return
		}
		f.rto = minRTO
		for _, m := range f.awaitingRetransmit {
			f.transmit(m)
		}
		f.awaitingRetransmit = nil
	case eventFlowAckRetry:
		f.ackRetryQueued = false
		f.processAcks()
		if f.bytesAcked >= f.bytesDelivered {
			return
		}
		// Without an acknowledgement, the sender sends the data again.
		f.retransmits++
		if cl.packetArrives(f.from, f.to) {
			f.outOfOrderPackets++
			f.acknowledge()
			return
		}
		f.scheduleAckRetry()
	}
}

// acknowledge sends an acknowledgement of all bytes that have arrived.
func (f *tcpFlow) acknowledge() {
	cl := f.conn.cluster
	if cl.packetArrives(f.to, f.from) {
		f.pendingAcks = append(f.pendingAcks, tcpAck{cl.now + cl.packetLatency(f.to, f.from), f.bytesDelivered})
		f.ackRetryDelay = minRTO
		if len(f.pendingAcks) > 32 {
			f.processAcks()
		}
		return
	}
	f.scheduleAckRetry()
}

func (f *tcpFlow) scheduleAckRetry() {
	if f.ackRetryQueued {
		return
	}
	f.ackRetryQueued = true
	f.ackRetryDelay = min(max(2*f.ackRetryDelay, minRTO), maxRTO)
	f.conn.cluster.scheduleAt(f.conn.cluster.now+f.ackRetryDelay, f, eventFlowAckRetry, 0)
}

// processAcks counts the acknowledgements that have arrived.
func (f *tcpFlow) processAcks() {
	n := 0
	for n < len(f.pendingAcks) && f.pendingAcks[n].arrivesAt <= f.conn.cluster.now {
		f.bytesAcked = max(f.bytesAcked, f.pendingAcks[n].endOffset)
		n++
	}
	if n > 0 {
		f.pendingAcks = append(f.pendingAcks[:0], f.pendingAcks[n:]...)
	}
}

// tcpStats returns what the prober's kernel knows about the connection.
func (c *probeConn) tcpStats() probe.TCPStats {
	c.toServer.processAcks()
	return probe.TCPStats{BytesAcked: c.toServer.bytesAcked, PacketLossEvents: c.toServer.retransmits + c.toProber.outOfOrderPackets}
}

// sendReset resets the connection, because the server's process has ended.
func (c *probeConn) sendReset() {
	if !c.closed {
		c.cluster.sendTCP(c.server.networkLocation, c.prober.agent.networkLocation, func() bool { return !c.closed }, func() { c.prober.handleConnReset(c) })
	}
}

// sendKeepAlive sends a TCP keepalive if the connection was idle for long. If the server has restarted since, its
// kernel resets the connection.
func (c *probeConn) sendKeepAlive() {
	cl := c.cluster
	if cl.now-c.lastSentAt < probe.TCPKeepAliveIdle {
		return
	}
	c.lastSentAt = cl.now
	if s := c.server; cl.packetArrives(c.prober.agent.networkLocation, s.networkLocation) && s.instanceID != c.serverInstance {
		c.sendReset()
	}
}
