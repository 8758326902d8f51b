package services

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

var (
	errStandstill  = errors.New("the severer can't take the connections")
	errUnreachable = errors.New("the severer can't reach the receiver")
	errUnfinished  = errors.New("the receiver's answer didn't reach the client")
)

// nodeHandover models handover.Node. It has seen each connection from its start. A Channel speaks HTTP/2 as grpc-go
// does, and all other clients speak HTTP/1.1.
type nodeHandover struct {
	sim  *simulation
	pods map[types.UID]*podHandover
	// relays counts the connections that the severer has. held counts those that it holds for a drain, or has
	// spliced.
	relays, held int
}

// podHandover is the state of a nodeHandover for one pod.
type podHandover struct {
	*nodeHandover
	dequeuedAt, suspendedAt time.Time
	// standstillSince is since when rounds find requests and take none, or zero.
	standstillSince, lastRoundAt time.Duration
	// Idle connections are held until holdsUntil, and their requests go to the receiver of holdOrder.
	holdOrder  handover.Order
	holdsUntil time.Duration
	// splicesUntil is when the last order to drain expires.
	splicesUntil time.Duration
	// checkedAt is when the severer last tested that it can reach a receiver.
	checkedAt map[netip.AddrPort]time.Duration
	goAwayAt  map[*conn]time.Duration
}

func newNodeHandover(s *simulation) *nodeHandover {
	return &nodeHandover{sim: s, pods: map[types.UID]*podHandover{}}
}

func (n *nodeHandover) forPod(uid types.UID) *podHandover {
	if n.pods[uid] == nil {
		n.pods[uid] = &podHandover{nodeHandover: n, checkedAt: map[netip.AddrPort]time.Duration{}, goAwayAt: map[*conn]time.Duration{}}
	}
	return n.pods[uid]
}

func (n *nodeHandover) Problem(types.UID) error             { return nil }
func (n *nodeHandover) DequeuedAt(uid types.UID) time.Time  { return n.forPod(uid).dequeuedAt }
func (n *nodeHandover) SuspendedAt(uid types.UID) time.Time { return n.forPod(uid).suspendedAt }

// Session knows a WebSocket from its handshake on. A Stream and a Watch are no sessions.
func (n *nodeHandover) Session(_ types.UID, s sockets.Socket) session.Kind {
	if c := n.sim.connOf(s); c.isOpen && c.isSession() {
		return session.WebSocket
	}
	return session.None
}

func (n *nodeHandover) StopCounting(s sockets.Socket) {
	c := n.sim.connOf(s)
	c.pod.tap.ignore(c.remote)
}

func (n *nodeHandover) HasSuspects(uid types.UID) bool {
	repeat := &request{kind: longRequest, sentAt: n.sim.now}
	return slices.ContainsFunc(n.sim.pods, func(p *pod) bool { return podUID(p) == uid && p.suspects(repeat) })
}

func (n *nodeHandover) Prospect(_ types.UID, s sockets.Socket) handover.Prospect {
	if s.TCPInfo == nil {
		return handover.None
	}
	return prospectOf(n.sim.connOf(s))
}

// OpenRequests shows the long requests as writes, and all others as GETs. It knows nothing about the calls of a Channel,
// or the messages of a session.
func (n *nodeHandover) OpenRequests(_ types.UID, s sockets.Socket) handover.OpenRequests {
	c := n.sim.connOf(s)
	if c.isChannel() || c.isUpgraded() {
		return handover.OpenRequests{}
	}
	open := cmp.Or(c.serving, c.unread)
	return handover.OpenRequests{AreKnown: true, MayWrite: open != nil && open.kind == longRequest, IsRead: c.serving != nil}
}

func prospectOf(c *conn) handover.Prospect {
	switch {
	case !c.isOpen, c.hasFIN, c.serving != nil, c.isChannel(), c.isSession(), c.isProbe(), c.pod.suspects(c.unread):
		return handover.None
	case c.unread == nil:
		return handover.Idle
	}
	return handover.Waiting
}

// suspects reports whether a request repeats one of httpflow.Suspects. All long requests are the same. The other
// requests differ from each other, or the pod has recently answered the same one. r may be nil.
func (p *pod) suspects(r *request) bool {
	if r == nil || r.kind != longRequest {
		return false
	}
	showsNoHarm := func(c *conn) bool {
		owner, isClient := c.caller.(*client)
		if !isClient || c.pod != p || c.bytesSent == 0 || len(owner.sent) == 0 || owner.sent[0].kind != longRequest {
			return false
		}
		return c.lastSendAt-c.dialedAt <= httpflow.HarmlessAnswerTime && r.sentAt-c.lastSendAt <= httpflow.HarmlessFor
	}
	isRunning := p.longInSlots > 0 || slices.ContainsFunc(p.workers, func(w *process) bool { return w.isInLongRequest })
	return isRunning && !slices.ContainsFunc(p.sim.conns, showsNoHarm)
}

