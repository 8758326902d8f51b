package handover

import (
	"net"
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// MaxProbeDelay is how long the kubelet may take between connecting and sending its probe.
const MaxProbeDelay = 250 * time.Millisecond

// queue has the connections that a server hasn't accepted on one port.
//
// The kernel gives these connections out in order, and none can be put back. To reach a request, the severer must
// therefore accept every connection ahead of it. So the severer leaves the whole queue alone while it has a client that
// can't be handed over. That lasts until the server accepts this client, or the client's connection is reset.
//
// The severer can pipe a connection back to the server, but only for the callers that Order.mayPipeBack allows. The
// kubelet isn't among them, because any client can pose as the kubelet. So a probe of the kubelet blocks the requests
// behind it, until the probe times out.
//
// A repeat of a suspect stays in the queue unless a request behind it is handed over. It then becomes a stray.
type queue struct {
	port      uint16
	listeners []sockets.Socket
	// cookies has all connections in the queue. requests has those that can be handed over, by cookie.
	cookies  []uint64
	requests map[uint64]httpflow.Request
	// isDue is true if a request has waited for Order.MinWait. isBlocked is true if the queue has a client that can't
	// be handed over.
	isDue, isBlocked bool
	// arrivals has the time at which each request arrived. probedAt is when the oldest waiting probe arrived, or zero.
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
	// The first two cases don't block the queue, because routeStray handles such connections.
	case o.mayPipeBack(r.Remote.Addr()), r.State != sockets.Established:
	case r.ReadQueue == 0 && prospect != Idle: // a pool or a browser has connected in advance
	case r.Next.Kind == httpflow.Probe:
		q.probedAt = timing.Earliest(q.probedAt, r.Since)
	case prospect == Waiting && o.Pod.IsClient(r.Socket) && r.isRepeat:
	case prospect == Waiting && o.Pod.IsClient(r.Socket):
		q.arrivals = append(q.arrivals, r.Since)
		q.requests[r.Cookie], q.isDue = r.Next, q.isDue || time.Since(r.Since) >= o.MinWait
	default:
		q.isBlocked = true
	}
}

// reachableRequests counts the requests that are ahead of all waiting probes. A probe gets its place in the queue when
// it connects, which can be up to MaxProbeDelay before its request arrives.
func (q *queue) reachableRequests() (count int) {
	for _, at := range q.arrivals {
		if q.probedAt.IsZero() || q.probedAt.Sub(at) > MaxProbeDelay {
			count++
		}
	}
	return count
}

// startDequeuer starts a dequeuer for the first of the queues, unless one already runs in the pod. It returns the
// number of requests that the dequeuer will try to hand over.
func (p *pod) startDequeuer(o Order, queues []*queue) int {
	if len(queues) == 0 || o.Limit == 0 || p.isDequeuing.Swap(true) {
		return 0
	}
	q := queues[0]
	lengths := map[serverSocket]int{}
	for _, l := range q.listeners {
		if listener, err := p.findSocket(l.Inode); err != nil {
			p.noteResult(err)
		} else {
			lengths[listener] = int(l.AcceptQueue().Length)
		}
	}
	d := &dequeuer{pod: p, order: o, queue: q, left: min(o.Limit, q.reachableRequests()), hidden: map[uint64]bool{}}
	count := d.left
	go d.run(lengths)
	return count
}

// dequeuer accepts connections from a queue in place of the server, and hands their requests over.
type dequeuer struct {
	*pod
	order Order
	queue *queue
	// left is how many more requests the dequeuer may hand over.
	left int
	// receiver is the connection for the next request, or nil. It is dialed before that request is accepted.
	receiver *net.TCPConn
	// hidden has the connections that pod.survey found in the queue, and that the dequeuer hasn't accepted yet. Conceal
	// already hides all of them, because the dequeuer learns only after accept which one it has got.
	hidden map[uint64]bool
}

func (d *dequeuer) run(lengths map[serverSocket]int) {
	defer d.isDequeuing.Store(false)
	defer d.node.noteDequeue(d.order.UID)
	for listener, length := range lengths {
		for ; length > 0 && d.left > 0; length-- {
			if err := d.acceptNext(listener); err != nil {
				d.noteResult(err)
				break
			}
		}
	}
	for cookie := range d.hidden {
		d.node.owned.Delete(cookie)
	}
	if d.receiver != nil {
		_ = d.receiver.Close() // it has got nothing
	}
}

func (d *dequeuer) acceptNext(listener serverSocket) error {
	slot := d.takeSlot(0, 0)
	if slot == nil {
		return errStandstill
	}
	client, err := d.accept(listener.Socket)
	if err != nil {
		slot.release()
		return err
	}
	cookie, x := cookieOf(client), newExchange(d.order, client)
	isSurveyed := d.hidden[cookie]
	delete(d.hidden, cookie)
	slot.concealSockets(cookie)
	r, isRequest := d.queue.requests[cookie]
	if isRequest {
		d.left--
	}
	// A connection without a remote address was reset while it waited, so its request must not run.
	if client.RemoteAddr() == nil {
		slot.release()
		return client.Close()
	}
	d.disown(httpflow.Key{Local: addressOf(client.LocalAddr()), Remote: addressOf(client.RemoteAddr())})
	if isRequest {
		x.server, d.receiver = d.receiver, nil
		slot.concealSockets(cookieOf(x.server))
		d.noteResult(nil)
	}
	go func() {
		defer slot.release()
		if !isRequest {
			d.routeStray(listener, x, slot)
			return
		}
		d.relay(listener.lifetimes, d.order, x, r)
	}()
	// This connection arrived after pod.survey had listed the queue. The dequeuer gets that far only if the server
	// accepts connections too. So stop here.
	if !isSurveyed {
		return takeover.ErrChanged
	}
	return nil
}

// accept connects to a receiver, and only then takes a connection from the server.
func (d *dequeuer) accept(listener takeover.Socket) (client *net.TCPConn, err error) {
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
