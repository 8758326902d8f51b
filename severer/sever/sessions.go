package sever

import (
	"context"
	"net/netip"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// sessionState is the part of a job that decides which sessions must leave.
type sessionState struct {
	closer    sessionCloser
	lagByPort map[uint16]*policy.SessionLag
	// closable has the cookies of the connections that the pod had when sessions first had to leave, by the addresses
	// of both ends. It is nil before that, and while a scan can't hold them all.
	closable map[[2]netip.AddrPort]uint64
	// open counts the sessions that could leave, at the last scan. leaving counts those of them that had to.
	open, leaving int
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
	isDue := map[uint16]bool{}
	for port, m := range j.stall.metersByPort {
		j.followLag(order, port, m.IsBlocked(), sessions, now)
		isDue[port] = j.areSessionsDue(order, port) && now.Sub(j.unroutedSince) >= j.severer.cfg.ProxyDelay
	}
	var due []sockets.Socket
	for _, c := range sessions {
		if isDue[c.Port] && s.mayClose(c.Socket) {
			due = append(due, c.Socket)
		}
	}
	s.open, s.leaving = len(sessions), len(due)
	if len(due) > 0 && s.closable == nil && len(clients) < maxSampledConns {
		s.closable = map[[2]netip.AddrPort]uint64{}
		for _, c := range clients {
			s.closable[[2]netip.AddrPort{c.Local, c.Remote}] = c.Cookie
		}
	}
	return j.closeSessions(ctx, order, due, len(due), now)
}

// mayClose spares a later connection, because its client may have chosen the pod, and would come back again.
//
// That isn't so if it has the port of a closed one. For 10 s after a server's reset, conntrack sends that port to the same
// pod, whatever the Service says. A proxy with thousands of sessions reuses most ports that soon. Such a connection may close
// until the pod has answered it.
func (s *sessionState) mayClose(c sockets.Socket) bool {
	cookie, isKnownPort := s.closable[[2]netip.AddrPort{c.Local, c.Remote}]
	return s.closable == nil || isKnownPort && (c.Cookie == cookie || podconns.Counters(c).Written == 0)
}

// closeSessions closes up to limit of the sessions that are due, and returns their cookies.
func (j *severJob) closeSessions(ctx context.Context, order *v1alpha1.SeverOrder, due []sockets.Socket, limit int, now time.Time) (map[uint64]bool, error) {
	closed, err := j.sessions.closer.closeSome(ctx, sessionRound{
		podSockets: j.podSockets, due: due, limit: limit, perSecond: int(order.Sessions.PerSecond), hasStalled: order.Sessions.HasStalled,
	}, now)
	if len(closed) == 0 {
		return nil, err
	}
	for cookie := range closed {
		delete(j.drain.leaving, cookie)
	}
	j.severer.metrics.closedConnsTotal.Add(float64(len(closed)))
	j.statusReporter.updateCounts(func(d *v1alpha1.Severed) {
		d.Sessions += int32(len(closed))
		addClosed(d, len(closed), now)
	})
	return closed, err
}

func (j *severJob) closingSessionsCondition() severCondition {
	return severCondition{metav1.ConditionTrue, v1alpha1.ReasonSevering, "Closing the sessions on " + describePorts(j.target.Pod) + ", so that their clients reconnect."}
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
	scan := j.severer.cfg.History.ScanSessions(order.PodUID, port)
	scan.At, scan.IsBlocked, scan.Sessions, scan.Waiting = now, isBlocked, count, max(unread, scan.Waiting)
	s.lagByPort[port].Add(scan)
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