// Round hands over the requests in the accept queue, and then those on accepted connections, the oldest first.
func (n *nodeHandover) Round(ctx context.Context, o handover.Order) (begun int, err error) {
	h, p := n.forPod(o.UID), n.sim.podAt(o.Pod.Addresses[0])
	if !o.Receivers[appPort].IsValid() {
		return 0, h.checkStandstill(false)
	}
	movable := findMovable(ctx, p, o)
	due := slices.DeleteFunc(slices.Clone(p.conns), func(c *conn) bool {
		return c.owner == nil || !movable[c] || n.sim.now-c.lastReceiveAt < o.MinWait
	})
	due = slices.DeleteFunc(due, func(c *conn) bool {
		isSpliced := c.splice != nil
		c.splice.end()
		return isSpliced
	})
	slices.SortStableFunc(due, func(a, b *conn) int { return cmp.Compare(a.lastReceiveAt, b.lastReceiveAt) })
	queued := countReachableRequests(p, o, movable)
	begun, err = min(queued, o.Limit), h.checkStandstill(queued+len(due) > 0)
	h.dequeue(ctx, p, o, movable, begun)
	for _, c := range due {
		if begun >= o.Limit || n.relays == handover.MaxRelays {
			break
		}
		begun++
		if to := h.dialReceiver(o.Receivers[appPort]); to != nil {
			h.handOver(c, to, o)
		}
	}
	return begun, err
}

func callerOf(c *conn) handover.Caller {
	return handover.Caller{Local: netip.AddrPortFrom(c.pod.address, appPort), Remote: c.remote}
}

// findMovable returns the connections whose unread requests may go to the receiver. A relay's request goes no further.
func findMovable(ctx context.Context, p *pod, o handover.Order) map[*conn]bool {
	var waiting []*conn
	var callers []handover.Caller
	for _, c := range p.conns {
		if _, isRelayed := c.caller.(*relay); !isRelayed && prospectOf(c) == handover.Waiting {
			waiting, callers = append(waiting, c), append(callers, callerOf(c))
		}
	}
	movable := map[*conn]bool{}
	if len(waiting) > 0 {
		for i, mayMove := range o.MayMove(ctx, callers) {
			movable[waiting[i]] = mayMove
		}
	}
	return movable
}

// countReachableRequests counts the movable requests in the accept queue. It returns zero until one of them is due, and
// while the queue has a client with another protocol.
func countReachableRequests(p *pod, o handover.Order, movable map[*conn]bool) (count int) {
	isDue := false
	for _, c := range p.acceptQueue {
		switch {
		case movable[c]:
			count++
			isDue = isDue || p.sim.now-c.lastReceiveAt >= o.MinWait
		case c.isOpen && !c.hasFIN && c.isChannel():
			return 0
		}
	}
	if !isDue {
		return 0
	}
	return count
}

// dequeue accepts connections in place of the application, until it has handed over count waiting clients. A returned
// connection looks the same to the application and to the severer, so the model only moves it to the end of the queue.
func (h *podHandover) dequeue(ctx context.Context, p *pod, o handover.Order, movable map[*conn]bool, count int) {
	for count > 0 && h.relays < handover.MaxRelays {
		h.dequeuedAt = epoch.Add(h.sim.now)
		to := h.dialReceiver(o.Receivers[appPort])
		if to == nil {
			return
		}
		c := p.acceptQueue[0]
		p.acceptQueue = p.acceptQueue[1:]
		switch {
		case !c.isOpen:
		case movable[c]:
			h.handOver(c, to, o)
			count--
		case c.hasFIN && (c.isProbe() || c.unread == nil): // nothing is lost with it
			c.detach()
		// The severer can't tell a client that has left from one that has only finished sending.
		case c.hasFIN && !c.isChannel() && mayMove(ctx, c, c.unread, o):
			h.handOver(c, to, o)
		default:
			p.acceptQueue = append(p.acceptQueue, c)
		}
	}
}

// mayMove reports whether the request of one connection may go to the receiver.
func mayMove(ctx context.Context, c *conn, r *request, o handover.Order) bool {
	_, isClient := c.caller.(*client)
	return isClient && !c.isSession() && !c.pod.suspects(r) && o.MayMove(ctx, []handover.Caller{callerOf(c)})[0]
}

func (h *podHandover) handOver(c *conn, to *pod, o handover.Order) {
	h.sim.note("severer: hands a request over from %s to %s", c.pod, to)
	if c.pod.isStalledFor(c) {
		c.unread.rescuedAt = h.sim.now
	}
	h.standstillSince = 0
	o.OnTaken()
	h.take(c, o.MaxSilence, o.OnEnd).dial(to)
}

// dialReceiver returns nil if the receiver can't be reached.
func (h *podHandover) dialReceiver(receiver netip.AddrPort) *pod {
	if p := h.sim.podAt(receiver.Addr()); p.isReachable() {
		return p
	}
	return nil
}

// checkStandstill records a round. It returns an error once requests have waited for handover.MaxStandstill, and none
// was taken.
func (h *podHandover) checkStandstill(hasWork bool) error {
	now := h.sim.now
	if hasFailed := h.lastRoundAt-h.standstillSince >= handover.MaxStandstill; now-h.lastRoundAt > handover.MaxStandstill || !hasWork && !hasFailed {
		h.standstillSince = 0
	}
	h.lastRoundAt = now
	if hasWork {
		h.standstillSince = cmp.Or(h.standstillSince, now)
	}
	if h.standstillSince > 0 && now-h.standstillSince >= handover.MaxStandstill {
		return errStandstill
	}
	return nil
}
