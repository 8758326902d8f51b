package handover

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/httpflow"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// Session returns the kind of session that the packets of a connection show.
func (n *Node) Session(uid types.UID, s sockets.Socket) (kind session.Kind) {
	if n == nil {
		return session.None
	}
	var b httpflow.Boundary
	if p, _ := n.findPod(uid); p != nil { // Problem returns the error
		p.withFlows(func(flows *httpflow.Table) {
			kind = flows.Session(keyOf(s))
			b, _ = flows.Boundary(keyOf(s))
		})
	}
	// The eBPF program knows no more about a connection that still has plain HTTP/1.x, and asking it takes two system calls.
	if kind != session.None || b.Last != 0 {
		return kind
	}
	return n.counter.Session(s.Local, s.Remote)
}

// StopCounting stops counting the requests of a connection. Call it before a reset that is no fault of the pod.
func (n *Node) StopCounting(s sockets.Socket) {
	if n != nil {
		n.counter.Ignore(s.Local, s.Remote)
	}
}
