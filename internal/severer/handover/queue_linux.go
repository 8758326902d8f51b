package handover

import (
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// maxProbeDelay is how long the kubelet may take between connecting and sending its probe.
const maxProbeDelay = 250 * time.Millisecond

// queue is the connections that a server hasn't accepted on one port.
//
// The kernel gives them out in order, and takes none back. So a client that can't be handed over blocks the queue
// until the server accepts it, or it gets its usual reset. Any client can pose as the kubelet, so a probe also blocks
// the requests behind it, until it gives up. Only the peers of Order.mayLookLocal get connected to the server again.
type queue struct {
	port      uint16
	listeners []sockets.Socket
	// cookies are those of all connections. requests has those that can be handed over.
	cookies          []uint64
	requests         map[uint64]httpflow.Request
	isDue, isBlocked bool
	// arrivals has the time of each request. probedAt is that of the oldest probe that still waits.
	arrivals []time.Time
	probedAt time.Time
}

func (q *queue) add(o Order, r request, prospect Prospect) {
	if r.State == sockets.Listen {
		q.listeners = append(q.listeners, r.Socket)
		return
	}
	q.cookies = append(q.cookies, r.Cookie)
	switch {
	case o.mayLookLocal(r.Remote.Addr()), r.State != sockets.Established:
	case r.ReadQueue == 0 && prospect != Idle: // a pool or a browser has connected in advance
	case r.Next.Kind == httpflow.Probe:
		q.probedAt = timing.Earliest(q.probedAt, r.Since)
	case prospect == Waiting && o.Pod.IsClient(r.Socket):
		q.arrivals = append(q.arrivals, r.Since)
		q.requests[r.Cookie], q.isDue = r.Next, q.isDue || time.Since(r.Since) >= o.MinWait
	default:
		q.isBlocked = true
	}
}

// reachableRequests counts the requests that are ahead of all waiting probes.
func (q *queue) reachableRequests() (count int) {
	for _, at := range q.arrivals {
		if q.probedAt.IsZero() || q.probedAt.Sub(at) > maxProbeDelay {
			count++
		}
	}
	return count
}

// beginQueues starts to empty one of the queues, unless that is under way. It returns the number of its requests.
func (p *pod) beginQueues(o Order, queues []*queue) int {
	if len(queues) == 0 || o.Limit == 0 || !p.setDequeuing(true) {
		return 0
	}
	q := queues[0]
	lengths := map[heldSocket]int{}
	for _, l := range q.listeners {
		if held, err := p.copySocket(l.Inode); err != nil {
			p.noteResult(err)
		} else {
			lengths[held] = int(l.AcceptQueue().Length)
		}
	}
	d := &dequeuer{pod: p, order: o, queue: q, left: min(o.Limit, q.reachableRequests()), hidden: map[uint64]bool{}}
	count := d.left
	go d.run(lengths)
	return count
}

// setDequeuing reports whether the value has changed.
func (p *pod) setDequeuing(is bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.isDequeuing
	p.isDequeuing, p.dequeuedAt = is, time.Now()
	return was != is
}

// dequeuer accepts the connections of a queue, until it has found a number of requests.
type dequeuer struct {
	*pod
	order Order
	queue *queue
	left  int
	// receiver is connected for the next request.
	receiver *net.TCPConn
	// hidden are the connections that Conceal hides in advance, because any of them may be the next.
	hidden map[uint64]bool
}

func (d *dequeuer) run(lengths map[heldSocket]int) {
	defer d.setDequeuing(false)
	for listener, length := range lengths {
		for ; length > 0 && d.left > 0; length-- {
			if err := d.acceptNext(listener); err != nil {
				d.noteResult(err)
				break
			}
		}
		unix.Close(listener.fd)
	}
	for cookie := range d.hidden {
		d.node.owned.Delete(cookie)
	}
	if d.receiver != nil {
		_ = d.receiver.Close() // it has got nothing
	}
}

func (d *dequeuer) acceptNext(listener heldSocket) error {
	slot := d.takeSlot(0, 0)
	if slot == nil {
		return errStandstill
	}
	client, err := d.accept(listener.fd)
	if err != nil {
		slot.release()
		return err
	}
	cookie, x := cookieOf(client), &exchange{client: client, maxSilence: d.order.MaxSilence}
	isSurveyed := d.hidden[cookie]
	delete(d.hidden, cookie)
	slot.own(cookie)
	r, isRequest := d.queue.requests[cookie]
	if isRequest {
		d.left--
	}
	if client.RemoteAddr() == nil { // it was reset, so its request must not run
		slot.release()
		return client.Close()
	}
	if isRequest {
		x.server, d.receiver = d.receiver, nil
		slot.own(cookieOf(x.server))
		d.noteResult(nil)
	}
	go func() {
		defer slot.release()
		if !isRequest {
			d.placeStray(listener, x, slot)
			return
		}
		d.relay(listener.lifetime, d.order, x, r)
	}()
	if !isSurveyed { // the server accepts connections, too
		return takeover.ErrChanged
	}
	return nil
}

// accept connects to a receiver, and only then takes a connection from the server.
func (d *dequeuer) accept(listener int) (client *net.TCPConn, err error) {
	if d.receiver == nil {
		if d.receiver, err = d.dialReceiver(d.order.Receivers[d.queue.port]); err != nil {
			return nil, err
		}
	}
	for _, cookie := range d.queue.cookies {
		d.hidden[cookie] = true
		d.node.owned.Store(cookie, true)
	}
	d.queue.cookies = nil
	return takeover.Accept(listener)
}
