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
	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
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
	// CloseAfter is nil if no connection may be closed.
	CloseAfter *time.Duration
	// IgnoresOtherServices is followEndpoints.ignoreOtherServices.
	IgnoresOtherServices bool
}

// ignores reports whether a connection moves although it may belong to a Service that is content with the pod.
func (s Settings) ignores(m *membership) bool {
	return s.IgnoresOtherServices && m.service.Name != s.Service
}

// Tracker decides which connections of one pod follow its EndpointSlices. The zero value is ready to use.
//
// The client's node replaces the Service's address, so a connection doesn't show which Service it came through. But it
// can only have come through one that routed to the pod when it began. These are the connection's origins. So the
// caller scans the connections whenever the pod joins or leaves a Service. A connection moves only if the pod has left
// all of its origins.
//
// A connection from the address and port of one that was just reset has that one's origins. The client's node still
// tracks the old connection, and sends the new one to the same pod without looking at the Service.
type Tracker struct {
	// ProxyDelay is for the caller to set before the first Update. Zero means the default.
	ProxyDelay time.Duration
	// HasLeftPresence is for the caller to set. The Presence has no say over Services that the pod joins afterwards.
	HasLeftPresence bool
	// Affinities is for the caller to set, from the Presence's status. Only the controller watches Ingresses.
	Affinities []v1alpha1.SessionAffinity

	pod         *corev1.Pod
	memberships []*membership
	// origins has the connections of the last scan, by socket cookie.
	origins   map[uint64]origins
	scannedAt time.Time
	// hasLeftClients is true if the last scan found a client of a Service that the pod has left.
	hasLeftClients bool
	// resets has the connections that were reset within returnTime.
	resets map[flow]recentReset
}

// Conn is a client's connection to the pod.
type Conn struct {
	// Cookie identifies the socket.
	Cookie uint64
	Remote netip.AddrPort
	// Port is the pod's port.
	Port uint16
}

// flow is what connection tracking knows a connection by.
type flow struct {
	remote netip.AddrPort
	port   uint16
}

type recentReset struct {
	origins
	at time.Time
}

// origins are the routes through which a connection may have come. Many connections share one slice.
type origins struct {
	routes []*membership
	// staysUntil is set if the connection began after the drain had. A slow proxy would otherwise lose each new
	// connection at once, possibly before its first request.
	staysUntil time.Time
	// sparedUntil is set if the connection began after the resets had. Its caller may have just got one, and come back.
	// The next reset waits until all proxies have followed, so that it is the last.
	sparedUntil time.Time
	// returns counts the resets after which the caller has come back from the same port.
	returns int
}

