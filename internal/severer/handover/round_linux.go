package handover

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
)

const (
	// firstRequestWait is how long a new connection may be silent, and still count as HTTP.
	firstRequestWait = time.Second
	// clockSlack covers the ticks of the kernel's clock, and the time between listing a socket and judging it.
	clockSlack = time.Second
	// uploadSlack is how much more data may arrive between listing a connection and taking it.
	uploadSlack = 16 << 10
	// maxSurveyed limits the waiting connections that one round looks at.
	maxSurveyed = 20000
)

var errNotFollowed = errors.New("the severer doesn't follow the pod's connections yet")

// request is an unread request, with its proof.
type request struct {
	sockets.Socket
	httpflow.Boundary
}

func (r request) point(maxUnread int) takeover.Point {
	return takeover.Point{
		Local: r.Local, Remote: r.Remote, Read: r.Read, Written: r.Written, ReadSeq: r.ClientSeq, WriteSeq: r.ServerSeq, MaxUnread: maxUnread,
	}
}

// Prospect returns whether a round can save a connection. The socket needs its TCPInfo.
func (n *Node) Prospect(uid types.UID, s sockets.Socket) (prospect Prospect) {
	if p, _ := n.findPod(uid); p != nil { // Round returns the error
		p.withFlows(func(flows *httpflow.Table) { _, prospect = prove(flows, s) })
	}
	return prospect
}

// prove compares what the server has read and written with the connection's last boundary.
func prove(flows *httpflow.Table, s sockets.Socket) (request, Prospect) {
	b, isFollowed := flows.Boundary(keyOf(s))
	r, c := request{s, b}, podconns.Counters(s)
	switch {
	case !isFollowed, s.TCPInfo == nil, c.HasCallerLeft, c.Read != b.Read, c.Written != b.Written, c.Unread > maxUnreadBytes/2:
	case b.Next.Kind == 0 && (b.Read > 0 && c.Unread == 0 || min(time.Since(b.Since), time.Since(b.ReceivedAt)) < firstRequestWait):
		return r, Idle
	case c.SinceReceive+clockSlack < time.Since(b.ReceivedAt): // packets were missed, so this may be a later connection
	case b.Next.Kind == httpflow.ForService:
		return r, Waiting
	}
	return r, None
}

// Round begins to hand over the requests that wait, and returns their number. It doesn't wait for them. After an
// error, the caller should close the pod's connections as usual.
func (n *Node) Round(ctx context.Context, o Order) (begun int, err error) {
	p, err := n.beginRound(o.UID)
	if err != nil {
		return 0, err
	}
	defer p.roundMu.Unlock()
	requests, queues, err := p.survey(ctx, o)
	if err != nil {
		return 0, err
	}
	begun = p.beginQueues(o, queues)
	for _, r := range requests {
		if begun < o.Limit && p.beginRequest(o, r) {
			begun++
		}
	}
	return begun, p.health(len(requests)+len(queues) > 0)
}

// survey finds the requests on accepted connections, the oldest first, and the accept queues that may be emptied.
func (p *pod) survey(ctx context.Context, o Order) (requests []request, queues []*queue, err error) {
	var all []sockets.Socket
	q := o.Pod.Narrow(sockets.Query{States: []sockets.State{sockets.Listen, sockets.Established, sockets.CloseWait}, WithTCPInfo: true})
	err = p.diag.List(ctx, q, func(s sockets.Socket) error {
		if len(o.Receivers[s.Local.Port()]) > 0 && (s.ReadQueue > 0 || s.Inode == 0) && len(all) < maxSurveyed {
			all = append(all, s)
		}
		return nil
	})
	byPort := map[uint16]*queue{}
	p.withFlows(func(flows *httpflow.Table) {
		for _, s := range all {
			r, prospect := prove(flows, s)
			if port := s.Local.Port(); s.State == sockets.Listen || s.Inode == 0 {
				byPort[port] = cmp.Or(byPort[port], &queue{port: port, requests: map[uint64]httpflow.Request{}})
				byPort[port].add(o, r, prospect)
			} else if prospect == Waiting && o.Pod.IsClient(s) && time.Since(r.Since) >= o.MinWait {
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

// beginRequest starts the handover of an accepted connection. It returns false if that has to wait.
func (p *pod) beginRequest(o Order, r request) bool {
	slot := p.takeSlot(r.Cookie, int(r.ReadQueue)+uploadSlack)
	if slot == nil {
		return false
	}
	held, err := p.copyConnection(r.Socket)
	if err != nil {
		p.noteResult(err)
		slot.release()
		return false
	}
	go func() {
		defer slot.release()
		x, err := p.takeRequest(o, r, held, slot)
		unix.Close(held.fd)
		p.noteResult(err)
		if err == nil {
			p.relay(held.lifetime, o, x, r.Next)
		} else if errors.Is(err, takeover.ErrTorn) {
			o.OnTaken()
			o.OnEnd(err)
		}
	}()
	return true
}

// relay passes a taken request to its receiver. The answer must not count as one of this pod.
func (p *pod) relay(ctx context.Context, o Order, x *exchange, r httpflow.Request) {
	p.node.counter.Ignore(addressOf(x.client.LocalAddr()), addressOf(x.client.RemoteAddr()))
	o.OnTaken()
	o.OnEnd(x.pass(ctx, r))
}

// takeRequest connects to a receiver, and only then takes the connection from the server.
func (p *pod) takeRequest(o Order, r request, old heldConnection, slot *slot) (*exchange, error) {
	receiver, err := p.dialReceiver(o.Receivers[r.Local.Port()])
	if err != nil {
		return nil, err
	}
	slot.own(cookieOf(receiver))
	client, unread, err := p.take(r.Socket, old, r.point(slot.bytes), slot)
	if err != nil {
		return nil, errors.Join(err, receiver.Close())
	}
	return &exchange{client: client, server: receiver, unread: unread, maxSilence: o.MaxSilence}, nil
}

// take moves a connection from the server's socket old to a new one. It also returns the unread bytes.
func (p *pod) take(s sockets.Socket, old heldConnection, at takeover.Point, slot *slot) (client *net.TCPConn, unread []byte, err error) {
	if !isPlainTCP(old.fd) {
		p.withFlows(func(flows *httpflow.Table) { flows.Forget(keyOf(s)) })
		return nil, nil, takeover.ErrChanged
	}
	var spare [2]int
	for i := range spare {
		if spare[i], err = p.newTCPSocket(s.Remote); err != nil {
			return nil, nil, err
		}
		defer unix.Close(spare[i])
	}
	slot.own(socketCookie(spare[0]), socketCookie(spare[1]))
	p.node.owned.Store(s.Cookie, true)
	take := func() { client, unread, err = takeover.Take(old.fd, spare[0], spare[1], at) }
	// A server that can't be paused is unlikely to wake just now, and its client would otherwise wait for a reset.
	if len(old.readers) == 0 || p.pauser.whilePaused(old.readers, take) != nil {
		take()
	}
	if err != nil {
		p.node.owned.Delete(s.Cookie)
		return nil, nil, err
	}
	slot.own(s.Cookie)
	return client, unread, nil
}

// isPlainTCP is false for Multipath TCP.
func isPlainTCP(fd int) bool {
	protocol, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	return protocol == unix.IPPROTO_TCP
}

// cookieOf returns 0 for a closed connection.
func cookieOf(c *net.TCPConn) (cookie uint64) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { cookie = socketCookie(int(fd)) })
	}
	return cookie
}

func socketCookie(fd int) uint64 {
	cookie, _ := unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_COOKIE) // every open socket has one
	return cookie
}
