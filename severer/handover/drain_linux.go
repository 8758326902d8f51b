package handover

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// MinStreamTime is how long an answer must have taken to count as a stream.
const MinStreamTime = 30 * time.Second

// Protocol returns how a connection can be moved.
func (n *Node) Protocol(uid types.UID, s sockets.Socket) Protocol {
	// Ignore the error here, because Drain returns the same one.
	p, _ := n.findPod(uid)
	if p == nil {
		return Other
	}
	return p.protocolOf(s)
}

func (p *pod) protocolOf(s sockets.Socket) Protocol {
	if r := p.findReturned(keyOf(s)); r != nil && r.request.Kind == httpflow.ForService {
		return HTTP1
	}
	var b httpflow.Boundary
	var isFollowed bool
	p.withFlows(func(flows *httpflow.Table) { b, isFollowed = flows.Boundary(keyOf(s)) })
	switch {
	case !isFollowed:
		return p.http2Or(Other, s)
	case b.IsAnswering && time.Since(b.Since) >= MinStreamTime:
		return Streaming
	case cmp.Or(b.Next.Kind, b.Last) == 0:
		return p.http2Or(Undecided, s)
	case cmp.Or(b.Next.Kind, b.Last) == httpflow.ForService:
		return HTTP1
	}
	return Other
}

// http2Or returns the protocol of a connection with HTTP/2, and otherwise the fallback.
func (p *pod) http2Or(fallback Protocol, s sockets.Socket) Protocol {
	switch h, isHTTP2 := p.node.counter.HTTP2(s.Local, s.Remote); {
	case !isHTTP2:
		return fallback
	case h.IsDraining:
		return DrainingHTTP2
	case h.IsProven:
		return HTTP2
	}
	return UnprovenHTTP2
}

// Drain moves the clients of up to o.Limit connections to other pods, without failing any of their requests. An HTTP/2
// client gets a GOAWAY. An HTTP/1.x connection is spliced, and ends with the application's next answer. On
// o.SilentPorts, an idle one is taken from the application instead, and held until its next request can be handed over.
// On o.ProxiedPorts, an idle one is held if there is a receiver, and the others are spliced.
//
// Drain tries the connections in order, and returns the cookies of those that it has drained. A later call may succeed
// with the others. Connections that are too busy for a splice get a socket filter, and fill the rest of o.Limit. So do the
// idle ones of a crowd.
//
// Only a held connection leaves the application at once. If another one fails to leave, a later call may return it
// again.
//
// Call Drain every few seconds for as long as the clients should move, even if conns is empty. Without a call for
// MaxOrderAge, the severer closes the held connections, and leaves the others to the application: see o.ClosesIdle.
func (n *Node) Drain(ctx context.Context, o Order, conns []sockets.Socket) (drained []uint64, err error) {
	p, err := n.beginRound(o)
	if err != nil {
		return nil, err
	}
	defer p.roundMu.Unlock()
	p.holding.renew(o)
	if len(o.Receivers) > 0 { // a pod that answers again is drained without receivers
		p.repeats.isReceiverLast.Store(o.IsReceiverLast)
	}
	// A connection that the severer has made ends with its first answer anyway.
	conns = slices.DeleteFunc(slices.Clone(conns), func(s sockets.Socket) bool { return p.router.Find(s.Local, s.Remote) != nil || p.continueDrain(o, s) })
	p.filtering.isCrowded = len(conns)+len(p.filtering.conns) > MaxHeld && p.node.counter.Problem() == nil
	var goAways []goAway
	var busy []sockets.Socket
	for len(conns) > 0 && len(drained)+len(goAways) < o.Limit {
		var current []sockets.Socket
		count := min(len(conns), o.Limit-len(drained)-len(goAways), splicesPerRefresh)
		if err := p.diag.Refresh(ctx, conns[:count], func(s sockets.Socket) { current = append(current, s) }); err != nil {
			return drained, err
		}
		conns = conns[count:]
		p.holding.renew(o) // on a slow node, the order would expire during this call, and undo its work
		for _, s := range current {
			if g, isReady := p.prepareGoAway(s); isReady {
				goAways = append(goAways, g)
			} else if drainErr := p.drainHTTP1(o, s); drainErr == nil {
				drained = append(drained, s.Cookie)
			} else if errors.Is(drainErr, errNotNow) {
				busy = append(busy, s)
			} else {
				err = drainErr
			}
		}
	}
	sent, sendErr := p.sendGoAways(goAways)
	filtered, filterErr := p.filterBusy(o, busy, o.Limit-len(drained)-len(sent))
	return slices.Concat(drained, sent, filtered), errors.Join(err, sendErr, filterErr)
}

