package handover

import (
	"github.com/rollcall-dev/rollcall/severer/buffers"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// queue has the connections that an application hasn't accepted on one port.
//
// The kernel gives these connections out in order. To reach a request, the severer must therefore accept every connection
// ahead of it. It returns those that it may not hand over to the end of the queue: see returned.
//
// A returned connection depends on the severer until it ends, which with HTTP is after one answer. So the severer leaves
// the whole queue alone while it has a client with another protocol. That lasts until the application accepts this
// client, or the client's connection is reset.
type queue struct {
	port      uint16
	listeners []sockets.Socket
	// cookies has all connections in the queue. movable has the requests to hand over, and pinned has those that
	// Order.MayMove has refused, both by cookie.
	cookies         []uint64
	movable, pinned map[uint64]request
	// oldest is the caller of the oldest movable request.
	oldest Caller
	// needsNoReturn has the connections that are movable, or are returned already, by cookie.
	needsNoReturn map[uint64]bool
	// isDue is true if a movable request has waited for Order.MinWait. isBlocked is true if the queue has a client that
	// can be neither handed over nor returned.
	isDue, isBlocked bool
}

func newQueue(port uint16) *queue {
	return &queue{port: port, movable: map[uint64]request{}, pinned: map[uint64]request{}, needsNoReturn: map[uint64]bool{}}
}

func (q *queue) add(o Order, r request, prospect Prospect) {
	if r.State == sockets.Listen {
		q.listeners = append(q.listeners, r.Socket)
		return
	}
	q.cookies = append(q.cookies, r.Cookie)
	switch {
	case prospect == Waiting, r.Next.Kind == httpflow.FromMonitor:
	case !o.Pod.IsClient(r.Socket), r.State != sockets.Established:
	case r.ReadQueue == 0: // the request is on its way, or a pool has connected in advance
	default:
		q.isBlocked = true
	}
}

// addRelayed adds a connection that the severer has made: a returned one, or a Hop.
func (q *queue) addRelayed(s sockets.Socket, isReturned bool) {
	q.cookies = append(q.cookies, s.Cookie)
	if isReturned {
		q.needsNoReturn[s.Cookie] = true
	}
}

// addRequest records the answer of Order.MayMove for a connection of the queue. The oldest requests must come first.
func (q *queue) addRequest(r request, mayMove, isDue bool) {
	if !mayMove {
		q.pinned[r.Cookie] = r
		return
	}
	if len(q.movable) == 0 {
		q.oldest = r.caller
	}
	q.movable[r.Cookie], q.needsNoReturn[r.Cookie], q.isDue = r, true, q.isDue || isDue
}

// strays counts the connections that a dequeuer may have to return for the first time.
func (q *queue) strays() int { return len(q.cookies) - len(q.needsNoReturn) }

// startDequeuer starts a dequeuer for the first of the queues, unless one already runs in the pod. It returns the
// number of requests that the dequeuer will try to hand over.
func (p *pod) startDequeuer(o Order, queues []*queue) int {
	if len(queues) == 0 || o.Limit == 0 || p.isDequeuing.Swap(true) {
		return 0
	}
	q := queues[0]
	lengths := map[appSocket]int{}
	for _, l := range q.listeners {
		if listener, err := p.findSocket(l.Inode); err != nil {
			p.noteResult(err)
		} else {
			lengths[listener] = int(l.AcceptQueue().Length)
		}
	}
	d := &dequeuer{pod: p, order: o, queue: q, left: min(o.Limit, len(q.movable)), hidden: map[uint64]bool{}}
	count := d.left
	go d.run(lengths)
	return count
}

// dequeuer accepts connections from a queue in place of the application, and hands their requests over.
//
// It learns only after accept which connection it has got, and so from which address to dial. So it dials only for the
// oldest request in advance, which shows that handovers work. The other requests dial concurrently, once they are accepted.
type dequeuer struct {
	*pod
	order Order
	queue *queue
	// left is how many more requests the dequeuer may hand over.
	left int
	// receiver is the connection from the address of queue.oldest, until a request uses it.
	receiver *buffers.Conn
	// hidden has the connections that pod.survey found in the queue, and that the dequeuer hasn't accepted yet. Conceal
	// already hides all of them.
	hidden map[uint64]bool
}

func (d *dequeuer) run(lengths map[appSocket]int) {
	defer d.isDequeuing.Store(false)
	defer d.node.noteDequeue(d.order.UID)
	if err := d.begin(); err != nil {
		d.noteResult(err)
		return
	}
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

// begin checks that the severer can both hand a request over and return one.
func (d *dequeuer) begin() (err error) {
	if !d.node.slots.TryAcquire(1) {
		return errStandstill
	}
	d.node.slots.Release(1)
	if err := d.router.Prepare(d.queue.oldest.Local.Addr()); err != nil {
		return err
	}
	if d.receiver, err = d.dialReceiver(d.order, d.queue.oldest, dialTimeout); err != nil {
		return err
	}
	for _, cookie := range d.queue.cookies {
		// The previous dequeuer may have accepted the connection since the survey. It must then stay hidden.
		if _, isTaken := d.node.owned.LoadOrStore(cookie, true); !isTaken {
			d.hidden[cookie] = true
		}
	}
	return nil
}

func (d *dequeuer) acceptNext(listener appSocket) error {
	slot := d.takeSlot(0, 0)
	if slot == nil {
		return errStandstill
	}
	conn, err := takeover.Accept(listener.Socket)
	if err != nil {
		slot.release()
		return err
	}
	cookie := cookieOf(conn)
	isSurveyed := d.hidden[cookie]
	delete(d.hidden, cookie)
	slot.concealSockets(cookie)
	r, isMovable := d.queue.movable[cookie]
	if isMovable {
		d.left--
	}
	// A connection without a remote address was reset while it waited, so its request must not run.
	if conn.RemoteAddr() == nil {
		slot.release()
		return conn.Close()
	}
	var receiver *buffers.Conn
	if isMovable && r.caller.Remote.Addr() == d.queue.oldest.Remote.Addr() {
		receiver, d.receiver = d.receiver, nil
	}
	caller := Caller{Local: addressOf(conn.LocalAddr()), Remote: addressOf(conn.RemoteAddr()), Cookie: cookie}
	if back := d.findReturned(caller.key()); back == nil {
		go d.route(&taken{exchange: d.newExchange(d.order, conn), lifetimes: listener.lifetimes, pod: d.pod, slot: slot, caller: caller}, cookie, receiver)
	} else {
		back.withdraw(conn, move{isMovable, d.order, receiver})
		slot.release()
	}
	// This connection arrived after pod.survey had listed the queue. The dequeuer gets that far only if the application
	// accepts connections too. So stop here.
	if !isSurveyed {
		return takeover.ErrChanged
	}
	return nil
}

// route finds a pod for an accepted connection, and releases its slot in the end. receiver may be nil.
func (d *dequeuer) route(t *taken, cookie uint64, receiver *buffers.Conn) {
	defer t.slot.release()
	defer func() { _ = t.client.Close() }() // a relay has closed it already
	if receiver != nil {
		t.app = receiver
	}
	if r, isMovable := d.queue.movable[cookie]; isMovable {
		t.caller, t.request, t.since = r.caller, r.Next, r.Since
		t.handOver(d.order)
	} else if r, isPinned := d.queue.pinned[cookie]; isPinned {
		t.caller, t.request, t.since = r.caller, r.Next, r.Since
		t.returnToPod(d.order)
	} else {
		t.routeStray(d.order)
	}
}
