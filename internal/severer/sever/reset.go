package sever

import (
	"context"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/messages"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// resetter resets the connections of one pod, so that no request runs late and no message is lost.
//
// The kernel's reset leaves the unread bytes in the socket, and the server reads them when it wakes. That is right for a
// message, because its client doesn't send it again. It is wrong for a request: the client has seen it fail, and may have
// repeated it elsewhere and gone on. So the resetter discards unread requests.
//
// A resetter serves one listing of the pod's connections.
type resetter struct {
	uid        types.UID
	pod        podconns.Pod
	podSockets podSockets
	taker      requestTaker
	// toDiscard has the cookies of the examined connections that have an unread request.
	toDiscard map[uint64]bool
	// hasQueuedMessages caches the results of queueHasMessages, by port.
	hasQueuedMessages map[uint16]bool
}

func (s *Severer) newResetter(uid types.UID, pod podconns.Pod, ns podSockets) *resetter {
	return &resetter{uid: uid, pod: pod, podSockets: ns, taker: s.taker, toDiscard: map[uint64]bool{}, hasQueuedMessages: map[uint16]bool{}}
}

// examine corrects what the kernel's counters have shown about a connection, with what its bytes show. It also decides
// what a reset does with the unread ones. An unread request that can't be discarded counts as begun.
func (r *resetter) examine(ctx context.Context, s sockets.Socket, c policy.Conn) policy.Conn {
	switch open := r.taker.OpenRequests(r.uid, s); {
	case open.AreKnown && !open.MayWrite:
		c.OnlyReads = true
		return c
	case open.AreKnown:
		c.IsBegun = open.IsRead
	case s.ReadQueue > 0 && (c.SendsMessages || messages.Recognize(r.podSockets.Peek(s))):
		c.IsBegun = false
		return c
	case c.IsBegun: // the unread bytes may be the rest of an upload, or messages
		return c
	}
	if s.ReadQueue > 0 {
		r.toDiscard[s.Cookie] = r.podSockets.CanDiscard() && !(c.IsQueued && r.queueHasMessages(ctx, s.Local.Port()))
		c.IsBegun = c.IsBegun || !r.toDiscard[s.Cookie]
	}
	return c
}

// examineOnce is examine for a connection that no Meter has followed.
func (r *resetter) examineOnce(ctx context.Context, s sockets.Socket) policy.Conn {
	return r.examine(ctx, s, podconns.Counters(s).Describe(0))
}

// queueHasMessages reports whether a client may have left messages in the accept queue of a port. To discard a request
// from the queue, the severer must discard all connections ahead of it too.
func (r *resetter) queueHasMessages(ctx context.Context, port uint16) bool {
	has, isKnown := r.hasQueuedMessages[port]
	if isKnown {
		return has
	}
	q := sockets.Query{LocalPort: port, States: []sockets.State{sockets.Established, sockets.CloseWait}, WithTCPInfo: true}
	err := r.podSockets.List(ctx, q, func(s sockets.Socket) error {
		has = has || r.pod.IsClient(s) && podconns.Counters(s).HasQueuedMessages()
		return nil
	})
	r.hasQueuedMessages[port] = has || err != nil
	return has || err != nil
}

// reset resets a connection. It returns sockets.ErrSocketGone if the connection has ended, or must be listed again.
func (r *resetter) reset(ctx context.Context, s sockets.Socket) error {
	if r.toDiscard[s.Cookie] {
		return r.podSockets.Discard(ctx, r.uid, s)
	}
	if s.TCPInfo != nil && s.ReadQueue == 0 {
		hasNewInput := false
		if err := r.podSockets.Refresh(ctx, []sockets.Socket{s}, func(s sockets.Socket) { hasNewInput = s.ReadQueue > 0 }); err != nil {
			return err
		}
		if hasNewInput {
			return sockets.ErrSocketGone
		}
	}
	return r.podSockets.Destroy(ctx, s)
}
