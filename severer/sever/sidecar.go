package sever

import (
	"context"
	"errors"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// forwardedRequests are the unread requests that a sidecar has passed to one port of the application. They would
// outlast the reset of their clients, and no socket shows which client each belongs to. So they must all be gone before
// the first client gets its reset.
type forwardedRequests struct {
	conns []podconns.Conn
	// clientsFate is the result of discardForwarded, once it has run for these connections.
	clientsFate *policy.Fate
}

// noteForwarded adds a connection of the sidecar to the current listing.
func (j *severJob) noteForwarded(c podconns.Conn) {
	if j.forwarded[c.Port] == nil {
		j.forwarded[c.Port] = &forwardedRequests{}
	}
	if f := j.forwarded[c.Port]; len(f.conns) < maxSampledConns {
		f.conns = append(f.conns, c)
	}
}

// fateBehindSidecar returns the fate of a sidecar's client that is due for its reset.
func (j *severJob) fateBehindSidecar(ctx context.Context, c podconns.Conn, order *v1alpha1.SeverOrder) policy.Fate {
	f := j.forwarded[c.Port]
	if f == nil {
		return policy.Close
	}
	if f.clientsFate == nil {
		f.clientsFate = new(j.discardForwarded(ctx, f.conns, order))
	}
	return *f.clientsFate
}

// discardForwarded resets those of the sidecar's connections that are due. It never returns Close, because only the next
// listing shows that none is left.
func (j *severJob) discardForwarded(ctx context.Context, conns []podconns.Conn, order *v1alpha1.SeverOrder) policy.Fate {
	clientsFate := policy.TooEarly
	for _, c := range conns {
		described := j.resetter.examine(ctx, c.Socket, j.describe(c))
		described.IsClient = true // it stands for one
		switch fate := j.stallFateOf(c.Port, described, limitsOf(order)); {
		case fate == policy.Close:
			if err := j.resetter.reset(ctx, c.Socket); err != nil && !errors.Is(err, sockets.ErrSocketGone) {
				j.log.Warn("Can't reset a connection from the sidecar to the server", "error", err)
				return policy.Begun
			}
		case fate.IsDue():
			clientsFate = fate
		}
	}
	return clientsFate
}
