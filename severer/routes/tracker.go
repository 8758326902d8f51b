package routes

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/origin"
)

const (
	// maxExtraProxyLag is how long after the proxy delay a slow proxy may still bring a Service's clients to a pod that
	// has left. A later caller has chosen the pod itself, and would only come back.
	maxExtraProxyLag = 9 * time.Second
	// maxPresenceLag is how long the clients wait for their Presence to follow a switch of the selector.
	maxPresenceLag = 10 * time.Second
	// firstRequestTime is how long a connection stays that arrives while the others move.
	firstRequestTime = time.Second
	// returnTime is how long a reset connection is remembered. The margin covers the time between a scan and its resets.
	returnTime = policy.ResetTrackingTime + 2*time.Second
	// maxReturns ends the resets of a caller that always uses the same source port, as NFS clients do.
	maxReturns = 3
)

// Settings are the parts of a Presence that a Tracker needs.
type Settings struct {
	// Service is servers.service, or empty.
	Service    string
	MinHealthy intstr.IntOrString
	Callers    Callers
	// CloseAfter is nil if no connection may be closed.
	CloseAfter *time.Duration
	// SessionDeadline is how long sessions stay with an unready pod. It is nil without failover.moveSessions.
	SessionDeadline *time.Duration
	// ArePeersFull is true if the controller has found no room for the clients of an unready pod.
	ArePeersFull bool
	// IgnoresOtherServices is followEndpoints.ignoreOtherServices.
	IgnoresOtherServices bool
}

// ignores reports whether a connection moves although it may belong to a Service that is content with the pod.
func (s Settings) ignores(m *membership) bool {
	return s.IgnoresOtherServices && m.service.Name != s.Service
}

// Tracker decides which connections of one pod follow its EndpointSlices. The zero value is ready to use.
//
// A connection moves if the pod has left all Services that it is a client of. A pinned caller is never drained. With
// CloseAfter, it counts as a client of all Services of its port, and gets its reset.
type Tracker struct {
	// ProxyDelay is for the caller to set before the first Update. Zero means the default.
	ProxyDelay time.Duration
	// HasLeftPresence is for the caller to set. The Presence has no say over Services that the pod joins afterwards.
	HasLeftPresence bool
	// Affinities is for the caller to set, from the Presence's status. Only the controller watches Ingresses.
	Affinities []v1alpha1.SessionAffinity

	pod         *corev1.Pod
	memberships []*membership
	// arrivals has the connections of the last scan, by socket cookie.
	arrivals  map[uint64]arrival
	scannedAt time.Time
	// partialSince is zero unless the last scan has missed connections. These may be as old as that time.
	partialSince time.Time
	// hasLeftClients is true if the last scan found a client of a Service that the pod has left.
	hasLeftClients bool
	// resets has the connections that were reset within returnTime. Their keys have no cookie.
	resets map[origin.Flow]recentReset
}

// arrival is the history of a connection.
type arrival struct {
	// at is when a scan first saw the connection.
	at time.Time
	// returns counts the resets after which the caller has come back from the same port. Its node still tracks the old
	// connection then, and sends the new one to the same pod without looking at the Service.
	returns int
}

type recentReset struct {
	returns int
	at      time.Time
}

// Fate is the decision on one connection. With the zero value, the connection is where it belongs, or isn't due yet.
type Fate struct {
	// MayDrain is true if the connection should move. MayClose is true if it may be closed, unless it can be drained.
	MayDrain, MayClose bool
	// EndsSession is true if the connection should be closed, if it is a session. IsDeclaredSession is true if the
	// appProtocol of its Services says that it is one.
	EndsSession, IsDeclaredSession bool
	// Obstacle says why the connection stays. Service has caused that.
	Obstacle Obstacle
	Service  string
}

