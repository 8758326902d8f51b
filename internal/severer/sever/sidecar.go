package sever

import (
	"context"
	"errors"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// forwardedRequests are the unread requests that a sidecar has passed to the server. They would outlast the reset of
// their clients. No socket shows which client each belongs to, so the severer discards them all before the first reset.
type forwardedRequests struct {
	// conns are the sidecar's connections with unread bytes, at the last listing.
	conns []podconns.Conn
	// dueClients has the cookies of the clients that wait for these requests, and are due for their reset. The rate limit
	// doesn't apply to them.
	dueClients map[uint64]bool
}

// examineClient is resetter.examine for a client, whose request a sidecar may have passed on.
func (j *severJob) examineClient(ctx context.Context, c podconns.Conn, described policy.Conn) policy.Conn {
	if !c.EndsAtSidecar || described.IsBegun || described.Wait == 0 {
		return j.resetter.examine(ctx, c.Socket, described)
	}
	if described.IsBegun = !j.podSockets.CanDiscard(); !described.IsBegun {
		j.forwarded.dueClients[c.Cookie] = true
	}
	return described
}

// discardForwarded resets the sidecar's connections to the server, unless the server has begun a request on them.
func (j *severJob) discardForwarded(ctx context.Context) error {
	if len(j.forwarded.dueClients) == 0 {
		return nil
	}
	for _, c := range j.forwarded.conns {
		if j.target.obstacleByPort[c.Port] != "" || j.resetter.examine(ctx, c.Socket, j.describe(c)).IsBegun {
			continue
		}
		if err := j.resetter.reset(ctx, c.Socket); err != nil && !errors.Is(err, sockets.ErrSocketGone) {
			return err
		}
	}
	j.forwarded = forwardedRequests{}
	return nil
}
