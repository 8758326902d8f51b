package services

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/handover"
	"github.com/rollcall-dev/rollcall/internal/severer/httpflow"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

var (
	errStandstill  = errors.New("the severer can't take the connections")
	errUnreachable = errors.New("the pod can't reach its peers")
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
	dequeuedAt, pausedAt time.Time
	// standstillSince is since when rounds find requests and take none, or zero.
	standstillSince, lastRoundAt time.Duration
	// Idle connections are held until holdsUntil, and their requests go to holdReceiver.
	holdReceiver netip.AddrPort
	holdsUntil   time.Duration
	// receiver is that of the last round that had one, at orderedAt.
	receiver  netip.AddrPort
	orderedAt time.Duration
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

func (n *nodeHandover) Problem(types.UID) error            { return nil }
func (n *nodeHandover) DequeuedAt(uid types.UID) time.Time { return n.forPod(uid).dequeuedAt }
func (n *nodeHandover) PausedAt(uid types.UID) time.Time   { return n.forPod(uid).pausedAt }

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

// OpenRequests shows the long requests as writes, and all others as GETs. It knows nothing about the calls of a Channel.
func (n *nodeHandover) OpenRequests(_ types.UID, s sockets.Socket) handover.OpenRequests {
	c := n.sim.connOf(s)
	if c.isChannel() {
		return handover.OpenRequests{}
	}
	open := cmp.Or(c.serving, c.unread)
	return handover.OpenRequests{AreKnown: true, MayWrite: open != nil && open.kind == longRequest, IsRead: c.serving != nil}
}

func prospectOf(c *conn) handover.Prospect {
	switch {
	case !c.isOpen, c.hasFIN, c.serving != nil, c.isChannel(), c.isProbe(), c.pod.suspects(c.unread):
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
func (n *nodeHandover) Round(_ context.Context, o handover.Order) (begun int, err error) {
	h, p := n.forPod(o.UID), n.sim.podAt(o.Pod.Addresses[0])
	if !o.Receivers[serverPort].IsValid() {
		return 0, h.checkStandstill(false)
	}
	h.receiver, h.orderedAt = o.Receivers[serverPort], n.sim.now
	due := slices.DeleteFunc(slices.Clone(p.conns), func(c *conn) bool {
		return c.owner == nil || prospectOf(c) != handover.Waiting || n.sim.now-c.lastReceiveAt < o.MinWait
	})
	due = slices.DeleteFunc(due, func(c *conn) bool {
		isSpliced := c.splice != nil
		c.splice.end()
		return isSpliced
	})
	slices.SortStableFunc(due, func(a, b *conn) int { return cmp.Compare(a.lastReceiveAt, b.lastReceiveAt) })
	queued := countReachableRequests(p, o)
	begun, err = min(queued, o.Limit), h.checkStandstill(queued+len(due) > 0)
	h.dequeue(p, o, begun)
	for _, c := range due {
		if begun >= o.Limit || n.relays == handover.MaxRelays {
			break
		}
		begun++
		if to := h.dialReceiver(o.Receivers[serverPort]); to != nil {
			h.handOver(c, to, o)
		}
	}
	return begun, err
}

func mayPipeBack(c *conn, o handover.Order) bool {
	return c.remote.Addr() == c.pod.address || o.TrustedObservers[c.remote.Addr()]
}

// countReachableRequests counts the requests in the accept queue that are ahead of the kubelet's probes. It returns zero
// until a request is due, and while the queue has a client that can't be handed over.
func countReachableRequests(p *pod, o handover.Order) (count int) {
	var arrivals []time.Duration
	probedAt := Forever
	for _, c := range p.acceptQueue {
		switch {
		case !c.isOpen, c.hasFIN, mayPipeBack(c, o), p.suspects(c.unread):
		case c.isProbe():
			probedAt = min(probedAt, c.lastReceiveAt)
		case prospectOf(c) == handover.Waiting:
			arrivals = append(arrivals, c.lastReceiveAt)
		default:
			return 0
		}
	}
	for _, at := range arrivals {
		if p.sim.now-arrivals[0] >= o.MinWait && probedAt-at > handover.MaxProbeDelay {
			count++
		}
	}
	return count
}

// dequeue accepts connections in place of the server, until it has handed over count waiting clients.
func (h *podHandover) dequeue(p *pod, o handover.Order, count int) {
	for count > 0 && h.relays < handover.MaxRelays {
		h.dequeuedAt = epoch.Add(h.sim.now)
		to := h.dialReceiver(o.Receivers[serverPort])
		if to == nil {
			return
		}
		c := p.acceptQueue[0]
		p.acceptQueue = p.acceptQueue[1:]
		switch {
		case !c.isOpen:
		case mayPipeBack(c, o):
			h.take(c, o.MaxSilence, func(error) {}).dial(p)
		case c.isProbe(), c.isChannel(), c.unread == nil: // the caller has left
			c.detach()
		case p.suspects(c.unread):
			h.delayRepeat(c, o)
		case c.hasFIN: // the severer can't tell a client that has left from one that has only finished sending
			h.handOver(c, to, o)
		default:
			h.handOver(c, to, o)
			count--
		}
	}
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

// delayRepeat lets a repeat from the accept queue wait in the severer, until the pod has answered the first attempt,
// or has recovered.
func (h *podHandover) delayRepeat(c *conn, o handover.Order) {
	s, p, began, run := h.sim, c.pod, h.sim.now, c.pod.startedAt
	s.note("severer: delays a repeat from %s", p)
	onEnd := func(bool) {}
	if o.OnRepeat != nil {
		onEnd = o.OnRepeat()
	}
	x := h.take(c, o.MaxSilence, func(error) { onEnd(false) })
	var check func()
	check = func() {
		var standing handover.Standing
		if o.Standing != nil {
			standing = o.Standing()
		}
		isRepeat := p.suspects(x.request)
		isReleased := standing.Releases(isRepeat, s.now-h.orderedAt)
		switch {
		case x.hasEnded():
		case c.hasFIN, s.now-began >= o.MaxSilence, p.startedAt != run, !p.isListening:
			c.wasStalled, c.stallAtReset = true, s.now-began
			x.end(handover.ErrRepeat)
		case !isReleased && (isRepeat || !standing.HasEnded):
			s.after(handover.RepeatCheckInterval, check)
		case !isReleased, h.dialReceiver(h.receiver) == nil:
			c.isClosedByRollcall = true
			x.end(handover.ErrRepeat)
		default:
			onEnd(true)
			o.OnTaken()
			x.onEnd = o.OnEnd
			x.dial(h.dialReceiver(h.receiver))
		}
	}
	check()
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
