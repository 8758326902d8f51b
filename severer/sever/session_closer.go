package sever

import (
	"context"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// quietMomentPatience is how long the severer waits for a session to have no message under way.
	quietMomentPatience = 3 * time.Second
	// A round looks for quiet sessions among at least minSessionLooks, and among twice as many as it may close.
	minSessionLooks = 256
)

// isSession reports whether a client's connection is a session. isDeclared is true if the appProtocol of its port says
// so. A sidecar's connection is none, because it may carry other requests too.
func (s *Severer) isSession(pod types.UID, c podconns.Conn, isDeclared bool) bool {
	return !c.EndsAtSidecar && (isDeclared || s.taker.Session(pod, c.Socket) != session.None)
}

// sessionCloser closes the sessions that must leave one pod, for whatever reason. A reset loses the answers that are
// under way, so it prefers the sessions that have none. Unread messages stay in the socket, as they do if a client gives
// up by itself.
type sessionCloser struct {
	severer *Severer
	limiter tokenBucket
	// dueSince is when sessions first had to leave.
	dueSince time.Time
}

// sessionRound is the work for one round of a sessionCloser.
type sessionRound struct {
	podSockets podSockets
	// due has the sessions that must leave. Up to limit of them close in this round.
	due              []sockets.Socket
	limit, perSecond int
	// hasStalled is true if the pod answers nothing, so that no quiet moment can come.
	hasStalled bool
}

// closeSome runs one round, and returns the cookies of the sessions that it has closed.
func (c *sessionCloser) closeSome(ctx context.Context, r sessionRound, now time.Time) (closed map[uint64]bool, _ error) {
	if len(r.due) == 0 {
		return nil, nil
	}
	c.dueSince = timing.Earliest(c.dueSince, now)
	rate := float64(r.perSecond)
	chosen, err := c.choose(ctx, r, min(r.limit, c.limiter.refill(now, rate, int(rate*initialBurstShare))), now)
	if err != nil {
		return nil, err
	}
	closed = map[uint64]bool{}
	for _, s := range chosen {
		c.severer.taker.StopCounting(s)
		switch err := r.podSockets.Destroy(ctx, s); {
		case err == nil:
			closed[s.Cookie] = true
			c.limiter.consume(1)
		case !errors.Is(err, sockets.ErrSocketGone):
			return closed, err
		}
	}
	return closed, nil
}

// choose returns up to limit sessions to close now. It looks at them again, because a quiet moment can be short.
func (c *sessionCloser) choose(ctx context.Context, r sessionRound, limit int, now time.Time) ([]sockets.Socket, error) {
	if limit <= 0 {
		return nil, nil
	}
	looks := min(len(r.due), max(minSessionLooks, 2*limit))
	first := c.severer.source.IntN(len(r.due) - looks + 1) // otherwise the same busy sessions could hide all others
	var chosen, busy []sockets.Socket
	err := r.podSockets.Refresh(ctx, r.due[first:first+looks], func(s sockets.Socket) {
		if isQuiet(s) {
			chosen = append(chosen, s)
		} else {
			busy = append(busy, s)
		}
	})
	if r.hasStalled || now.Sub(c.dueSince) >= quietMomentPatience {
		chosen = slices.Concat(chosen, busy)
	}
	return chosen[:min(limit, len(chosen))], err
}

// isQuiet reports whether a session seems to have no message under way, in either direction.
func isQuiet(s sockets.Socket) bool {
	return s.TCPInfo != nil && !podconns.Counters(s).State().Waits() && s.ReadQueue == 0 && hasSentAll(s)
}
