package sever

import (
	"context"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// momentPatience is how long the severer closes only quiet sessions. After each such time, it accepts a worse moment.
	momentPatience = 2 * time.Second
	// A round looks for quiet sessions among at least minSessionLooks, and among twice as many as it may close.
	minSessionLooks = 256
)

// isSession reports whether a client's connection is a session. isDeclared is true if the appProtocol of its port says
// so. A sidecar's connection is none, because it may carry other requests too.
func (s *Severer) isSession(pod types.UID, c podconns.Conn, isDeclared bool) bool {
	return !c.EndsAtSidecar && (isDeclared || s.taker.Session(pod, c.Socket) != session.None)
}

// sessionCloser closes the sessions that must leave one pod, for whatever reason. A reset loses what is under way, so
// it waits a little for a quiet moment. Unread messages stay in the socket, as they do if a client gives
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
	var byMoment [justAnswered + 1][]sockets.Socket
	err := r.podSockets.Refresh(ctx, r.due[first:first+looks], func(s sockets.Socket) {
		m := momentOf(s)
		byMoment[m] = append(byMoment[m], s)
	})
	worst := min(justAnswered, moment(now.Sub(c.dueSince)/momentPatience))
	if r.hasStalled {
		worst = justAnswered
	}
	chosen := slices.Concat(byMoment[:worst+1]...)
	return chosen[:min(limit, len(chosen))], err
}

// moment says what a reset would cost a session now. The lower values cost less.
type moment int

const (
	quiet moment = iota
	// waiting means that the client waits for the application. It loses that answer.
	waiting
	// justAnswered means that the application has just sent something. The client may react to that, and a message that
	// meets the reset on its way is lost.
	justAnswered
)

func momentOf(s sockets.Socket) moment {
	c := podconns.Counters(s)
	switch {
	case c.State().Waits() || c.Unread > 0:
		return waiting
	case c.SinceSend < meter.PromptTime+c.RTT || c.State() == meter.Transfer && c.Unacknowledged > 0:
		return justAnswered
	}
	return quiet
}
