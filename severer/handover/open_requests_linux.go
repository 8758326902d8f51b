package handover

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// OpenRequests returns what the packets of a connection show about its unfinished requests. The socket needs its TCPInfo.
func (n *Node) OpenRequests(uid types.UID, s sockets.Socket) (open OpenRequests) {
	if n == nil || s.TCPInfo == nil {
		return open
	}
	counters := podconns.Counters(s)
	if h, isHTTP2 := n.counter.HTTP2(s.Local, s.Remote); isHTTP2 && h.AreCallsKnown {
		// The methods are compressed, so each call may write.
		return OpenRequests{AreKnown: true, MayWrite: !h.IsIdle, IsRead: !h.IsIdle && !n.counter.UnreadCalls(h, counters.Read).AreAlone}
	}
	p, _ := n.findPod(uid) // the severer knows nothing about a pod that it can't enter
	if p == nil {
		return open
	}
	if back := p.findReturned(keyOf(s)); back != nil && back.request.Kind != 0 {
		return OpenRequests{AreKnown: true, MayWrite: back.request.MayWrite, IsRead: counters.Read > httpflow.HarmlessBytes}
	}
	r := request{Socket: s}
	p.withFlows(func(flows *httpflow.Table) { r.Boundary, open.AreKnown = flows.Boundary(keyOf(s)) })
	// Without a whole head, the unread bytes may have another protocol.
	if !open.AreKnown || r.hasMissedPackets() || r.Next.Kind == 0 && !r.IsAnswering && r.Received > r.Read {
		return OpenRequests{}
	}
	isAnswering := r.IsAnswering || counters.Written < r.Written
	open.MayWrite = r.MayWrite || isAnswering && r.LastMayWrite
	open.IsRead = isAnswering || counters.Read > r.Read+httpflow.HarmlessBytes
	return open
}
