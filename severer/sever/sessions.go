package sever

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// quietMomentPatience is how long the severer waits for a session to have no message under way.
const quietMomentPatience = time.Second

// sessionState is the part of a job that closes sessions.
type sessionState struct {
	limiter   tokenBucket
	lagByPort map[uint16]*policy.SessionLag
	// dueSince is when sessions first had to leave.
	dueSince time.Time
	// closable has the cookies of the connections that the pod had then. It is nil before that, and while a scan can't hold
	// them all. A later connection may be that of a client that has come back, and would come back again.
	closable map[uint64]bool
	// open counts the sessions that could leave, at the last scan. leaving counts those of them that had to.
	open, leaving int
}

// isSession reports whether a client's connection is a session. isDeclared is true if the appProtocol of its port says
// so. A sidecar's connection is none, because it may carry other requests too.
func (s *Severer) isSession(pod types.UID, c podconns.Conn, isDeclared bool) bool {
	return !c.EndsAtSidecar && (isDeclared || s.taker.Session(pod, c.Socket) != session.None)
}

// closeSession resets a session. Its unread messages stay in the socket, as they do if its client gives up.
func (s *Severer) closeSession(ctx context.Context, ns podSockets, c sockets.Socket) error {
	s.taker.StopCounting(c)
	return ns.Destroy(ctx, c)
}

// moveSessions closes the sessions of a pod that is out of service, as far as they are due. ways has one for each client.
// It returns the cookies of the closed connections.
func (j *severJob) moveSessions(ctx context.Context, order *v1alpha1.SeverOrder, clients []podconns.Conn, ways []way, now time.Time) (closed map[uint64]bool, _ error) {
	s := &j.sessions
	if order.Sessions.PerSecond == 0 {
		return nil, nil
	}
	var sessions []podconns.Conn
	for i, c := range clients {
		if w := ways[i]; !w.isPinned && w.obstacle == "" && j.describe(c).IsClient && j.severer.isSession(order.PodUID, c, w.hasOnlySessions) {
			sessions = append(sessions, c)
		}
	}
	s.open = len(sessions)
	isDue := map[uint16]bool{}
	for port, m := range j.stall.metersByPort {
		j.followLag(order, port, m.IsBlocked(), sessions, now)
		isDue[port] = j.areSessionsDue(order, port) && now.Sub(j.unroutedSince) >= j.severer.cfg.ProxyDelay
	}
	var quiet, busy []podconns.Conn
	for _, c := range sessions {
		switch {
		case !isDue[c.Port], s.closable != nil && !s.closable[c.Cookie]:
		case order.Sessions.HasStalled || !podconns.Counters(c.Socket).State().Waits():
			quiet = append(quiet, c)
		default:
			busy = append(busy, c)
		}
	}
	s.leaving = len(quiet) + len(busy)
	if s.leaving == 0 {
		return nil, nil
	}
	if s.dueSince.IsZero() {
		s.dueSince = now
	}
	if s.closable == nil && len(clients) < maxSampledConns {
		s.closable = map[uint64]bool{}
		for _, c := range clients {
			s.closable[c.Cookie] = true
		}
	}
	if now.Sub(s.dueSince) >= quietMomentPatience {
		quiet = append(quiet, busy...)
	}
	rate := float64(order.Sessions.PerSecond)
	allowed := s.limiter.refill(now, rate, int(rate*initialBurstShare))
	return j.closeSessions(ctx, quiet[:min(allowed, len(quiet))], now)
}

func (j *severJob) closeSessions(ctx context.Context, sessions []podconns.Conn, now time.Time) (closed map[uint64]bool, _ error) {
	closed = map[uint64]bool{}
	defer func() {
		j.sessions.limiter.consume(len(closed))
		j.countSessions(len(closed), now)
	}()
	for _, c := range sessions {
		switch err := j.severer.closeSession(ctx, j.podSockets, c.Socket); {
		case err == nil:
			closed[c.Cookie] = true
			delete(j.drain.leaving, c.Cookie)
		case !errors.Is(err, sockets.ErrSocketGone):
			return closed, err
		}
	}
	return closed, nil
}

// followLag adds a scan to the lag of a port.
func (j *severJob) followLag(order *v1alpha1.SeverOrder, port uint16, isBlocked bool, sessions []podconns.Conn, now time.Time) {
	s, count, unread := &j.sessions, 0, 0
	for _, c := range sessions {
		if c.Port != port {
			continue
		}
		count++
		if j.unreadFor(c) >= policy.LateSessionWait {
			unread++
		}
	}
	if s.lagByPort[port] == nil {
		s.lagByPort[port] = &policy.SessionLag{}
	}
	answers, unanswered := j.severer.cfg.History.SessionWaits(order.PodUID, port)
	s.lagByPort[port].Add(policy.SessionScan{At: now, IsBlocked: isBlocked, Sessions: count, Waiting: max(unread, unanswered), Answers: answers})
}

// unreadFor returns how long a connection has had unread input. Without a Meter, only its newest bytes have a date.
func (j *severJob) unreadFor(c podconns.Conn) time.Duration {
	switch counters := podconns.Counters(c.Socket); {
	case counters.State() != meter.Unread:
		return 0
	case j.stall.metersByPort[c.Port] == nil:
		return counters.SinceReceive
	}
	return j.describe(c).Wait
}

// areSessionsDue reports whether the sessions of a port have borne a hang or a lag for long enough. A terminating pod
// that still answers ends its sessions itself.
func (j *severJob) areSessionsDue(order *v1alpha1.SeverOrder, port uint16) bool {
	after := order.Sessions.After
	switch {
	case after == nil:
		return true
	case order.Sessions.HasStalled && j.stallFateOf(port, policy.Conn{IsClient: true}, policy.Limits{Deadline: after.Duration}) == policy.Close:
		return true
	}
	return j.target.endsAt.IsZero() && j.sessions.lagByPort[port].HasLasted(after.Duration)
}

func (j *severJob) countSessions(closed int, now time.Time) {
	if closed == 0 {
		return
	}
	j.severer.metrics.closedConnsTotal.Add(float64(closed))
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) {
		d.Sessions += int32(closed)
		addClosed(d, closed, now)
	})
}
