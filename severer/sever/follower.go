package sever

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/routes"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// releaseDelay is how long a pod is followed at least, after its Presence has stopped selecting it. The
	// EndpointSlices can change later than the pod or the Presence.
	releaseDelay = 10 * time.Second

	untilWoken time.Duration = math.MaxInt64
)

// podFollower makes the connections of one pod follow its EndpointSlices. It needs no Failover, because Kubernetes has
// made the decision. It sleeps while the pod is in its Services.
type podFollower struct {
	severer  *Severer
	log      *slog.Logger
	services *namespaceWatch
	stop     func()
	wake     chan struct{}

	mu     sync.Mutex
	latest FollowedPod

	// The fields below are used only by the goroutine that calls run.

	FollowedPod
	deselectedAt time.Time
	tracker      routes.Tracker
	podSockets   podSockets // nil while the follower sleeps
	connLister   podconns.Lister
	drain        *drainer
	closing      closingState
	staying      stayingState
	// mostClients is the highest number that a scan of this departure has found.
	mostClients int
	// undrained is how many connections the last scan has found that still had to be drained.
	undrained int
	// departedAt is when the pod last left a Service.
	departedAt   time.Time
	drainBeganAt time.Time
	scannedAt    time.Time
	lastError    string
}

func (s *Severer) newFollower(p FollowedPod, services *namespaceWatch) *podFollower {
	return &podFollower{
		severer: s, log: s.cfg.Logger.With("server", pods.NamespacedName(p.Pod)), services: services, wake: make(chan struct{}, 1),
		latest: p, FollowedPod: p, drain: newDrainer(s),
		closing: newClosingState(s), tracker: routes.Tracker{ProxyDelay: s.cfg.ProxyDelay},
	}
}

func (f *podFollower) setPod(p FollowedPod) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.latest = p
	timing.Wake(f.wake)
}

func (f *podFollower) run(ctx context.Context) {
	defer f.rest()
	select {
	case <-ctx.Done():
	case <-f.services.synced:
	}
	for ctx.Err() == nil {
		began := time.Now()
		f.logChangedError(ctx, f.step(ctx, began))
		// A scan of many connections is expensive, so limit its share of the time.
		_ = timing.Sleep(ctx, min(sleepToListTimeRatio*time.Since(began), maxConnListAge)) // the loop checks ctx
		select {
		case <-ctx.Done():
		case <-f.wake:
		case <-time.After(f.nextStepIn(began)):
		}
	}
}

func (f *podFollower) nextStepIn(now time.Time) time.Duration {
	switch {
	case f.lastError != "":
		return maxConnListAge
	case f.tracker.IsLeaving(now), now.Sub(f.drain.begunAt) < maxIdleTime, f.closing.hasWork:
		return minConnListInterval
	case f.tracker.NeedsScan(), f.Release != nil:
		return maxConnListAge
	}
	return untilWoken
}

func (f *podFollower) logChangedError(ctx context.Context, err error) {
	if err == nil {
		f.lastError = ""
		return
	}
	hasPodEnded := f.Pod.DeletionTimestamp != nil && errors.Is(err, sockets.ErrNoNamespace)
	if err.Error() != f.lastError && ctx.Err() == nil && !hasPodEnded {
		f.log.Warn("Can't make the clients of a pod follow its endpoints", "error", err)
	}
	f.lastError = err.Error()
}

// step reads what has changed, and moves the clients that are due.
func (f *podFollower) step(ctx context.Context, now time.Time) error {
	f.readChanges(now)
	if f.tracker.NeedsScan() {
		// Any change of its Services wakes the follower.
		if f.lastError == "" && now.Sub(f.scannedAt) < f.nextStepIn(now) {
			return nil
		}
		f.scannedAt = now
		if err := f.moveClients(ctx, now); err != nil || f.tracker.NeedsScan() {
			return err
		}
	}
	f.rest()
	if f.Release != nil && now.Sub(f.deselectedAt) >= releaseDelay {
		f.Release()
	}
	return nil
}

