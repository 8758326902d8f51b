package client

import (
	"errors"
	"time"

	"github.com/eclipse/paho.golang/packets"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file holds the decisions of a core that has to leave a server.

func (c *core) dismiss(now time.Time, e dismissed) []any {
	if e.refusal.Code == packets.DisconnectSessionTakenOver && now.Before(c.rivalFor) {
		return c.comeBack(now, wire.LeaveReasonBroken, e.refusal) // a late attempt of this client took over the session
	}
	c.routes.refs = nil
	slot := time.Duration(0)
	if e.refusal.directed() {
		// The server says when to leave it, not when to return.
		slot, e.guidance.retryAfter = min(e.guidance.retryAfter, maxRetryAfter), 0
	}
	c.routes.learn(now, c.address, e.guidance)
	switch {
	case e.refusal.personal():
		return c.leave(now, ReasonRefused, e.refusal)
	case !e.refusal.directed():
		return c.leave(now, wire.LeaveReasonBroken, e.refusal)
	}
	c.routes.vouched(e.guidance.references)
	if slot > 0 {
		c.depart(now, wire.LeaveReasonDirected, e.refusal)
		c.phase, c.retryAt = waiting, now.Add(slot)
		return []any{hangUp{}}
	}
	return c.leave(now, wire.LeaveReasonDirected, e.refusal)
}

// contestedRounds is how many failed rounds the client assumes after another client took over its
// session, so that it waits longer. The wait is then up to MinBackoff × 2^5 (1.6 s by default), and
// longer if it happens again soon.
const contestedRounds = 5

func (c *core) leave(now time.Time, reason string, err error) []any {
	c.depart(now, reason, err)
	out := []any{hangUp{}}
	// Only a server that kept the client for some time resets the backoff.
	if now.Sub(c.since) >= c.cfg.MaxBackoff {
		c.rounds, c.unanswered = 0, 0
	}
	// Another client has the same ID, or the credentials aren't valid any more. To return at once
	// would only continue the conflict.
	var refusal *Refusal
	if errors.As(err, &refusal) && (refusal.Code == packets.DisconnectSessionTakenOver || refusal.hopeless()) {
		c.rounds = max(c.rounds, contestedRounds)
	}
	if c.rounds == 0 {
		c.rounds = 1
		return append(out, c.seek(now)...)
	}
	c.pause(now, backoff(c.rnd, c.cfg.MinBackoff, c.cfg.MaxBackoff, c.rounds))
	return out
}

// gone records that the client isn't connected any more.
func (c *core) gone(now time.Time, reason string, err error) {
	c.reason, c.cause, c.lastErr = reason, err, err
	c.offlineAt = c.beats.last.Add(c.keepAlive + c.keepAlive/2)
	c.newRound()
}

// depart records that the client leaves its server for another one.
func (c *core) depart(now time.Time, reason string, err error) {
	c.gone(now, reason, err)
	c.routes.left(now, c.address, c.server)
}

// comeBack connects again, to the same server first.
func (c *core) comeBack(now time.Time, reason string, err error) []any {
	c.gone(now, reason, err)
	c.routes.refs = []string{c.address}
	return append([]any{hangUp{}}, c.seek(now)...)
}

// forgotten handles a server that has no session of the client any more: it has expired, or another
// client has taken it over. The client returns at once if the session lasted for some time.
// Otherwise two clients may share an ID, so it waits.
func (c *core) forgotten(now time.Time) []any {
	if now.Sub(c.since) >= c.cfg.MaxBackoff {
		return c.comeBack(now, wire.LeaveReasonBroken, ErrForgotten)
	}
	c.rounds = max(c.rounds, contestedRounds)
	return c.leave(now, wire.LeaveReasonBroken, ErrForgotten)
}

// change handles a new network. The connection is lost, and servers that failed may work now.
func (c *core) change(now time.Time, network string) []any {
	c.rhythm.moved(now, network)
	switch c.phase {
	case online:
		return c.comeBack(now, ReasonNetwork, ErrNetworkChanged)
	case dialling, waiting:
		out := c.abandon()
		c.routes.forgive()
		c.newRound()
		c.rounds, c.unanswered = 0, 0
		return append(out, c.seek(now)...)
	}
	return nil
}

func (c *core) tellOffline(now time.Time) []any {
	c.offlineAt = time.Time{}
	if c.offline {
		return nil
	}
	c.offline = true
	told := c.event(now, Offline, c.reason, c.lastErr)
	told.event.Address, told.event.Server, told.event.Previous = "", "", c.name()
	return []any{told}
}
