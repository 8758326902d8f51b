package routes

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// ProxyDelay is how long clients stay by default after their pod has left the EndpointSlices. kube-proxy waits up to
	// that long between two updates (minSyncPeriod). A client that reconnects earlier could reach the same pod again.
	ProxyDelay = time.Second
	// MaxProxyDelay is the longest delay that a user can set instead.
	MaxProxyDelay = flapWindow
	// flapWindow is how long a pod must stay ready after a return, until its readiness counts as steady again.
	flapWindow = 30 * time.Second
	// startMargin is longer than the delay between two scans while nothing is urgent.
	startMargin = 2 * time.Second
)

// Obstacle says why a connection stays, although its pod has left a Service.
type Obstacle string

// The obstacles. They are label values of a metric.
const (
	// PickedPod means that the caller has connected to the pod's own address, or that no node can tell.
	PickedPod Obstacle = "pickedPod"
	// OtherService means that such a caller may belong to another Service, which still has the pod.
	OtherService    Obstacle = "otherService"
	SessionAffinity Obstacle = "sessionAffinity"
	NoReadyPod      Obstacle = "noReadyPod"
	// FewReadyPods means that the pod is unready, and so are too many of its peers. The others would be overloaded.
	FewReadyPods Obstacle = "fewReadyPods"
	// BusyPods means that the pod is unready, and that its peers lack room for its clients.
	BusyPods Obstacle = "busyPods"
)

// membership is the history of a route that has led to the pod.
type membership struct {
	Route
	service    Service
	proxyDelay time.Duration
	// isRemoved is true once the Service or its port is deleted. All other fields are zero then.
	isRemoved bool
	// isForeign is true if the pod has joined the Service after it left the Presence. The Service's clients never move.
	isForeign bool
	// hasReportedAffinity is true if the Presence's status lists the Service's affinity: see Tracker.Affinities.
	hasReportedAffinity bool
	isRouted            bool
	cause               Cause
	// joinedAt is zero if the pod was in the Service when the Tracker first saw it.
	joinedAt time.Time
	// leftAt is when the membership got its cause. returnedAt is when the pod last became ready again.
	leftAt, returnedAt time.Time
	// peerFailedAt is when a peer last became unready.
	peerFailedAt time.Time
	// steadyAt has the peers that have been ready, and from when their readiness counts as steady.
	steadyAt map[types.UID]time.Time
	// Each scan sets obstacle and movesAt. clearedAt is when the last obstacle went away.
	movesAt, clearedAt time.Time
	obstacle           Obstacle
}

// update applies the current state of the pod and the Service.
func (m *membership) update(now time.Time, pod *corev1.Pod) {
	all := m.service.Routes(pod)
	i := slices.IndexFunc(all, func(r Route) bool { return r.PortName == m.PortName })
	if i < 0 { // the port may have a new name
		i = slices.IndexFunc(all, func(r Route) bool { return r.Port == m.Port })
	}
	if i < 0 {
		*m = membership{isRemoved: true}
		return
	}
	m.PortName, m.frontend, m.HasOnlySessions = all[i].PortName, all[i].frontend, all[i].HasOnlySessions
	m.setPeers(now, all[i].Peers)
	_, m.isRouted = m.service.Find(pod)
	cause := causeOf(pod, m.service)
	switch {
	case m.isForeign:
		cause = ""
	case m.cause == "" && cause != "":
		m.leftAt = now
	case m.cause == Unready && cause == "":
		m.returnedAt = now
	}
	m.cause = cause
}

func (m *membership) setPeers(now time.Time, peers map[types.UID]Peer) {
	steadyAt := map[types.UID]time.Time{}
	for id, p := range peers {
		if m.Peers[id].IsReady && !p.IsReady {
			m.peerFailedAt = now
		}
		switch at, hasBeenReady := m.steadyAt[id]; {
		case hasBeenReady && p.IsReady && !m.Peers[id].IsReady:
			steadyAt[id] = now.Add(flapWindow)
		case hasBeenReady, p.IsReady:
			steadyAt[id] = at
		}
	}
	m.Peers, m.steadyAt = peers, steadyAt
}