func (f *podFollower) readChanges(now time.Time) {
	f.mu.Lock()
	p := f.latest
	f.mu.Unlock()
	if !slices.Equal(p.Conns.Addresses, f.Conns.Addresses) {
		f.rest() // the pod has a new network namespace
	}
	if f.Release == nil && p.Release != nil {
		f.deselectedAt = now
	}
	f.FollowedPod, f.tracker.HasLeftPresence = p, p.Release != nil
	f.tracker.Affinities = p.Presence.Status.SessionAffinities
	f.Conns.Observers, f.Conns.NodeSources = f.severer.cfg.Followed.Observers(), f.severer.cfg.NodeSources
	changed := f.services.takeChanges(f)
	// A pod leaves its Services one after the other, which is one departure.
	if cause := f.tracker.Update(now, f.Pod, changed...); cause != "" && now.Sub(f.departedAt) > routes.ProxyDelay {
		f.departedAt = now
		f.log.Info("A pod has left a Service", "cause", cause, "movesClients", f.mayAct())
		f.severer.metrics.departuresTotal.WithLabelValues(string(cause)).Inc()
	}
}

// mayAct also reads the spec, so that a user can stop the severer while no controller runs.
// `rollcall pause` arrives only through the Presence's status, so that needs a controller.
func (f *podFollower) mayAct() bool {
	p, settings := f.Presence, &f.Presence.Spec.Servers.Failover
	isPaused := metav1.HasAnnotation(f.Pod.ObjectMeta, v1alpha1.PausedAnnotation) || metav1.HasAnnotation(p.ObjectMeta, v1alpha1.PausedAnnotation)
	return p.Status.FollowsEndpoints && settings.Mode == v1alpha1.ModeAutomatic && settings.Sever.Severs() && !isPaused
}

// drainsPerSecond lets all connections of a terminating pod begin their drain at once. Each leaves only with its next
// request, and the pod's end would be worse for it than any pace.
func (f *podFollower) drainsPerSecond() int32 {
	settings := &f.Presence.Spec.Servers.Failover
	if f.Pod.DeletionTimestamp == nil || policy.IsPacedByUser(settings.ClientsPerSecond, settings.Sever.ClientsPerSecond) {
		return f.clientsPerSecond()
	}
	return max(f.clientsPerSecond(), int32(float64(f.mostClients)/initialBurstShare))
}

// clientsPerSecond returns the usual rate for drains and resets.
func (f *podFollower) clientsPerSecond() int32 {
	settings := &f.Presence.Spec.Servers.Failover
	rate := min(settings.ClientsPerSecond, ptr.Deref(settings.Sever.ClientsPerSecond, math.MaxInt32))
	if f.Presence.Status.RoomForUnready != "" && f.tracker.IsOnlyUnready() {
		return min(rate, int32(policy.CautiousRate(f.mostClients)))
	}
	return rate
}

// leavingClients is the result of one scan.
type leavingClients struct {
	toDrain []podconns.Conn
	toClose []podconns.Conn
	// sessions has those that leave an unready pod. They aren't in toClose.
	sessions []podconns.Conn
	staying  map[stayReason]int
	// isListening is true if the application has any of its ports open.
	isListening bool
}

// add files a connection whose pod has left its Service.
func (l *leavingClients) add(c podconns.Conn, fate routes.Fate, isDrainable, isListening bool) {
	switch {
	// No Event is worth it for a connection that would stay anyway, such as that of a scrape.
	case fate.Obstacle == routes.PickedPod && fate.Service == "" && !isDrainable:
		l.staying[stayReason{obstacle: undrainable}]++
	case fate.Obstacle != "":
		l.staying[stayReason{fate.Obstacle, fate.Service}]++
	case fate.MayDrain && isDrainable:
		if isListening {
			l.toDrain = append(l.toDrain, c)
		}
	case fate.MayClose:
		l.toClose = append(l.toClose, c)
	default:
		l.staying[stayReason{obstacle: undrainable}]++
	}
}

// moveClients scans the pod's connections, and runs one round of drains and resets. It scans even if it may not act,
// because only a scan tells the tracker when a connection has arrived.
func (f *podFollower) moveClients(ctx context.Context, now time.Time) error {
	isTakenOut := f.severer.isTakenOutByFailover(f.Pod, now)
	found, err := f.scan(ctx, f.mayAct() && !isTakenOut, now)
	if !found.isListening && f.Pod.DeletionTimestamp != nil {
		f.reportUndrained()
	}
	if err != nil {
		f.rest()
		return err
	}
	f.undrained = len(found.toDrain)
	f.countDrained(f.drain.forgetDeparted(found.toDrain))
	if !isTakenOut {
		if err := f.drainClients(ctx, found.toDrain, now); err != nil && ctx.Err() == nil {
			found.staying[stayReason{drainFailed, err.Error()}] = len(found.toDrain) - len(f.drain.leaving)
		}
	}
	err = f.closeOverdue(ctx, &found, now)
	f.reportStaying(found.staying)
	return err
}

