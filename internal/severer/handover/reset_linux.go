package handover

import (
	"context"
	"errors"
	"os"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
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

// CloseLeftovers resets the connections that an earlier severer has cut off from the network just before it died, and
// returns their number. It looks at all pods, because they may no longer be targets. Call it before the first round.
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
		return errors.Join(err, diag.Close())
	})
	return closed, err
}
