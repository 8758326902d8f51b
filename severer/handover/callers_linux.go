package handover

import (
	"cmp"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// CallerOf returns the Caller of an application's socket. For a connection that the severer has returned to its pod,
// that is the client's own connection, which has another remote port than the socket.
func (n *Node) CallerOf(uid types.UID, s sockets.Socket) Caller {
	c := callerAt(s)
	p, _ := n.findPod(uid) // Problem returns the error
	if p == nil {
		return c
	}
	if r := p.findReturned(keyOf(s)); r != nil {
		c = r.caller
		c.IsMonitor = r.request.Kind == httpflow.FromMonitor
		return c
	}
	p.withFlows(func(flows *httpflow.Table) {
		b, _ := flows.Boundary(keyOf(s)) // without a proof, no request is known
		c.IsForwarded, c.IsMonitor = flows.IsForwarded(keyOf(s)), cmp.Or(b.Next.Kind, b.Last) == httpflow.FromMonitor
	})
	return c
}

func callerAt(s sockets.Socket) Caller {
	return Caller{Local: s.Local, Remote: s.Remote, Cookie: s.Cookie}
}

// UserCallers returns one connection for each address that sends the requests of users to a pod. That connection may have
// ended: see httpflow.Table.UserCallers.
func (n *Node) UserCallers(uid types.UID) (all []Caller) {
	if p, _ := n.findPod(uid); p != nil { // Problem returns the error
		p.withFlows(func(flows *httpflow.Table) {
			for _, c := range flows.UserCallers(time.Now()) {
				all = append(all, Caller{Local: c.Local, Remote: c.Remote, IsForwarded: c.IsForwarded})
			}
		})
	}
	return all
}

func (c Caller) key() httpflow.Key { return httpflow.Key{Local: c.Local, Remote: c.Remote} }