// continueDrain reports whether a connection has a splice or a socket filter. It removes these if the connection
// should be held, so that a later round can do that.
func (p *pod) continueDrain(o Order, s sockets.Socket) bool {
	x, filtered := p.spliceOf(s), p.filtering.conns[s.Cookie]
	if x != nil && p.shouldHold(o, s) {
		x.stepOut()
	} else if filtered != nil && p.shouldHold(o, s) {
		p.detachSocketFilter(filtered)
	}
	return x != nil || filtered != nil
}

// shouldHold reports whether the next request of a connection should go to the receiver, and not to its own pod.
func (p *pod) shouldHold(o Order, s sockets.Socket) bool {
	port, prospect := s.Local.Port(), None
	if !o.ProxiedPorts[port] {
		return o.SilentPorts[port]
	}
	p.withFlows(func(flows *httpflow.Table) { _, prospect = assessHandover(flows, s) })
	return prospect == Idle && o.Receivers[port].IsValid()
}

func (p *pod) drainHTTP1(o Order, s sockets.Socket) (err error) {
	if p.shouldHold(o, s) {
		err = p.holdIdle(o, s)
	} else {
		err = p.beginSplice(o, s, nil)
	}
	if errors.Is(err, takeover.ErrChanged) {
		return errNotNow
	}
	return err
}

// beginRound returns the pod with its roundMu locked.
func (n *Node) beginRound(o Order) (*pod, error) {
	p, err := n.findPod(o.UID)
	if err != nil {
		return nil, err
	} else if p == nil {
		return nil, errNotFollowed
	}
	p.roundMu.Lock()
	if p.lifetime.Err() != nil {
		p.roundMu.Unlock()
		return nil, errNotFollowed
	}
	p.holders.Expire()
	p.lingering.setPodEnd(o.PodEndsAt)
	return p, nil
}

// ownWrite is a frame that the severer has written into an application's socket.
type ownWrite struct {
	// after is how many bytes the application had written before the frame.
	after uint64
	size  uint32
	// lastSendAt is when the application itself had last sent data.
	lastSendAt time.Time
	// at is when the severer wrote the frame.
	at time.Time
}

// Conceal removes the severer's own writes from the counters of a socket, so that they don't look like the
// application's work. It gives a returned connection the time that its client has waited. It returns false if the
// socket belongs to the severer, and the caller should then skip it.
func (n *Node) Conceal(s *sockets.Socket) (belongsToApp bool) {
	if n == nil {
		return true
	}
	if found, isKnown := n.ownWrites.Load(s.Cookie); isKnown && s.TCPInfo != nil {
		found.(ownWrite).subtractFrom(s)
	}
	if r := n.findReturned(*s); r != nil && s.TCPInfo != nil {
		r.backdate(s)
	}
	return !n.owns(s.Cookie)
}

// subtractFrom changes the counters of a socket to what they would be without the frame.
func (w ownWrite) subtractFrom(s *sockets.Socket) {
	info := s.TCPInfo
	written := info.BytesAcked + uint64(s.WriteQueue)
	if written <= w.after {
		return
	}
	queued := min(s.WriteQueue, w.size)
	s.WriteQueue, info.BytesAcked = s.WriteQueue-queued, info.BytesAcked-uint64(w.size-queued)
	info.DataSegmentsSent--
	// If the application has written nothing since the frame, the kernel's time of the last send is that of the frame.
	if written == w.after+uint64(w.size) {
		info.TimeSinceLastSend = time.Since(w.lastSendAt)
	}
}