// prepareScan decides whether and when the clients of this route may move. Proxies need as long to learn of a pod that
// has become ready as of one that has left.
func (m *membership) prepareScan(now time.Time, pod *corev1.Pod, settings Settings) {
	obstacle := m.findObstacle(now, pod, settings)
	if obstacle == "" && m.obstacle != "" {
		m.clearedAt = now
	}
	m.obstacle, m.movesAt = obstacle, timing.Latest(m.leftAt.Add(m.delay(pod, settings)), m.clearedAt.Add(m.proxyDelay))
}

// mayStillBringClients reports whether proxies may route to a pod that has left. kube-proxy also falls back to a
// terminating pod if there is no other.
func (m *membership) mayStillBringClients(now time.Time) bool {
	return m.cause == Terminating && m.obstacle == NoReadyPod || m.cause != "" && now.Before(m.lagEndsAt())
}

// beginsToMove reports whether the clients of a terminating pod are due about now.
func (m *membership) beginsToMove(now time.Time) bool {
	return m.cause == Terminating && now.Sub(m.movesAt).Abs() <= startMargin
}

// lagEndsAt returns when even a slow proxy has stopped routing to a pod that has left.
func (m *membership) lagEndsAt() time.Time {
	return timing.Latest(m.leftAt, m.clearedAt).Add(m.proxyDelay + maxExtraProxyLag)
}

// closesAt returns when the connections that can't be drained are closed. Zero means never.
func (m *membership) closesAt(settings Settings) time.Time {
	if settings.CloseAfter == nil {
		return time.Time{}
	}
	return timing.Latest(m.movesAt, m.leftAt.Add(*settings.CloseAfter))
}

// endsSessions reports whether the sessions of this route must leave, because the pod stays unready.
//
// No controller checks this move. So they stay if the pod has recently been unready before, or if a peer has. Then
// the load or one of the clients may be the cause, and would move with them.
func (m *membership) endsSessions(now time.Time, settings Settings) bool {
	if settings.SessionDeadline == nil || m.cause != Unready {
		return false
	}
	isOnlyTrouble := now.Sub(timing.Latest(m.returnedAt, m.peerFailedAt)) >= policy.SessionMoveMemory
	return isOnlyTrouble && now.Sub(m.leftAt) >= *settings.SessionDeadline
}

// delay returns how long the clients stay after the pod has left.
//
// An unready pod waits for one more round of probes. If its peers share the cause, they are unready by then, too. The
// Service then refuses new connections, so clients are better off with the ones that they have.
//
// A terminating pod keeps its clients for most of its own preStop hook, unless closeAfter is due earlier.
func (m *membership) delay(pod *corev1.Pod, settings Settings) time.Duration {
	switch {
	case m.cause == Terminating:
		hold := hookLength(pod, m.Port) - drainTime
		return max(m.proxyDelay, min(hold, ptr.Deref(settings.CloseAfter, hold)))
	case m.cause != Unready:
		return m.proxyDelay
	case m.leftAt.Before(m.returnedAt.Add(flapWindow)):
		return flapWindow
	}
	return min(m.proxyDelay+readinessPeriod(pod), flapWindow)
}

// findObstacle returns why the clients of this route must stay.
func (m *membership) findObstacle(now time.Time, pod *corev1.Pod, settings Settings) Obstacle {
	isNodeLocal := pods.HasLocalTrafficPolicy(m.service.Service)
	hasReadyPeer, steady := false, 0
	for id, p := range m.Peers {
		hasReadyPeer = hasReadyPeer || p.IsReady && (p.IsOnSameNode || !isNodeLocal)
		if p.IsReady && !now.Before(m.steadyAt[id]) {
			steady++
		}
	}
	minHealthy := cmp.Or(settings.MinHealthy, intstr.FromString("50%"))
	needed, _ := intstr.GetScaledValueFromIntOrPercent(&minHealthy, len(m.Peers)+1, true) // the API server has validated it
	_, hasOwnAffinity := affinity.OfService(m.service.Service)
	switch {
	case !m.isRouted && !hasReadyPeer:
		return NoReadyPod
	case m.cause == "" && settings.ignores(m):
	case m.cause == "":
		return OtherService
	case hasOwnAffinity, m.hasReportedAffinity:
		return SessionAffinity
	case pods.ServiceGivesDNSName(m.service.Service, pod) && !settings.ignores(m):
		return PickedPod
	case m.cause == Unready && steady < needed:
		return FewReadyPods
	case m.cause == Unready && settings.ArePeersFull:
		return BusyPods
	}
	return ""
}
