package handover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/buffers"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

const (
	// firstRequestWait is how long a connection may take to send the head of its first request, and still count as
	// HTTP.
	firstRequestWait = time.Second
	// clockSlack is by how much the kernel and the capture may disagree about when data last arrived. It covers the
	// ticks of the kernel's clock, and the time between listing a socket and judging it.
	clockSlack = time.Second
	// uploadSlack is how much more data may arrive between listing a connection and taking it.
	uploadSlack = 16 << 10
	// dialTimeout limits an attempt to reach the receiver. lastDialTimeout does if the application has already lost the
	// connection. It outlasts two lost SYNs.
	dialTimeout, lastDialTimeout = 1500 * time.Millisecond, 4 * time.Second
	// maxSurveyed limits the waiting connections that one round looks at.
	maxSurveyed = 20000
)

var errNotFollowed = errors.New("the severer doesn't follow the pod's connections yet")

// request is an unread request. Its Boundary shows where the request begins in the connection's bytes.
type request struct {
	sockets.Socket
	httpflow.Boundary
	// caller is the client's own connection. Only survey sets it.
	caller Caller
}

// point returns the state in which the connection must still be when the severer takes it.
func (r request) point(maxUnread int) takeover.Point {
	return takeover.Point{
		Local: r.Local, Remote: r.Remote, Read: r.Read, Written: r.Written, ReadSeq: r.ClientSeq, WriteSeq: r.AppSeq, MaxUnread: maxUnread,
		Harmless: httpflow.HarmlessBytes,
	}
}

// hasMissedPackets reports whether the kernel has received data later than the capture has seen any. The boundary may
// then belong to an earlier connection with the same addresses and ports.
func (r request) hasMissedPackets() bool {
	return podconns.Counters(r.Socket).SinceReceive+clockSlack < time.Since(r.ReceivedAt)
}

// Prospect returns whether a round can save a connection. The socket needs its TCPInfo.
func (n *Node) Prospect(uid types.UID, s sockets.Socket) (prospect Prospect) {
	// Ignore the error here, because Round returns the same one.
	if p, _ := n.findPod(uid); p != nil && p.router.Find(s.Local, s.Remote) == nil {
		var r request
		p.withFlows(func(flows *httpflow.Table) { r, prospect = assessHandover(flows, s) })
		if prospect == Waiting && p.isSuspect(r.Next.Fingerprint) {
			return None
		}
	}
	return prospect
}

// assessHandover decides whether a connection can be handed over. The application must have read and written exactly up
// to the connection's last boundary, which is the end of the last complete request and its answer. Then the application
// owes no answer, and its first unread byte begins a request.
func assessHandover(flows *httpflow.Table, s sockets.Socket) (request, Prospect) {
	b, isFollowed := flows.Boundary(keyOf(s))
	r, c := request{Socket: s, Boundary: b}, podconns.Counters(s)
	switch {
	case !isFollowed, b.HasLogin, s.TCPInfo == nil, c.HasCallerLeft, c.Read != b.Read, c.Written != b.Written, c.Unread > maxUnreadBytes/2:
	// No request waits. Either the connection is between two requests, or a request may still be on its way.
	case b.Next.Kind == 0 && (b.Read > 0 && c.Unread == 0 || min(time.Since(b.Since), time.Since(b.ReceivedAt)) < firstRequestWait):
		return r, Idle
	case r.hasMissedPackets():
	case b.Next.OpensWebSocket: // it would depend on the severer for good, even if the application has only stalled
	case b.Next.Kind == httpflow.ForService:
		return r, Waiting
	}
	return r, None
}

// Round begins to hand over the requests that wait, and returns how many have begun since the previous round. It doesn't
// wait for their answers. An error means that handovers don't work, so the caller should close the pod's connections as usual.
func (n *Node) Round(ctx context.Context, o Order) (begun int, err error) {
	p, err := n.beginRound(o)
	if err != nil {
		return 0, err
	}
	defer p.roundMu.Unlock()
	p.repeats.isReceiverLast.Store(o.IsReceiverLast)
	requests, queues, err := p.survey(ctx, o)
	if err != nil {
		return 0, err
	}
	// The application has stopped reading during a drain. A later round finds these requests without their splices.
	requests = slices.DeleteFunc(requests, func(r request) bool {
		x := p.spliceOf(r.Socket)
		if x != nil {
			x.stepOut()
		}
		return x != nil
	})
	begun = p.startDequeuer(o, queues)
	begun += p.replaceBacklog(o, p.findDue(requests, min(o.Limit-begun, maxBacklog)))
	return begun, p.checkStandstill(len(requests)+len(queues) > 0)
}

// findDue returns up to limit of the requests, with their sockets. If a socket is missing, a later round tries again.
func (p *pod) findDue(requests []request, limit int) (due []dueRequest) {
	for _, r := range requests {
		if len(due) >= limit {
			break
		}
		if p.isBusy(r.Cookie) {
			continue
		}
		if old, err := p.findConnection(r.Socket); err != nil {
			p.noteResult(err)
		} else {
			due = append(due, dueRequest{r, old})
		}
	}
	return due
}