// Update applies the current state of the pod, and of the Services that have changed. The first call needs all Services
// that list the pod. If the pod has just left a Service, Update returns the cause.
func (t *Tracker) Update(now time.Time, pod *corev1.Pod, changed ...Service) (departure Cause) {
	for _, s := range changed {
		// If the pod had left before the first call, it may still have that Service's clients.
		if isListed, isRouted := s.Find(pod); isRouted || t.pod == nil && isListed && hasBeenReady(pod) {
			t.join(now, s, pod)
		}
	}
	for _, m := range t.memberships {
		if i := slices.IndexFunc(changed, func(s Service) bool { return s.Name == m.service.Name }); i >= 0 {
			m.service = changed[i]
		}
		before := m.cause
		m.isForeign = m.isForeign && t.HasLeftPresence
		t.updateAffinity(m, pod)
		m.update(now, pod)
		if before == "" && m.cause != "" {
			departure = m.cause
		}
	}
	t.pod, t.memberships = pod, slices.DeleteFunc(t.memberships, func(m *membership) bool { return m.isRemoved })
	return departure
}

// updateAffinity applies t.Affinities. The status has only the Services that select a pod of the Presence. So once
// either has stopped selecting this pod, a missing entry doesn't mean that the affinity has ended.
func (t *Tracker) updateAffinity(m *membership, pod *corev1.Pod) {
	isListed := slices.ContainsFunc(t.Affinities, func(a v1alpha1.SessionAffinity) bool { return a.Service == m.service.Name })
	m.hasReportedAffinity = isListed || m.hasReportedAffinity && (t.HasLeftPresence || !Selects(m.service.Service, pod))
}

func (t *Tracker) join(now time.Time, s Service, pod *corev1.Pod) {
	if t.pod == nil {
		now = time.Time{}
	}
	for _, r := range s.Routes(pod) {
		isSame := func(m *membership) bool {
			return m.service.Name == s.Name && m.Port == r.Port
		}
		if !slices.ContainsFunc(t.memberships, isSame) {
			t.memberships = append(t.memberships, &membership{
				Route: r, service: s, proxyDelay: cmp.Or(t.ProxyDelay, ProxyDelay), joinedAt: now, isForeign: t.HasLeftPresence,
			})
		}
	}
}

// NeedsScan is false while no Service that the pod has left can have clients on it.
func (t *Tracker) NeedsScan() bool {
	return t.hasLeftClients || len(t.resets) > 0 || t.IsLeaving(t.scannedAt)
}

// IsOnlyUnready reports whether the pod has left its Services only because it is unready. It may return, so nothing
// presses its clients to move.
func (t *Tracker) IsOnlyUnready() bool {
	return !slices.ContainsFunc(t.memberships, func(m *membership) bool { return m.cause != "" && m.cause != Unready })
}

// IsLeaving reports whether scans must be frequent. Clients may still arrive through a Service that the pod has left, or
// they are due to move.
func (t *Tracker) IsLeaving(now time.Time) bool {
	return slices.ContainsFunc(t.memberships, func(m *membership) bool { return m.mayStillBringClients(now) || m.beginsToMove(now) })
}

// Scan returns a Fate for each of the pod's client connections. hasMore is true if the pod has too many for one scan.
func (t *Tracker) Scan(now time.Time, settings Settings, conns []Conn, hasMore bool) []Fate {
	for _, m := range t.memberships {
		// After a switch of the selector, the severers watch the new pods only once the Presence has followed. A client
		// that moved earlier could never be moved again.
		if m.cause == Deselected && m.service.Name == settings.Service && !t.HasLeftPresence && now.Before(m.leftAt.Add(maxPresenceLag)) {
			m.clearedAt = now
		}
		m.prepareScan(now, t.pod, settings)
	}
	fates, arrivals := make([]Fate, len(conns)), make(map[uint64]arrival, len(conns))
	t.hasLeftClients = false
	for i, c := range conns {
		a, isKnown := t.arrivals[c.Cookie]
		if !isKnown {
			a.at = cmp.Or(t.partialSince, now)
			if r, isReturn := t.resets[portsOf(c)]; isReturn {
				a.returns = r.returns + 1
			}
		}
		arrivals[c.Cookie] = a
		if client := t.clientOf(c, a, settings); client.hasPodLeft() {
			fates[i], t.hasLeftClients = client.decide(now, settings), true
		}
	}
	t.arrivals, t.scannedAt, t.partialSince = arrivals, now, cmp.Or(t.partialSince, now)
	if !hasMore {
		t.partialSince = time.Time{}
	}
	hasLeft := slices.ContainsFunc(t.memberships, func(m *membership) bool { return m.cause != "" })
	maps.DeleteFunc(t.resets, func(_ origin.Flow, r recentReset) bool { return now.Sub(r.at) > returnTime || !hasLeft })
	if !t.NeedsScan() {
		t.arrivals = nil // the next scan can be days away
	}
	return fates
}

