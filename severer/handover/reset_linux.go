package handover

import (
	"context"
	"errors"
	"os"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/lasthop"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

// AllowResets lets diag close connections through their own sockets, if the kernel lacks SOCK_DESTROY. It does nothing
// if the severer can't reach into processes.
func (n *Node) AllowResets(diag *sockets.DiagConn) {
	if n != nil && n.problem == nil {
		diag.SetDestroyFallback(n.newReset(diag))
	}
}

func (n *Node) newReset(diag *sockets.DiagConn) func(context.Context, sockets.Socket) error {
	resetter := takeover.NewResetter(n.procDir, diag)
	return func(ctx context.Context, s sockets.Socket) error {
		n.watchdog.Hold()
		defer n.watchdog.Release()
		return resetter.Reset(ctx, s)
	}
}

// Discarder reaches the unread bytes of one pod's connections. Its methods must not be called concurrently.
type Discarder struct {
	node     *Node
	resetter *takeover.Resetter // nil if the severer can't reach into processes
}

// NewDiscarder returns the Discarder of diag's namespace. The pod needn't be a target.
func (n *Node) NewDiscarder(diag *sockets.DiagConn) Discarder {
	if n == nil || n.problem != nil {
		return Discarder{}
	}
	return Discarder{n, takeover.NewResetter(n.procDir, diag)}
}

// CanDiscard reports whether the severer has the privileges for Peek and Discard.
func (d Discarder) CanDiscard() bool { return d.resetter != nil }

// Peek returns the first unread bytes of a connection, or nil if it can't reach them.
func (d Discarder) Peek(s sockets.Socket) []byte {
	if !d.CanDiscard() {
		return nil
	}
	d.node.watchdog.Hold()
	defer d.node.watchdog.Release()
	return d.resetter.Peek(s)
}

// Discard resets a connection, and discards its unread bytes: see takeover.Resetter.Reset.
func (d Discarder) Discard(ctx context.Context, uid types.UID, s sockets.Socket) error {
	if !d.CanDiscard() {
		return ErrNotGranted
	}
	d.node.watchdog.Hold()
	defer d.node.watchdog.Release()
	if s.Inode == 0 {
		d.node.noteDequeue(uid)
		defer d.node.noteDequeue(uid)
	}
	return d.resetter.Reset(ctx, s)
}

// CloseLeftovers resets the connections that an earlier severer has cut off from the network just before it died, and
// returns their number. It also removes that severer's routing rules. It looks at all pods, because they may no longer be
// targets. Call it before the first round, and before Receive.
func (n *Node) CloseLeftovers(ctx context.Context) (closed int, err error) {
	if n.problem != nil {
		return 0, nil //nolint:nilerr // a node without handover has no leftovers, and its problem is reported elsewhere
	}
	err = sockets.ForEachNamespace(ctx, n.namespacesDir, func(ns *os.File) error {
		diag, err := sockets.Open(ns)
		if err != nil {
			return err
		}
		var leftovers []sockets.Socket
		err = diag.List(ctx, sockets.Query{Families: diag.FamiliesInUse()}, func(s sockets.Socket) error {
			if takeover.IsCutOff(s) {
				leftovers = append(leftovers, s)
			}
			return nil
		})
		reset := n.newReset(diag)
		for _, s := range leftovers {
			if resetErr := reset(ctx, s); resetErr == nil {
				closed++
			} else if !errors.Is(resetErr, sockets.ErrSocketGone) {
				err = resetErr
			}
		}
		return errors.Join(err, diag.Close(), lasthop.RemoveLeftovers(ns))
	})
	return closed, err
}