// survey lists the pod's sockets. It returns the requests to hand over on accepted connections, the oldest first. It
// also returns the accept queues from which requests can be taken.
func (p *pod) survey(ctx context.Context, o Order) (requests []request, queues []*queue, err error) {
	waiting, byPort, err := p.listWaiting(ctx, o)
	if err != nil || len(waiting) == 0 {
		return nil, nil, err
	}
	// The question includes the requests that aren't due yet, so that their answers are cached when they are.
	callers := make([]Caller, len(waiting))
	for i, r := range waiting {
		callers[i] = r.caller
	}
	for i, mayMove := range o.MayMove(ctx, callers) {
		switch r, isDue := waiting[i], time.Since(waiting[i].Since) >= o.MinWait; {
		case r.Inode == 0:
			byPort[r.Local.Port()].addRequest(r, mayMove, isDue)
		case mayMove && isDue:
			requests = append(requests, r)
		}
	}
	for _, q := range byPort {
		if q.isDue && !q.isBlocked && (q.strays() == 0 || q.strays()+int(p.node.returnedCount.Load()) <= MaxReturned) {
			queues = append(queues, q)
		}
	}
	return requests, queues, nil
}

// listWaiting returns the requests that can be handed over if their callers may move, the oldest first. It also returns
// the accept queues, by port.
func (p *pod) listWaiting(ctx context.Context, o Order) (waiting []request, byPort map[uint16]*queue, err error) {
	var direct, relayed []sockets.Socket
	read := readCounts{}
	q := o.Pod.Narrow(sockets.Query{States: []sockets.State{sockets.Listen, sockets.Established, sockets.CloseWait}, WithTCPInfo: true})
	err = p.diag.List(ctx, q, func(s sockets.Socket) error {
		p.countRead(read, s)
		// A connection has no inode until the application has accepted it.
		switch {
		case !o.Receivers[s.Local.Port()].IsValid(), s.ReadQueue == 0 && s.Inode != 0, len(direct) == maxSurveyed:
		case p.router.Find(s.Local, s.Remote) == nil:
			direct = append(direct, s)
		case s.Inode == 0:
			relayed = append(relayed, s)
		}
		return nil
	})
	byPort = map[uint16]*queue{}
	queueOf := func(s sockets.Socket) *queue {
		port := s.Local.Port()
		if byPort[port] == nil {
			byPort[port] = newQueue(port)
		}
		return byPort[port]
	}
	var suspects httpflow.Suspects
	p.withFlows(func(flows *httpflow.Table) {
		suspects = flows.Suspects(read.of)
		for _, s := range direct {
			r, prospect := assessHandover(flows, s)
			r.caller = callerAt(s)
			r.caller.IsForwarded = r.Next.IsForwarded
			if s.State == sockets.Listen || s.Inode == 0 {
				queueOf(s).add(o, r, prospect)
			}
			if prospect == Waiting && o.Pod.IsClient(s) && !suspects.Include(r.Next.Fingerprint, o.IsReceiverLast) {
				waiting = append(waiting, r)
			}
		}
	})
	for _, s := range relayed {
		back := p.findReturned(keyOf(s))
		queueOf(s).addRelayed(s, back != nil)
		if back != nil && back.isWaiting(s) && (len(suspects) == 0 || !suspects.Include(back.fingerprint(), o.IsReceiverLast)) {
			waiting = append(waiting, request{s, httpflow.Boundary{Next: back.request, Since: back.since}, back.caller})
		}
	}
	slices.SortFunc(waiting, func(a, b request) int { return a.Since.Compare(b.Since) })
	return waiting, byPort, err
}

// beginRequest starts the handover of a connection that the application has accepted. It returns false if it gets no slot.
func (p *pod) beginRequest(o Order, r dueRequest) bool {
	slot := p.takeSlot(r.Cookie, int(r.ReadQueue)+uploadSlack)
	if slot == nil {
		return false
	}
	go func() {
		defer p.continueBacklog()
		defer slot.release()
		x, err := p.takeRequest(o, r.request, r.old, slot)
		p.endStart()
		p.noteResult(err)
		if err == nil {
			p.reportTaken(o, keyOf(r.Socket))
			x.relay(r.old.lifetimes, r.Next)
		} else if errors.Is(err, takeover.ErrTorn) {
			o.OnTaken()
			o.OnEnd(err)
		}
	}()
	return true
}

// reportTaken calls o.OnTaken. The receiver's answer leaves through this pod's interface, so reportTaken also tells the
// counter not to count it as this pod's answer.
func (p *pod) reportTaken(o Order, k httpflow.Key) {
	p.disown(k)
	p.node.counter.Ignore(k.Local, k.Remote)
	o.OnTaken()
}

// takeRequest connects to a receiver, and only then takes the connection from the application.
func (p *pod) takeRequest(o Order, r request, old appConnection, slot *slot) (*exchange, error) {
	receiver, err := p.dialReceiver(o, r.caller, dialTimeout)
	if err != nil {
		return nil, err
	}
	client, unread, err := p.take(r.Socket, old, r.point(slot.bytes), slot)
	if err != nil {
		return nil, errors.Join(err, receiver.Close())
	}
	x := p.newExchange(o, client)
	x.app, x.unread = receiver, unread
	return x, nil
}

// dialReceiver connects to the receiver from a caller's address. Closing the connection resets it.
func (p *pod) dialReceiver(o Order, c Caller, timeout time.Duration) (*buffers.Conn, error) {
	ctx, cancel := context.WithTimeout(p.lifetime, timeout)
	defer cancel()
	conn, err := o.Dial(ctx, c.Remote.Addr(), c.Local.Port())
	if err != nil {
		return nil, fmt.Errorf("the severer can't reach the receiver, so it hands nothing over: %w", err)
	}
	_ = conn.SetLinger(0) // the relay notices a closed connection
	return p.node.windows.Limit(conn, buffers.Near), nil
}