// Fate is the decision on one connection. With the zero value, the connection is where it belongs, or isn't due yet.
type Fate struct {
	Moves bool
	// MayClose is true if a moving connection may be closed now, in case it can't be drained.
	MayClose bool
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
			t.join(s, pod)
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

func (t *Tracker) join(s Service, pod *corev1.Pod) {
	for _, r := range s.Routes(pod) {
		isSame := func(m *membership) bool {
			return m.service.Name == s.Name && m.Port == r.Port
		}
		if !slices.ContainsFunc(t.memberships, isSame) {
			t.memberships = append(t.memberships, &membership{
				Route: r, service: s, proxyDelay: cmp.Or(t.ProxyDelay, ProxyDelay), wasRouted: t.pod == nil, isForeign: t.HasLeftPresence,
			})
		}
	}
}

// NeedsScan is false while the pod's Services stay the same, and none that it has left can have clients on it.
func (t *Tracker) NeedsScan() bool {
	return t.hasLeftClients || len(t.resets) > 0 || t.HaveRoutesChanged() || t.IsLeaving(t.scannedAt)
}

// HaveRoutesChanged reports whether the pod has joined or left a Service since the last scan. The next one is urgent.
func (t *Tracker) HaveRoutesChanged() bool {
	return slices.ContainsFunc(t.memberships, func(m *membership) bool { return m.isRouted != m.wasRouted })
}

// IsLeaving reports whether scans must be frequent. Clients may still arrive through a Service that the pod has left, or
// they are due to move.
func (t *Tracker) IsLeaving(now time.Time) bool {
	return slices.ContainsFunc(t.memberships, func(m *membership) bool { return m.mayStillBringClients(now) || m.beginsToMove(now) })
}

// Scan decides about all client connections. list must call fateOf for each. After an error, scan again.
func (t *Tracker) Scan(now time.Time, settings Settings, list func(fateOf func(Conn) Fate) error) error {
	for _, m := range t.memberships {
		// After a switch of the selector, the severers watch the new pods only once the Presence has followed. A client
		// that moved earlier could never be moved again.
		if m.cause == Deselected && m.service.Name == settings.Service && !t.HasLeftPresence && now.Before(m.leftAt.Add(maxPresenceLag)) {
			m.clearedAt = now
		}
		m.prepareScan(now, t.pod, settings)
	}
	byPort, seen, hasLeftClients := t.originsOfNewConns(now, settings), map[uint64]origins{}, false
	err := list(func(c Conn) Fate {
		o, isKnown := t.origins[c.Cookie]
		if !isKnown {
			o = byPort[c.Port]
			if r, isReturn := t.resets[flow{c.Remote, c.Port}]; isReturn && r.returns < maxReturns {
				o = origins{routes: r.routes, staysUntil: now.Add(firstRequestTime), returns: r.returns + 1}
			}
		}
		seen[c.Cookie] = o
		if !o.hasPodLeft() {
			return Fate{}
		}
		hasLeftClients = true
		return o.decide(now, settings)
	})
	if err != nil {
		return err
	}
	for _, m := range t.memberships {
		m.wasRouted = m.isRouted
	}
	t.origins, t.scannedAt, t.hasLeftClients = seen, now, hasLeftClients
	maps.DeleteFunc(t.resets, func(_ flow, r recentReset) bool { return now.Sub(r.at) > returnTime || !r.hasPodLeft() })
	return nil
}

// NoteReset records that the caller has reset a connection of the last scan.
func (t *Tracker) NoteReset(now time.Time, c Conn) {
	if t.resets == nil {
		t.resets = map[flow]recentReset{}
	}
	t.resets[flow{c.Remote, c.Port}] = recentReset{t.origins[c.Cookie], now}
}

// originsOfNewConns returns the origins of the connections that have begun since the last scan, by port. Proxies can be
// ahead of the Tracker, or behind it. So if no Service routed to a port, those count that have just come or gone.
func (t *Tracker) originsOfNewConns(now time.Time, settings Settings) map[uint16]origins {
	wasRouted := func(m *membership) bool {
		return m.wasRouted || m.cause != "" && now.Before(m.leftAt.Add(m.proxyDelay))
	}
	byPort := map[uint16]origins{}
	for _, m := range t.memberships {
		hadRoute := slices.ContainsFunc(t.memberships, func(other *membership) bool {
			return other.Port == m.Port && wasRouted(other) && (other.cause != "" || m.cause == "" || !settings.ignores(other))
		})
		if wasRouted(m) || !hadRoute && (m.isRouted || m.mayStillBringClients(now)) {
			o := byPort[m.Port]
			o.routes = append(o.routes, m)
			if !m.wasRouted && m.obstacle == "" && !now.Before(m.movesAt) {
				o.staysUntil = now.Add(firstRequestTime)
				if settings.CloseAfter != nil && !now.Before(m.closesAt(settings)) {
					o.sparedUntil = timing.Latest(o.sparedUntil, m.lagEndsAt())
				}
			}
			byPort[m.Port] = o
		}
	}
	return byPort
}

func (o origins) hasPodLeft() bool {
	return slices.ContainsFunc(o.routes, func(m *membership) bool { return m.cause != "" })
}

// decide returns the fate of a connection after the pod has left at least one of its origins.
func (o origins) decide(now time.Time, settings Settings) Fate {
	if now.Before(o.staysUntil) || slices.ContainsFunc(o.routes, func(m *membership) bool { return m.cause != "" && now.Before(m.movesAt) }) {
		return Fate{}
	}
	for _, m := range o.routes {
		if m.obstacle != "" {
			return Fate{Obstacle: m.obstacle, Service: m.service.Name}
		}
	}
	fate := Fate{Moves: true, MayClose: settings.CloseAfter != nil && !now.Before(o.sparedUntil)}
	for _, m := range o.routes {
		fate.MayClose = fate.MayClose && !now.Before(m.closesAt(settings))
	}
	return fate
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
