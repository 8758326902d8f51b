package sim

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/probe"
)

// conn is the TCP connection of a probe. It models what the kernel at each end knows, because that shows
// whether a server hangs or packets are lost. Connections of clients are simpler: see transfer.
type conn struct {
	w        *world
	id       int
	prober   *prober
	server   *server
	life     int // life of the server when the prober connected
	up, down flow
	closed   bool
	sent     time.Duration // when the prober last sent something
}

// message is a probe or its answer.
type message struct {
	kind  probe.RequestKind
	id    uint16
	end   uint64        // position of its last byte in the flow
	delay time.Duration // the server's queue delay, in the answer to a Beat
}

// flow is one direction of a connection.
type flow struct {
	c        *conn
	from, to int
	written  uint64 // number of bytes
	// flying are messages on their way, in the order of their arrival. stuck are those that must be sent
	// again, or that wait for such a message.
	flying, stuck []message
	rto           time.Duration // until the next attempt to send them
	// delivered is how many bytes have arrived, and acked how many of them the sender knows of.
	delivered, acked uint64
	acks             []ack         // acknowledgements on their way, or not counted yet
	reacking         bool          // an event to repeat a lost acknowledgement is queued
	reRTO            time.Duration // time until that event
	resent           uint64        // number of retransmissions
	unexpected       uint64        // number of packets that arrived twice or in the wrong order
}

// ack acknowledges all bytes up to end.
type ack struct {
	at  time.Duration // when it arrives
	end uint64
}

// These are the events of a flow.
const (
	flowArrives = iota
	flowAgain
	flowAckAgain
)

func newConn(p *prober, id int, s *server) *conn {
	c := &conn{w: p.a.w, id: id, prober: p, server: s, life: s.life}
	c.up = flow{c: c, from: p.a.place, to: s.place, rto: firstRTO}
	c.down = flow{c: c, from: s.place, to: p.a.place, rto: firstRTO}
	return c
}

// send writes a message to the socket.
func (f *flow) send(m message, size uint64) {
	if f.c.closed {
		return
	}
	f.written += size
	m.end = f.written
	w := f.c.w
	ok := w.passes(f.from, f.to)
	switch {
	case len(f.stuck) > 0:
		f.stuck = append(f.stuck, m)
		if ok {
			f.unexpected++
		}
	case ok:
		f.fly(m)
	default:
		f.stuck = append(f.stuck, m)
		w.at(w.now+f.rto, f, flowAgain, 0)
	}
}

func (f *flow) fly(m message) {
	w := f.c.w
	f.flying = append(f.flying, m)
	w.at(w.now+w.delay(f.from, f.to), f, flowArrives, 0)
}

func (f *flow) handle(kind int, _ int64) {
	if f.c.closed {
		return
	}
	w := f.c.w
	switch kind {
	case flowArrives:
		m := f.flying[0]
		f.flying = f.flying[1:]
		f.delivered = m.end
		f.acknowledge()
		if f == &f.c.up {
			f.c.server.asked(f.c, m)
		} else {
			f.c.prober.answer(f.c, m)
		}
	case flowAgain:
		f.resent++
		if !w.passes(f.from, f.to) {
			f.rto = min(2*f.rto, lastRTO)
			w.at(w.now+f.rto, f, flowAgain, 0)
			return
		}
		f.rto = firstRTO
		for _, m := range f.stuck {
			f.fly(m)
		}
		f.stuck = nil
	case flowAckAgain:
		f.reacking = false
		if f.settle(); f.acked >= f.delivered {
			return
		}
		// Without an acknowledgement, the sender sends the data again.
		f.resent++
		if w.passes(f.from, f.to) {
			f.unexpected++
			f.acknowledge()
			return
		}
		f.ackAgain()
	}
}

// acknowledge tells the sender what has arrived.
func (f *flow) acknowledge() {
	w := f.c.w
	if w.passes(f.to, f.from) {
		f.acks = append(f.acks, ack{w.now + w.delay(f.to, f.from), f.delivered})
		f.reRTO = firstRTO
		if len(f.acks) > 32 {
			f.settle()
		}
		return
	}
	f.ackAgain()
}

func (f *flow) ackAgain() {
	if f.reacking {
		return
	}
	f.reacking = true
	f.reRTO = min(max(2*f.reRTO, firstRTO), lastRTO)
	f.c.w.at(f.c.w.now+f.reRTO, f, flowAckAgain, 0)
}

// settle counts the acknowledgements that have arrived.
func (f *flow) settle() {
	n := 0
	for n < len(f.acks) && f.acks[n].at <= f.c.w.now {
		f.acked = max(f.acked, f.acks[n].end)
		n++
	}
	if n > 0 {
		f.acks = append(f.acks[:0], f.acks[n:]...)
	}
}

// sample returns what the prober's kernel knows about the connection.
func (c *conn) sample() probe.TCPStats {
	c.up.settle()
	return probe.TCPStats{BytesAcked: c.up.acked, LossEvents: c.up.resent + c.down.unexpected}
}

// reset tells the prober that the server's process has ended.
func (c *conn) reset() {
	if !c.closed {
		c.w.transfer(c.server.place, c.prober.a.place, func() bool { return !c.closed }, func() { c.prober.lost(c) })
	}
}

// keepAlive sends a TCP keepalive if the connection was idle for long. If the server has restarted since, its
// kernel resets the connection.
func (c *conn) keepAlive() {
	w := c.w
	if w.now-c.sent < probe.TCPKeepAliveIdle {
		return
	}
	c.sent = w.now
	if s := c.server; w.passes(c.prober.a.place, s.place) && s.life != c.life {
		c.reset()
	}
}
