package sever

import (
	"context"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// resetter resets the connections of one pod, so that no request runs late and no message is lost.
//
// The kernel's reset leaves the unread bytes in the socket, and the application reads them when it wakes. That is right
// for a message, because its client doesn't send it again. It is wrong for a request: the client has seen it fail, and
// may have repeated it elsewhere and gone on. So the resetter discards unread requests. If the bytes may be either, the
// connection should stay open.
type resetter struct {
	uid        types.UID
	pod        podconns.Pod
	podSockets podSockets
	taker      requestTaker
	// findings has the examined connections of the current listing, and previous those of the listing before, both by
	// cookie.
	findings, previous map[uint64]finding
	// isQueueSpared has the results of mustSpareQueue in the current listing, by port.
	isQueueSpared map[uint16]bool
}

// finding is what examine has found out about a connection.
type finding struct {
	isBegun, mustDiscard bool
	// If hasPeeked is true, hasMessages says whether the bytes after peekedAt are messages.
	hasPeeked, hasMessages bool
	peekedAt               uint64
}

func (s *Severer) newResetter(uid types.UID, pod podconns.Pod, ns podSockets) *resetter {
	r := &resetter{uid: uid, podSockets: ns, taker: s.taker}
	r.beginListing(pod)
	return r
}

// beginListing forgets what may have changed since the connections were last listed.
func (r *resetter) beginListing(pod podconns.Pod) {
	r.pod, r.previous, r.findings, r.isQueueSpared = pod, r.findings, map[uint64]finding{}, map[uint16]bool{}
}

// examine corrects what the kernel's counters have shown about a connection, with what its bytes show. It also decides
// what a reset does with the unread ones. If they could run after a reset, the request counts as begun.
func (r *resetter) examine(ctx context.Context, s sockets.Socket, c policy.Conn) policy.Conn {
	var f finding
	hasUnreadRequest := false
	switch open := r.taker.OpenRequests(r.uid, s); {
	case open.AreKnown && !open.MayWrite:
		c.OnlyReads = true
	case open.AreKnown:
		c.IsBegun, hasUnreadRequest = open.IsRead, s.ReadQueue > 0
	case s.ReadQueue == 0:
	case c.GoesOnSending && podconns.Counters(s).IsNeverAnswered(), r.peekAtMessages(s, &f):
		c.IsBegun = false
	case c.IsBegun, c.GoesOnSending: // the bytes may be messages, the rest of an upload, or requests behind a running one
		c.IsBegun = true
	default:
		hasUnreadRequest = true
	}
	if hasUnreadRequest {
		f.mustDiscard = r.podSockets.CanDiscard() && (!c.IsQueued || !r.mustSpareQueue(ctx, s.Local.Port()))
		c.IsBegun = c.IsBegun || !f.mustDiscard
	}
	f.isBegun = c.IsBegun
	r.findings[s.Cookie] = f
	return c
}

// examineOnce is examine for a connection that no Meter has followed.
func (r *resetter) examineOnce(ctx context.Context, s sockets.Socket) {
	r.examine(ctx, s, podconns.Counters(s).Describe(0))
}

// peekAtMessages reports whether the unread bytes are messages, and notes that in f. A peek is expensive, so its result
// holds until the application reads.
func (r *resetter) peekAtMessages(s sockets.Socket, f *finding) bool {
	before, read := r.previous[s.Cookie], podconns.Counters(s).Read
	if before.hasPeeked && before.peekedAt == read {
		f.hasPeeked, f.hasMessages, f.peekedAt = true, before.hasMessages, read
	} else if unread := r.podSockets.Peek(s); len(unread) > 0 {
		f.hasPeeked, f.hasMessages, f.peekedAt = true, session.LooksLikeMessages(unread), read
	}
	return f.hasMessages
}

// spareQueue records for the current listing that the accept queue of a port has a client that must get no reset.
func (r *resetter) spareQueue(port uint16) { r.isQueueSpared[port] = true }

// mustSpareQueue reports whether the accept queue of a port has such a client, or one that may have left messages. To
// discard a request from the queue, the severer must discard all connections ahead of it too.
func (r *resetter) mustSpareQueue(ctx context.Context, port uint16) bool {
	has, isKnown := r.isQueueSpared[port]
	if isKnown {
		return has
	}
	q := sockets.Query{LocalPort: port, States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	err := r.podSockets.List(ctx, q, func(s sockets.Socket) error {
		has = has || r.pod.IsClient(s) && podconns.Counters(s).HasQueuedMessages()
		return nil
	})
	r.isQueueSpared[port] = has || err != nil
	return has || err != nil
}

// reset resets a connection. It returns sockets.ErrSocketGone if the connection has ended, or must be examined again.
func (r *resetter) reset(ctx context.Context, s sockets.Socket) error {
	f, isExamined := r.findings[s.Cookie]
	if isExamined && !f.isBegun {
		if err := r.checkUnchanged(ctx, s); err != nil {
			return err
		}
	}
	if f.mustDiscard {
		return r.podSockets.Discard(ctx, r.uid, s)
	}
	return r.podSockets.Destroy(ctx, s)
}

// checkUnchanged returns sockets.ErrSocketGone if a request has arrived, or the application has taken one, since the
// listing.
func (r *resetter) checkUnchanged(ctx context.Context, listed sockets.Socket) (result error) {
	before := podconns.Counters(listed)
	err := r.podSockets.Refresh(ctx, []sockets.Socket{listed}, func(s sockets.Socket) {
		if now := podconns.Counters(s); now.Read != before.Read || now.IsQueued != before.IsQueued || now.HasInput() != before.HasInput() {
			result = sockets.ErrSocketGone
		}
	})
	if err != nil {
		return err
	}
	return result
}
