package services

import (
	"cmp"
	"net/http"
	"net/netip"
	"time"
)

const (
	// roundTrip is the delay of the network. A handshake takes that long. A request arrives at once, and its
	// answer takes the whole round trip.
	roundTrip = 300 * time.Microsecond
	// While the accept queue is full, the kernel drops a SYN. The client repeats it after firstSYNTimeout, and
	// then doubles the wait, maxSYNRetries times in all.
	firstSYNTimeout, maxSYNRetries = time.Second, 6
	// The sizes of messages, in bytes.
	requestSize, answerSize, eventSize = 150, 200, 40
)

// caller is the program that has dialed a connection. Its methods are called from a later event of the clock, and
// never from within its own call to dial or send.
type caller interface {
	onConnected(*conn)
	// onAnswer is also called for each event of a stream.
	onAnswer(*conn, *request)
	// onLost means that the connection was refused or reset, or closed while it was idle, or that the kernel gave up
	// connecting.
	onLost(*conn)
}

// conn is a TCP connection to a pod, with the counters of the pod's kernel.
type conn struct {
	pod        *pod
	caller     caller
	number     int
	remote     netip.AddrPort
	dialedAt   time.Duration
	synRetries int
	// route is a random number that picks the worker.
	route uint64

	// isOpen is true while the pod's kernel lists the socket. The connection is then pod.conns[indexInPod].
	isOpen     bool
	indexInPod int
	// hasFIN is true after the caller has closed its sending side. hasCallerLeft is true after the caller has closed
	// the whole connection, and so reads no answer.
	hasFIN, hasCallerLeft bool
	// wasStalled is true if the connection was reset while a fault kept its application from serving it.
	wasStalled         bool
	isClosedByRollcall bool
	// wasLeftAtReset is true if the caller had left before the reset, and so didn't notice it.
	wasLeftAtReset bool
	// wasRefused is true if the application didn't listen.
	wasRefused bool
	// stallAtReset is how long the application had stalled when the connection was reset.
	stallAtReset time.Duration

	// relay is set while the severer has the connection in place of the application. isOpen is then false.
	relay *relay
	// splice is set while the severer waits for the next answer, to add "Connection: close".
	splice *splice
	// isDraining is true after a GOAWAY or "Connection: close", from the severer or from an application that shuts down. The
	// caller then sends no more requests.
	isDraining bool

	owner *process // nil in the accept queue
	// unread is the request that the application has yet to read, and serving the one that it works on.
	unread, serving *request
	// An Asker sends without waiting for answers. Its messages are in unreadMessages, and then count in runningMessages.
	// serving is the last one that the application has read, until it has answered all.
	unreadMessages  []*request
	runningMessages int

	unreadBytes, segmentsReceived, segmentsSent uint32
	bytesReceived, bytesSent                    uint64
	lastReceiveAt, lastSendAt                   time.Duration
}

// dial starts to connect to a pod.
func (s *simulation) dial(from netip.Addr, to *pod, p caller) *conn {
	return s.dialAfter(0, from, to, p)
}

func (s *simulation) dialAfter(delay time.Duration, from netip.Addr, to *pod, p caller) *conn {
	n := len(s.conns)
	c := &conn{pod: to, caller: p, number: n, remote: netip.AddrPortFrom(from, uint16(32768+n%28000)), dialedAt: s.now, route: mix(uint64(n))}
	s.conns = append(s.conns, c)
	s.after(delay+roundTrip, c.handshake)
	return c
}

func (c *conn) handshake() {
	p, s := c.pod, c.pod.sim
	switch isFull := p.isAcceptQueueFull(); {
	case c.hasCallerLeft:
	case !p.isListening:
		c.wasRefused = true
		c.caller.onLost(c)
	case isFull && c.synRetries == maxSYNRetries:
		c.caller.onLost(c)
	case isFull:
		s.after(firstSYNTimeout<<c.synRetries, c.handshake)
		c.synRetries++
	default:
		c.isOpen, c.indexInPod, c.lastReceiveAt, c.lastSendAt = true, len(p.conns), s.now, s.now
		p.conns, p.acceptQueue = append(p.conns, c), append(p.acceptQueue, c)
		p.tap.onAccept(s.now, c.remote)
		c.caller.onConnected(c)
		p.offerConns(c.route)
	}
}

func (c *conn) isChannel() bool {
	owner, isClient := c.caller.(*client)
	return isClient && owner.Kind == Channel
}

// isProbe reports whether the connection is for a health check, of the kubelet or of an agent.
func (c *conn) isProbe() bool {
	if x, isRelay := c.caller.(*relay); isRelay {
		return x.client.isProbe()
	}
	_, isClient := c.caller.(*client)
	return !isClient
}

// send delivers a request to the pod's kernel.
func (c *conn) send(r *request) {
	if c.relay != nil {
		c.relay.onRequest(r)
		return
	}
	c.unread, c.lastReceiveAt = r, c.pod.sim.now
	c.segmentsReceived++
	c.pod.tap.onClientData(c.pod.sim.now, c.remote, requestSize)
	c.receive(requestSize)
}

// closeWrite sends a FIN. The kernel counts it as one byte.
func (c *conn) closeWrite() {
	switch {
	case c.hasFIN:
	case c.relay != nil:
		c.hasFIN = true
		c.relay.onClientEnd()
	case c.isOpen:
		c.hasFIN = true
		c.pod.tap.onClientEnd(c.pod.sim.now, c.remote)
		c.receive(1)
	}
}

// leave closes the caller's end.
func (c *conn) leave() {
	c.hasCallerLeft = true
	c.closeWrite()
}

func (c *conn) receive(size uint32) {
	c.unreadBytes += size
	c.bytesReceived += uint64(size)
	if c.owner != nil {
		c.owner.enqueue(func() { c.pod.read(c) })
	}
}

// write sends an answer or an event to the caller, whose kernel acknowledges it at once.
func (c *conn) write(r *request, size uint64) {
	if !c.isOpen {
		return
	}
	status := cmp.Or(r.errorStatus, http.StatusOK)
	switch {
	case c.isSession() && !c.isUpgraded():
		status = http.StatusSwitchingProtocols
	case c.pod.sim.world.Application.HidesStatus:
		status = 0
	}
	c.bytesSent, c.lastSendAt = c.bytesSent+size, c.pod.sim.now
	c.segmentsSent++
	c.pod.tap.onApplicationData(c.pod.sim.now, c.remote, status)
	c.splice.onAnswer(r)
	c.deliverAnswer(r)
}

func (c *conn) deliverAnswer(r *request) {
	c.pod.sim.after(roundTrip, func() {
		if !c.hasCallerLeft {
			c.caller.onAnswer(c, r)
		}
	})
}

// close removes the socket from the pod's kernel.
func (c *conn) close() {
	if !c.isOpen {
		return
	}
	c.pod.tap.onApplicationEnd(c.pod.sim.now, c.remote)
	all := c.pod.conns
	last := all[len(all)-1]
	all[c.indexInPod], last.indexInPod = last, c.indexInPod
	c.pod.conns, c.isOpen = all[:len(all)-1], false
}

// reset aborts the connection. As on Linux, the application can still read a request that has arrived.
func (c *conn) reset() {
	c.wasStalled, c.stallAtReset = c.pod.isStalledFor(c), c.pod.stallLength(c)
	c.wasLeftAtReset = c.hasCallerLeft
	c.close()
	c.deliverLoss()
}

func (c *conn) deliverLoss() {
	c.pod.sim.after(roundTrip, func() {
		if !c.hasCallerLeft {
			c.caller.onLost(c)
		}
	})
}