// drainClients runs one round. Without rounds, the connections that haven't left yet stay with the pod.
func (f *podFollower) drainClients(ctx context.Context, clients []podconns.Conn, now time.Time) error {
	order := handover.Order{UID: f.Pod.UID, Pod: f.Conns, PodEndsAt: endOf(f.Pod)}
	if len(clients) == 0 {
		return nil
	}
	if f.drainBeganAt.Before(f.departedAt) {
		f.drainBeganAt = now
		f.log.Info("Draining a pod that has left a Service", "connections", len(clients))
	}
	return f.drain.moveClients(ctx, drainTerms{order: order, perSecond: f.drainsPerSecond()}, clients, now)
}

func (f *podFollower) scan(ctx context.Context, mayAct bool, now time.Time) (found leavingClients, err error) {
	if f.podSockets == nil {
		if f.podSockets, err = f.severer.openNamespace(ctx, f.Conns.Addresses); err != nil {
			return found, err
		}
	}
	// An application that has closed its port is shutting down, and ends its connections itself.
	isListening := map[uint16]bool{}
	err = f.podSockets.List(ctx, f.Conns.Narrow(sockets.Query{States: []sockets.State{sockets.Listen}}), func(s sockets.Socket) error {
		isListening[s.Local.Port()], found.isListening = true, true
		return nil
	})
	if err != nil {
		return found, err
	}
	var clients []podconns.Conn
	err = f.connLister.List(ctx, f.podSockets, f.Conns, sockets.Query{WithTCPInfo: true}, now, func(c podconns.Conn) {
		if c.Caller == podconns.Client && len(clients) < maxSampledConns {
			clients = append(clients, c)
		}
	})
	if err != nil {
		return found, err
	}
	found.staying, f.mostClients = map[stayReason]int{}, max(f.mostClients, len(clients))
	conns, settings := f.severer.trace(ctx, f.Pod.UID, clients, originPatience), f.settings()
	for i, fate := range f.tracker.Scan(now, settings, conns, len(clients) == maxSampledConns) {
		switch c := clients[i]; {
		case !mayAct || fate == (routes.Fate{}):
		case fate.EndsSession && !fate.MayClose && isListening[c.Port] && f.severer.isSession(f.Pod.UID, c, fate.IsDeclaredSession):
			found.sessions = append(found.sessions, c)
		default:
			found.add(c, fate, f.isDrainable(c), isListening[c.Port])
		}
	}
	if settings.SessionDeadline != nil {
		f.keepServedSessions(&found, clients, *settings.SessionDeadline, now)
	}
	return found, nil
}

func (f *podFollower) settings() routes.Settings {
	spec := f.Presence.Spec.Servers
	settings := routes.Settings{
		Service: spec.Service, MinHealthy: spec.Failover.MinHealthy, IgnoresOtherServices: spec.FollowEndpoints.IgnoreOtherServices,
		ArePeersFull: f.Presence.Status.RoomForUnready == v1alpha1.RoomNone,
		Callers:      routes.Callers{AreInterchangeable: spec.Interchangeable, RoutedServices: f.Presence.Status.RoutedServices, HasIdentity: pods.HasIdentity(f.Pod)},
	}
	if after := spec.FollowEndpoints.CloseAfter; after != nil {
		settings.CloseAfter = &after.Duration
	}
	if spec.Failover.MoveSessions && spec.Failover.HandsOver() {
		settings.SessionDeadline = new(spec.Failover.Sever.SessionDeadline())
	}
	return settings
}

// isDrainable reports whether a connection can leave without a reset, if only after its stream has ended.
func (f *podFollower) isDrainable(c podconns.Conn) bool {
	if !f.Presence.Spec.Servers.Failover.HandsOver() {
		return false
	}
	p := f.severer.taker.Protocol(f.Pod.UID, c.Socket)
	return p == handover.HTTP1 || p == handover.Streaming || p.IsHTTP2()
}

func (f *podFollower) countDrained(conns int) {
	f.severer.metrics.drainedConnsTotal.Add(float64(conns))
	f.severer.metrics.followedConnsTotal.WithLabelValues(wayDrained).Add(float64(conns))
}

// rest frees what only a departure needs. An open namespace would outlive the pod.
func (f *podFollower) rest() {
	if f.podSockets != nil {
		_ = f.podSockets.Close() // the error doesn't matter, because nothing was written
	}
	f.countDrained(f.drain.forgetDeparted(nil))
	f.reportStaying(nil)
	f.mostClients, f.undrained = 0, 0
	f.podSockets, f.connLister, f.closing, f.staying = nil, podconns.Lister{}, newClosingState(f.severer), stayingState{}
}
