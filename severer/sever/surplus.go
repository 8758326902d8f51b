package sever

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// maxSurplusConns limits how many surplus connections of one pod may be closed, to bound memory use.
const maxSurplusConns = 50000

// surplusOriginPatience is longer than originPatience, because the connections are chosen only once, and nobody waits.
const surplusOriginPatience = 2 * time.Second

// surplusConnState tracks the connections of a healthy pod that has too many.
//
// A disconnected client may reconnect to any pod, including this one. So the job chooses the closable
// connections only once, before any severer starts closing. It never closes a newer connection, because that
// client may already have been disconnected once.
type surplusConnState struct {
	// closableConns are the connections that may still be closed. Once isClosableListFinal is true, no connections
	// are added.
	closableConns       []sockets.Socket
	isClosableListFinal bool
	openConns           int
	connsListedAt       time.Time
	// closedConns is how many connections this process has closed. It never exceeds spec.count.
	closedConns int
	// unprovenConns counts the HTTP/2 connections that stay open, because the severer hasn't seen all of their frames.
	// It can't drain them, and a reset would fail their calls.
	unprovenConns int
	// pinnedConns counts those that stay open, because their callers have picked the pod.
	pinnedConns int
	// hasFewConns is true if closableConns began with all connections of the pod. Then picker chooses
	// among them.
	hasFewConns bool
	picker      fewConnPicker
	// onlyDrains is true for the surplus of a slow pod. Only sessions get a reset then, and idle connections stay.
	onlyDrains bool
	// sessions has the sessions that may still be closed then. They aren't in closableConns. areSessionsDue stays true once
	// they have lagged.
	sessions       []sockets.Socket
	areSessionsDue bool
	// closedSessions counts the sessions among closedConns.
	closedSessions int
}

// closeSurplusConns closes connections while the pod has more than spec.keep, as fast as the rate limit allows.
func (j *severJob) closeSurplusConns(ctx context.Context, fo *v1alpha1.Failover, order *v1alpha1.SeverOrder, now time.Time) error {
	s, keep, count := &j.surplus, int(*fo.Spec.Keep), int(*fo.Spec.Count)
	rate, canDrain := order.ClientsPerSecond, j.canDrain(order)
	s.onlyDrains = fo.Spec.Reason == v1alpha1.FailoverSurplus
	if s.onlyDrains {
		rate, canDrain = order.Drain.ConnectionsPerSecond, true
		if err := j.severer.taker.Problem(order.PodUID); err != nil {
			return err
		}
	}
	if now.Sub(s.connsListedAt) >= maxConnListAge {
		isFirstCount := !s.isClosableListFinal
		if err := j.recountSurplusConns(ctx, order, max(count, wire.MaxFewConnections)); err != nil {
			return err
		}
		if isFirstCount {
			s.hasFewConns = s.openConns <= wire.MaxFewConnections
		}
		s.connsListedAt = now
	}
	allowed := min(j.closeRateLimiter.refill(now, float64(rate), 0), s.openConns-keep, count-s.closedConns)
	if s.hasFewConns && (allowed > 0 || s.picker.firstCheckAt.IsZero()) {
		ready, err := s.picker.pick(ctx, j.podSockets, &s.closableConns, now)
		if err != nil {
			return err
		}
		if !canDrain {
			allowed = min(allowed, ready)
		}
	}
	drained, resettable := 0, &s.closableConns
	if canDrain {
		drained, resettable = j.drainSurplus(ctx, order, max(0, allowed), now)
	}
	closed, gone, err := j.closeConnections(ctx, order, resettable, allowed-drained, now)
	j.closeRateLimiter.consume(closed + drained)
	s.openConns, s.closedConns = s.openConns-closed-drained-gone, s.closedConns+closed+drained
	sessions := 0
	if err == nil {
		sessions, err = j.closeSurplusSessions(ctx, order, min(s.openConns-keep, count-s.closedConns), now)
	}
	j.recordClosedBatch(closed, s.openConns, now)
	switch {
	case closed > 0 || err != nil:
	case sessions > 0:
		j.statusReporter.setCondition(j.closingSessionsCondition())
	case drained > 0:
		j.statusReporter.setCondition(severCondition{metav1.ConditionTrue, v1alpha1.ReasonSevering, "Draining client connections to " + describePorts(j.target.Pod) + "."})
	case s.onlyDrains && j.awaitsAnswers(order, now):
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonRequestsRunning, "The drained connections wait for their last answers."})
	case order.Sessions.SampleSize > 0 && s.closedSessions > 0:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "A few sessions have moved as a sample. The others follow if these get far quicker answers."})
	case s.onlyDrains && rate > 0 && s.openConns > keep:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "The server's remaining connections are idle or new, or can't be drained."})
	case s.openConns <= keep:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonNoSurplus, "The server has at most " + english.Plural(keep, "connection", "") + "."})
	case len(s.closableConns) == 0 && s.unprovenConns > 0:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonNoSurplus, fmt.Sprintf("%d HTTP/2 connections stay, because the severer hasn't seen them from their start. A reset would fail their calls.", s.unprovenConns)})
	case len(s.closableConns) == 0 && s.pinnedConns > 0 && s.closedConns < count:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonNoSurplus, describePinned(s.pinnedConns)})
	case len(s.closableConns)+len(s.sessions) == 0 || s.closedConns >= count:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonNoSurplus, "The severer has closed all connections that it may close. The others may be from clients that have moved already."})
	case rate == 0:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "The severer has chosen the connections to close, and waits for the controller."})
	case s.hasFewConns && now.Sub(s.picker.firstCheckAt) < maxIdleConnWait:
		j.statusReporter.setCondition(severCondition{metav1.ConditionFalse, v1alpha1.ReasonWaiting, "The severer waits for busy connections to be between two requests."})
	}
	return err
}

