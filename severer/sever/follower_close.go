package sever

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// maxReplicasAge is how long the severer closes connections without asking the API server. Without an answer, it
	// closes none: it couldn't see the pod return either.
	maxReplicasAge = 30 * time.Second
	// podsPerPage limits the memory for listing a large namespace.
	podsPerPage = 200
	// The sessions of an unready pod leave within sessionMoveSeconds, but at least minSessionsPerSecond do. So the move
	// can stop halfway, if the pod recovers or a peer becomes unready.
	sessionMoveSeconds, minSessionsPerSecond = 10, 5
)

// closingState is the part of a podFollower for followEndpoints.closeAfter, and for the sessions of an unready pod.
type closingState struct {
	limiter tokenBucket
	// replicas has the addresses of the pod's replicas. Their links stay open.
	replicas       map[netip.Addr]bool
	replicasReadAt time.Time
	hasWork        bool
	// waitsSince is since when only connections with a running request are left.
	waitsSince time.Time

	sessionCloser  sessionCloser
	sessionTraffic policy.SessionTraffic
	// mostSessions is the highest number of sessions that had to leave.
	mostSessions int
}

func newClosingState(s *Severer) closingState {
	return closingState{sessionCloser: sessionCloser{severer: s}}
}

// keepServedSessions lets the sessions of an unready pod stay while it works for them. clients has all that a scan found.
func (f *podFollower) keepServedSessions(found *leavingClients, clients []podconns.Conn, deadline time.Duration, now time.Time) {
	traffic, sent := &f.closing.sessionTraffic, make(map[uint64]policy.Sent, len(clients))
	for _, c := range clients {
		counters := podconns.Counters(c.Socket)
		sent[c.Cookie] = policy.Sent{Bytes: counters.Written, Packets: uint64(counters.SegmentsOut)}
	}
	traffic.Add(now, sent, deadline)
	var cookies []uint64
	for _, c := range found.sessions {
		cookies = append(cookies, c.Cookie)
	}
	if len(cookies) == 0 || traffic.HasFallenSilent(cookies) {
		return
	}
	found.sessions = nil
	if traffic.IsKnown() {
		found.staying[stayReason{obstacle: servedSession}] = len(cookies)
	}
}

// closeOverdue runs one round of resets. It spares the links of the pod's replicas.
func (f *podFollower) closeOverdue(ctx context.Context, found *leavingClients, now time.Time) error {
	s, isLink := &f.closing, func(c podconns.Conn) bool { return f.closing.replicas[c.Remote.Addr()] }
	if !s.hasWork {
		s.waitsSince = now
	}
	all := len(found.toClose) + len(found.sessions)
	others, sessions := slices.DeleteFunc(found.toClose, isLink), slices.DeleteFunc(found.sessions, isLink)
	s.hasWork = len(others)+len(sessions) > 0
	if s.hasWork && now.Sub(s.replicasReadAt) >= maxReplicasAge {
		return f.readReplicas(ctx, now) // that takes time, so the next scan must show which requests run
	}
	if links := all - len(others) - len(sessions); links > 0 {
		found.staying[stayReason{obstacle: replicaLink}] = links
	}
	if err := f.closeSessions(ctx, sessions, now); err != nil {
		return err
	}
	return f.closeOthers(ctx, others, now)
}

func (f *podFollower) closeSessions(ctx context.Context, sessions []podconns.Conn, now time.Time) error {
	if len(sessions) == 0 {
		return nil
	}
	s := &f.closing
	s.mostSessions = max(s.mostSessions, len(sessions))
	round := sessionRound{
		podSockets: f.podSockets, limit: len(sessions),
		perSecond: min(int(f.clientsPerSecond()), max(minSessionsPerSecond, s.mostSessions/sessionMoveSeconds)),
	}
	for _, c := range sessions {
		round.due = append(round.due, c.Socket)
	}
	closed, err := s.sessionCloser.closeSome(ctx, round, now)
	for _, c := range sessions {
		if closed[c.Cookie] {
			f.OnReset()
			f.noteReset(c, now)
		}
	}
	return err
}

// closeOthers resets connections as fast as the rate allows. Those with a running request come last, and then get
// maxIdleConnWait to finish it.
func (f *podFollower) closeOthers(ctx context.Context, conns []podconns.Conn, now time.Time) error {
	s := &f.closing
	isPatient := now.Sub(s.waitsSince) < maxIdleConnWait
	allowed := s.limiter.refill(now, float64(f.clientsPerSecond()), 0)
	resetter := f.severer.newResetter(f.Pod.UID, f.Conns, f.podSockets)
	for _, c := range conns {
		if allowed <= 0 || isPatient && !isAnswered(c.Socket) {
			continue
		}
		if isPatient {
			s.waitsSince = now
		}
		f.OnReset()
		resetter.examineOnce(ctx, c.Socket) // closeAfter resets running requests too, but unread ones must not run
		switch err := resetter.reset(ctx, c.Socket); {
		case err == nil:
			f.noteReset(c, now)
			allowed--
			s.limiter.consume(1)
		case !errors.Is(err, sockets.ErrSocketGone):
			return err
		}
	}
	return nil
}

func (f *podFollower) noteReset(c podconns.Conn, now time.Time) {
	f.tracker.NoteReset(now, routes.Conn{Local: netip.AddrPortFrom(c.Local.Addr(), c.Port), Remote: c.Remote, Cookie: c.Cookie})
	f.severer.metrics.followedConnsTotal.WithLabelValues(wayClosed).Inc()
}

func (f *podFollower) readReplicas(ctx context.Context, now time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, firstPodCheckTimeout)
	defer cancel()
	replicas, err := f.severer.kube.findReplicas(ctx, f.Pod)
	if err != nil {
		return err
	}
	maps.Copy(replicas, f.tracker.PeerAddresses())
	f.closing.replicas, f.closing.replicasReadAt = replicas, now
	return nil
}

// findReplicas returns the addresses of a pod's replicas. They needn't be in its Services or its Presence.
func (k *kubeCluster) findReplicas(ctx context.Context, pod *corev1.Pod) (map[netip.Addr]bool, error) {
	addresses, next := map[netip.Addr]bool{}, ""
	for {
		var page corev1.PodList
		if err := k.api.List(ctx, &page, client.InNamespace(pod.Namespace), client.Limit(podsPerPage), client.Continue(next)); err != nil {
			return nil, fmt.Errorf("list the pod's replicas: %w", err)
		}
		for i := range page.Items {
			if other := &page.Items[i]; other.UID != pod.UID && !pods.IsFinished(other) && routes.AreReplicas(pod, other) {
				for _, a := range pods.AddressesOf(other) {
					addresses[a] = true
				}
			}
		}
		next = page.Continue
		if next == "" {
			return addresses, nil
		}
	}
}
