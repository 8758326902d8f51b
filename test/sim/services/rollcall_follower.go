package services

import (
	"errors"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/session"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// A follower scans every quickScanInterval while its pod or its clients leave, and otherwise every slowScanInterval.
const quickScanInterval, slowScanInterval = 100 * time.Millisecond, time.Second

// Package sever has these limits for closing the sessions of an unready pod. A test compares them.
const (
	sessionMoveSeconds, minSessionsPerSecond = 10, 5
	maxIdleConnWait                          = 5 * time.Second
	maxTokenRefillPeriod                     = 500 * time.Millisecond
)

// follower models the severer's loop for servers.followEndpoints, which sever.Simulate doesn't run. It drains a pod that
// Kubernetes has taken out of the Service, and closes its sessions. The real Tracker decides which connections move, and when.
type follower struct {
	in       *installation
	pod      *pod
	tracker  routes.Tracker
	nextStep alarm
	closing  sessionClosing
}

func newFollower(in *installation, p *pod) *follower {
	if in.api.presence.Spec.Servers.FollowEndpoints.CloseAfter != nil {
		in.fail(errors.New("the simulator doesn't model followEndpoints.closeAfter"))
	}
	f := &follower{in: in, pod: p}
	f.nextStep = alarm{sim: in.sim, ring: f.step}
	return f
}

// wakeFollowers delivers a change of the EndpointSlice.
func (in *installation) wakeFollowers() {
	for _, f := range in.followers {
		f.nextStep.set(in.now().Add(watchDelay))
	}
}

func (f *follower) step() {
	if f.pod.isDeleted {
		return
	}
	api, now := f.in.api, f.in.now()
	f.tracker.Update(now, podObject(f.pod), routes.Service{Service: api.service, Slices: []discoveryv1.EndpointSlice{*api.slice}})
	if !f.tracker.NeedsScan() {
		f.closing = sessionClosing{}
		return
	}
	leaving, sessions := f.scan()
	if !f.mayDrain() {
		sessions = nil
	}
	f.closeSessions(sessions)
	interval := slowScanInterval
	if f.tracker.IsLeaving(now) || len(leaving)+len(sessions) > 0 {
		interval = quickScanInterval
	}
	f.nextStep.set(now.Add(interval))
	if len(leaving) > 0 && f.mayDrain() {
		perSecond := api.presence.Spec.Servers.Failover.ClientsPerSecond
		_, err := f.in.severers[f.pod.node].handover.Drain(f.in.ctx, handover.Order{
			UID: podUID(f.pod), Limit: max(1, int(float64(perSecond)*interval.Seconds())), MaxHold: policy.DefaultRunningLimit,
			OnTaken: func() {}, OnEnd: func(error) {},
		}, leaving)
		f.in.fail(err)
	}
}

// scan returns the connections of clients that must move: those that the severer can drain, and the sessions.
func (f *follower) scan() (leaving, sessions []sockets.Socket) {
	spec, node := f.in.api.presence.Spec.Servers, f.in.severers[f.pod.node].handover
	settings := routes.Settings{Service: spec.Service, MinHealthy: spec.Failover.MinHealthy}
	if spec.Failover.MoveSessions && spec.Failover.HandsOver() {
		settings.SessionDeadline = new(spec.Failover.Sever.SessionDeadline())
	}
	var clients []sockets.Socket
	var conns []routes.Conn
	for _, c := range f.pod.conns {
		if _, isClient := c.caller.(*client); isClient {
			s := socketOf(c, true)
			clients, conns = append(clients, s), append(conns, routedConnOf(s))
		}
	}
	for i, fate := range f.tracker.Scan(f.in.now(), settings, conns, false) {
		switch protocol := node.Protocol(podUID(f.pod), clients[i]); {
		case fate.EndsSession && node.Session(podUID(f.pod), clients[i]) != session.None:
			sessions = append(sessions, clients[i])
		case fate.MayDrain && (protocol == handover.HTTP1 || protocol == handover.HTTP2):
			leaving = append(leaving, clients[i])
		}
	}
	return leaving, sessions
}

func routedConnOf(s sockets.Socket) routes.Conn {
	return routes.Conn{Local: s.Local, Remote: s.Remote, Cookie: s.Cookie, Origin: origin.Origin{Destination: serviceAddress}}
}

// sessionClosing is the state of closeSessions.
type sessionClosing struct {
	hasWork bool
	// waitsSince is since when only sessions with a running message are left.
	waitsSince, refilledAt time.Time
	mostSessions           int
	tokens                 float64
}

// closeSessions models closeOverdue of package sever. Sessions with a running message come last.
func (f *follower) closeSessions(sessions []sockets.Socket) {
	s, now := &f.closing, f.in.now()
	if !s.hasWork {
		s.waitsSince = now
	}
	isPatient := now.Sub(s.waitsSince) < maxIdleConnWait
	s.hasWork, s.mostSessions = len(sessions) > 0, max(s.mostSessions, len(sessions))
	perSecond := int(f.in.api.presence.Spec.Servers.Failover.ClientsPerSecond)
	rate := float64(min(perSecond, max(minSessionsPerSecond, s.mostSessions/sessionMoveSeconds)))
	if !s.refilledAt.IsZero() {
		s.tokens = min(s.tokens+rate*min(now.Sub(s.refilledAt), maxTokenRefillPeriod).Seconds(), max(s.tokens, rate*maxTokenRefillPeriod.Seconds(), 1))
	}
	s.refilledAt = now
	for _, c := range sessions {
		isAnswered := c.ReadQueue == 0 && c.TCPInfo.BytesAcked > 0 && c.TCPInfo.TimeSinceLastSend <= c.TCPInfo.TimeSinceLastReceive
		if s.tokens < 1 || isPatient && !isAnswered {
			continue
		}
		if isPatient {
			s.waitsSince = now
		}
		f.in.sim.note("severer: closes a session of the unready %s", f.pod)
		f.in.fail(namespace{f.pod}.Destroy(f.in.ctx, c))
		f.tracker.NoteReset(now, routedConnOf(c))
		s.tokens--
	}
}

// mayDrain is false while a Failover decides about all clients of the pod.
func (f *follower) mayDrain() bool {
	uid, presence := podUID(f.pod), f.in.api.presence
	takesPodOut := func(fo *v1alpha1.Failover) bool {
		isHung := fo.Spec.Reason == v1alpha1.FailoverOverloaded && fo.Spec.Incarnation == string(uid)
		order := fo.Status.Sever
		isFinished := meta.IsStatusConditionFalse(fo.Status.Conditions, v1alpha1.ConditionProcessing)
		return !isFinished && (isHung || order != nil && order.PodUID == uid && !fo.Trims() && !fo.ClosesStuckConnections())
	}
	failover := presence.Spec.Servers.Failover
	return presence.Status.FollowsEndpoints && failover.Mode == v1alpha1.ModeAutomatic && failover.HandsOver() && f.pod.isListening &&
		!slices.ContainsFunc(f.in.api.failovers(), takesPodOut)
}