// drainSurplus drains up to limit of closableConns, and returns their number. If it drains fewer, it fills the limit
// with connections that only a reset can move. It removes these from closableConns, and returns them in toReset.
func (j *severJob) drainSurplus(ctx context.Context, order *v1alpha1.SeverOrder, limit int, now time.Time) (drained int, toReset *[]sockets.Socket) {
	s := &j.surplus
	count := min(len(s.closableConns), limit*wire.MaxFewConnections)
	rest, next := s.closableConns[:len(s.closableConns)-count], s.closableConns[len(s.closableConns)-count:]
	var drainable, resettable, waiting []sockets.Socket
	for _, c := range slices.Backward(next) {
		switch protocol := j.severer.taker.Protocol(order.PodUID, c); protocol {
		case handover.DrainingHTTP2:
		case handover.UnprovenHTTP2: // a reset would fail its calls
			s.unprovenConns++
		case handover.HTTP1, handover.HTTP2:
			waiting = append(waiting, c)
			if s.onlyDrains || !s.hasFewConns || s.picker.mayDrain(c, now) {
				drainable = append(drainable, c)
			}
		case handover.Other, handover.Undecided, handover.Streaming:
			if s.onlyDrains || s.hasFewConns && !s.picker.mayClose(c, now) {
				waiting = append(waiting, c)
			} else {
				resettable = append(resettable, c)
			}
		}
	}
	terms := j.drainTerms(ctx, order, nil)
	terms.order.ClosesIdle = !s.onlyDrains // a rebalance has counted these connections as moved
	drained, err := j.drain.drainSome(ctx, terms, drainable, limit, now)
	if err != nil && ctx.Err() == nil {
		j.reportHandoverProblem(err)
	}
	j.countDrained(drained, now)
	resets := min(len(resettable), limit-drained)
	waiting = slices.DeleteFunc(append(waiting, resettable[resets:]...), func(c sockets.Socket) bool { return j.drain.leaving[c.Cookie] })
	// The next round starts at the end of the list, so put the connections that this round hasn't looked at there.
	s.closableConns, resettable = append(waiting, rest...), resettable[:resets]
	return drained, &resettable
}

// closeSurplusSessions closes up to limit sessions of a slow pod, and returns their number.
func (j *severJob) closeSurplusSessions(ctx context.Context, order *v1alpha1.SeverOrder, limit int, now time.Time) (int, error) {
	s := &j.surplus
	if order.Sessions.PerSecond == 0 || !s.areSessionsDue {
		return 0, nil
	}
	if size := int(order.Sessions.SampleSize); size > 0 {
		limit = min(limit, size-s.closedSessions)
	}
	closed, err := j.closeSessions(ctx, order, s.sessions, limit, now)
	s.closedSessions += len(closed)
	s.sessions = slices.DeleteFunc(s.sessions, func(c sockets.Socket) bool { return closed[c.Cookie] })
	s.openConns, s.closedConns = s.openConns-len(closed), s.closedConns+len(closed)
	return len(closed), err
}

// recountSurplusConns counts the pod's connections. On the first call, it also chooses the connections
// that may be closed.
func (j *severJob) recountSurplusConns(ctx context.Context, order *v1alpha1.SeverOrder, limit int) error {
	s, uid, idle := &j.surplus, order.PodUID, 0
	// Some of the connections may be pinned, so the sample is larger than the limit.
	found := reservoirSample[podconns.Conn]{capacity: min(max(limit, maxSampledConns), maxSurplusConns), random: j.severer.source}
	if s.isClosableListFinal {
		found.capacity = 0
	}
	var sessions []podconns.Conn
	isClosableSession := map[uint64]bool{}
	for _, c := range s.sessions {
		isClosableSession[c.Cookie] = true
	}
	now := j.severer.source.Now()
	err := j.connLister.List(ctx, j.podSockets, j.target.Pod, sockets.Query{WithTCPInfo: s.onlyDrains}, now, func(c podconns.Conn) {
		if isClosableSession[c.Cookie] {
			sessions = append(sessions, c)
		}
		if j.drain.leaving[c.Cookie] && j.severer.taker.Protocol(uid, c.Socket) == handover.Streaming {
			// The connection was to leave at the end of its answer, but that has turned out to be a stream.
			delete(j.drain.leaving, c.Cookie)
			s.closableConns, s.closedConns = append(s.closableConns, c.Socket), s.closedConns-1
		}
		switch {
		case c.Caller != podconns.Client || j.drain.leaving[c.Cookie]:
		case s.onlyDrains && !isInUse(c):
			idle++
		default:
			found.offer(c)
		}
	})
	if err != nil {
		return err
	}
	s.openConns = found.offeredCount + idle
	if s.onlyDrains {
		j.followLag(order, j.target.Port, false, sessions, now)
		s.areSessionsDue = s.areSessionsDue || order.Sessions.PerSecond > 0 && j.areSessionsDue(order, j.target.Port)
	}
	if s.isClosableListFinal {
		return nil
	}
	chosen := reservoirSample[sockets.Socket]{capacity: limit, random: j.severer.source}
	for i, w := range j.waysOf(ctx, order, found.items, surplusOriginPatience) {
		switch c := found.items[i]; {
		case w.isPinned:
			s.pinnedConns++
		case s.onlyDrains && j.severer.isSession(uid, c, w.hasOnlySessions):
			s.sessions = append(s.sessions, c.Socket)
		default:
			chosen.offer(c.Socket)
		}
	}
	s.closableConns, s.isClosableListFinal = chosen.items, true
	return nil
}