// NoteReset records that the caller has reset a connection of the last scan.
func (t *Tracker) NoteReset(now time.Time, c Conn) {
	if t.resets == nil {
		t.resets = map[origin.Flow]recentReset{}
	}
	t.resets[portsOf(c)] = recentReset{t.arrivals[c.Cookie].returns, now}
}

func portsOf(c Conn) origin.Flow { return origin.Flow{Local: c.Local, Remote: c.Remote} }

// client is a connection with the routes that decide about it.
type client struct {
	arrival
	routes   []*membership
	isPinned bool
}

func (t *Tracker) clientOf(c Conn, a arrival, settings Settings) client {
	found := client{arrival: a}
	if a.returns > maxReturns {
		return found
	}
	isUsed := func(m *membership) bool { return settings.Callers.Uses(c, &m.Route) }
	found.isPinned = !slices.ContainsFunc(t.memberships, isUsed)
	for _, m := range t.memberships {
		if (isUsed(m) || found.isPinned && m.Port == c.Local.Port()) && m.mayHaveBrought(a) {
			found.routes = append(found.routes, m)
		}
	}
	return found
}

// mayHaveBrought reports whether proxies could route to the pod when a connection arrived. A caller that arrives later
// would only come back.
func (m *membership) mayHaveBrought(a arrival) bool {
	if m.cause == "" {
		return a.at.After(m.joinedAt.Add(m.proxyDelay))
	}
	return m.mayStillBringClients(a.at) || a.returns > 0
}

func (c client) hasPodLeft() bool {
	return slices.ContainsFunc(c.routes, func(m *membership) bool { return m.cause != "" })
}

// decide returns the fate of a connection after the pod has left at least one of its Services.
func (c client) decide(now time.Time, settings Settings) Fate {
	if slices.ContainsFunc(c.routes, func(m *membership) bool { return m.cause != "" && now.Before(c.movesAt(m)) }) {
		return Fate{}
	}
	if c.isPinned && settings.CloseAfter == nil {
		return Fate{Obstacle: PickedPod}
	}
	fate := Fate{MayDrain: !c.isPinned, MayClose: settings.CloseAfter != nil, EndsSession: !c.isPinned}
	for _, m := range c.routes {
		if m.obstacle != "" {
			return Fate{Obstacle: m.obstacle, Service: m.service.Name}
		}
		fate.MayClose = fate.MayClose && (m.cause == "" || !now.Before(c.closesAt(m, settings)))
		fate.EndsSession = fate.EndsSession && (m.cause == "" || m.endsSessions(now, settings))
	}
	fate.IsDeclaredSession = fate.EndsSession && !slices.ContainsFunc(c.routes, func(m *membership) bool { return !m.HasOnlySessions })
	return fate
}

// movesAt gives a connection time for its first request, if it began after the drain had. A slow proxy would otherwise
// lose each new connection at once.
func (c client) movesAt(m *membership) time.Time {
	if c.at.Before(m.movesAt) {
		return m.movesAt
	}
	return c.at.Add(firstRequestTime)
}

// closesAt spares a connection that began after the resets had. Its caller may have just got one, and come back. The
// next reset waits until all proxies have followed, so that it is the last.
func (c client) closesAt(m *membership, settings Settings) time.Time {
	if at := m.closesAt(settings); c.at.Before(at) || c.returns > 0 {
		return at
	}
	return m.lagEndsAt()
}

// PeerAddresses returns the addresses of the other pods in the pod's current and former Services.
func (t *Tracker) PeerAddresses() map[netip.Addr]bool {
	addresses := map[netip.Addr]bool{}
	for _, m := range t.memberships {
		for _, p := range m.Peers {
			addresses[p.Address.Addr()] = true
		}
	}
	return addresses
}
