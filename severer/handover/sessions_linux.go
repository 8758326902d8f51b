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
	if p, _ := n.findPod(uid); p != nil { // Problem returns the error
		p.withFlows(func(flows *httpflow.Table) { kind = flows.Session(keyOf(s)) })
	}
	if kind != session.None {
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
