package handover

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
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
	// maxSurveyed limits the waiting connections that one round looks at.
	maxSurveyed = 20000
)

var errNotFollowed = errors.New("the severer doesn't follow the pod's connections yet")

// request is an unread request. Its Boundary shows where the request begins in the connection's bytes.
type request struct {
	sockets.Socket
	httpflow.Boundary
	// isRepeat is true if the request repeats a suspect. Only survey sets it.
	isRepeat bool
}

// point returns the state in which the connection must still be when the severer takes it.
func (r request) point(maxUnread int) takeover.Point {
	return takeover.Point{
		Local: r.Local, Remote: r.Remote, Read: r.Read, Written: r.Written, ReadSeq: r.ClientSeq, WriteSeq: r.ServerSeq, MaxUnread: maxUnread,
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
	if p, _ := n.findPod(uid); p != nil {
		var r request
		p.withFlows(func(flows *httpflow.Table) { r, prospect = assessHandover(flows, s) })
		if prospect == Waiting && p.isSuspect(r.Next.Fingerprint) {
			return None
		}
	}
	return prospect
}

// assessHandover decides whether a connection can be handed over. The server must have read and written exactly up to
// the connection's last boundary, which is the end of the last complete request and its answer. Then the server owes no
// answer, and its first unread byte begins a request.
func assessHandover(flows *httpflow.Table, s sockets.Socket) (request, Prospect) {
	b, isFollowed := flows.Boundary(keyOf(s))
	r, c := request{Socket: s, Boundary: b}, podconns.Counters(s)
	switch {
	case !isFollowed, b.HasLogin, s.TCPInfo == nil, c.HasCallerLeft, c.Read != b.Read, c.Written != b.Written, c.Unread > maxUnreadBytes/2:
	// No request waits. Either the connection is between two requests, or a request may still be on its way.
	case b.Next.Kind == 0 && (b.Read > 0 && c.Unread == 0 || min(time.Since(b.Since), time.Since(b.ReceivedAt)) < firstRequestWait):
		return r, Idle
	case r.hasMissedPackets():
	case b.Next.OpensWebSocket: // it would depend on the severer for good, even if the server has only paused
	case b.Next.Kind == httpflow.ForService:
		return r, Waiting
	}
	return r, None
}

// Round begins to hand over the requests that wait, and returns how many it has begun. It doesn't wait for their
// answers. An error means that handovers don't work, so the caller should close the pod's connections as usual.
func (n *Node) Round(ctx context.Context, o Order) (begun int, err error) {
	p, err := n.beginRound(o)
	if err != nil {
		return 0, err
	}
	defer p.roundMu.Unlock()
	p.repeats.setOrder(o)
	requests, queues, err := p.survey(ctx, o)
	if err != nil {
		return 0, err
	}
	// The server has stopped reading during a drain. A later round finds these requests without their splices.
	requests = slices.DeleteFunc(requests, func(r request) bool {
		x := p.spliceOf(r.Socket)
		if x != nil {
			x.stepOut()
		}
		return x != nil
	})
	begun = p.startDequeuer(o, queues)
	for _, r := range requests {
		if begun < o.Limit && p.beginRequest(o, r) {
			begun++
		}
	}
	return begun, p.checkStandstill(len(requests)+len(queues) > 0)
}

// survey lists the pod's sockets. It returns the requests to hand over on accepted connections, the oldest first. It
// also returns the accept queues from which requests can be taken.
func (p *pod) survey(ctx context.Context, o Order) (requests []request, queues []*queue, err error) {
	var all []sockets.Socket
	read := readCounts{}
	q := o.Pod.Narrow(sockets.Query{States: []sockets.State{sockets.Listen, sockets.Established, sockets.CloseWait}, WithTCPInfo: true})
	err = p.diag.List(ctx, q, func(s sockets.Socket) error {
		read.add(s)
		// A connection has no inode until the server has accepted it.
		if o.Receivers[s.Local.Port()].IsValid() && (s.ReadQueue > 0 || s.Inode == 0) && len(all) < maxSurveyed {
			all = append(all, s)
		}
		return nil
	})
	byPort := map[uint16]*queue{}
	p.withFlows(func(flows *httpflow.Table) {
		suspects := flows.Suspects(read.of)
		for _, s := range all {
			r, prospect := assessHandover(flows, s)
			r.isRepeat = suspects.Include(r.Next.Fingerprint, o.IsReceiverLast)
			if port := s.Local.Port(); s.State == sockets.Listen || s.Inode == 0 {
				byPort[port] = cmp.Or(byPort[port], &queue{port: port, requests: map[uint64]httpflow.Request{}})
				byPort[port].add(o, r, prospect)
			} else if prospect == Waiting && !r.isRepeat && o.Pod.IsClient(s) && time.Since(r.Since) >= o.MinWait {
				requests = append(requests, r)
			}
		}
	})
	for _, q := range byPort {
		if q.isDue && !q.isBlocked && q.reachableRequests() > 0 {
			queues = append(queues, q)
		}
	}
	slices.SortFunc(requests, func(a, b request) int { return a.Since.Compare(b.Since) })
	return requests, queues, err
}

// beginRequest starts the handover of a connection that the server has accepted. It returns false if it gets no slot,
// or can't find the socket. A later round then tries again.
func (p *pod) beginRequest(o Order, r request) bool {
	slot := p.takeSlot(r.Cookie, int(r.ReadQueue)+uploadSlack)
	if slot == nil {
		return false
	}
	old, err := p.findConnection(r.Socket)
	if err != nil {
		p.noteResult(err)
		slot.release()
		return false
	}
	go func() {
		defer slot.release()
		x, err := p.takeRequest(o, r, old, slot)
		p.noteResult(err)
		if err == nil {
			p.relay(old.lifetimes, o, x, r.Next)
		} else if errors.Is(err, takeover.ErrTorn) {
			o.OnTaken()
			o.OnEnd(err)
		}
	}()
	return true
}

// relay passes a taken request to its receiver.
func (p *pod) relay(lifetime lifetimes, o Order, x *exchange, r httpflow.Request) {
	p.reportTaken(o, x.client)
	x.relay(lifetime, r)
}

// reportTaken calls o.OnTaken. The receiver's answer leaves through this pod's interface, so reportTaken also tells the
// counter not to count it as this pod's answer.
func (p *pod) reportTaken(o Order, client net.Conn) {
	p.node.counter.Ignore(addressOf(client.LocalAddr()), addressOf(client.RemoteAddr()))
	o.OnTaken()
}

// takeRequest connects to a receiver, and only then takes the connection from the server.
func (p *pod) takeRequest(o Order, r request, old serverConnection, slot *slot) (*exchange, error) {
	receiver, err := p.dialReceiver(o.Receivers[r.Local.Port()])
	if err != nil {
		return nil, err
	}
	slot.concealSockets(cookieOf(receiver))
	client, unread, err := p.take(r.Socket, old, r.point(slot.bytes), slot)
	if err != nil {
		return nil, errors.Join(err, receiver.Close())
	}
	x := newExchange(o, client)
	x.server, x.unread = receiver, unread
	return x, nil
}
