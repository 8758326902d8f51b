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
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// A follower scans every quickScanInterval while its pod or its clients leave, and otherwise every slowScanInterval.
const quickScanInterval, slowScanInterval = 100 * time.Millisecond, time.Second

// follower models the severer's loop for servers.followEndpoints, which sever.Simulate doesn't run. It drains a pod that
// Kubernetes has taken out of the Service. The real Tracker decides which connections move, and when.
type follower struct {
	in       *installation
	pod      *pod
	tracker  routes.Tracker
	nextStep alarm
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
		return
	}
	leaving, interval := f.scan(), slowScanInterval
	if f.tracker.IsLeaving(now) || len(leaving) > 0 {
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

// scan returns the connections of clients that must move, and that the severer can drain.
func (f *follower) scan() (leaving []sockets.Socket) {
	spec, node := f.in.api.presence.Spec.Servers, f.in.severers[f.pod.node].handover
	settings := routes.Settings{Service: spec.Service, MinHealthy: spec.Failover.MinHealthy}
	var clients []sockets.Socket
	var conns []routes.Conn
	for _, c := range f.pod.conns {
		if _, isClient := c.caller.(*client); isClient {
			s := socketOf(c, true)
			flow := origin.Flow{Local: s.Local, Remote: s.Remote, Cookie: s.Cookie}
			clients, conns = append(clients, s), append(conns, routes.Conn{Flow: flow, Origin: origin.Origin{Destination: serviceAddress}})
		}
	}
	for i, fate := range f.tracker.Scan(f.in.now(), settings, conns, false) {
		if protocol := node.Protocol(podUID(f.pod), clients[i]); fate.MayDrain && (protocol == handover.HTTP1 || protocol == handover.HTTP2) {
			leaving = append(leaving, clients[i])
		}
	}
	return leaving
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
