package sampler

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// A pod's own sockets show who calls it. Unlike the caller's sockets, which lead to a Service, they need no translation.

const (
	// maxCallers limits the memory for one pod.
	maxCallers = 256
	// fewCallers is how many callers a pod reports at all times. Each of them depends on the pod, which can't report them
	// once its node has died.
	fewCallers = 8
	// callerMemory is how long the page still shows a caller, because a scan misses most short connections.
	callerMemory = time.Minute
)

// Clusters put their pods into these ranges when the private ones run out. The internet routes neither.
var carrierRange, reservedRange = netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("240.0.0.0/4")

// callerList follows the addresses that have connections to a pod.
type callerList struct {
	byAddress map[netip.Addr]caller
	// current has the callers of the last full scan, and requests is what was reported then.
	current  wire.Callers
	areFew   bool
	requests wire.RequestCounts
}

type caller struct {
	// connections is zero for a caller that the last full scan hasn't seen.
	connections int
	seenAt      time.Time
}

func (l *callerList) startScan(now time.Time) {
	for address, c := range l.byAddress {
		if now.Sub(c.seenAt) >= callerMemory || len(l.byAddress) >= maxCallers {
			delete(l.byAddress, address)
		} else {
			l.byAddress[address] = caller{seenAt: c.seenAt}
		}
	}
}

// add counts a connection from a client to the pod's address own.
func (l *callerList) add(now time.Time, client, own netip.Addr) {
	c, isKnown := l.byAddress[client]
	if !isKnown && (len(l.byAddress) >= maxCallers || !mayBePod(client, own)) {
		return
	}
	if l.byAddress == nil {
		l.byAddress = map[netip.Addr]caller{}
	}
	l.byAddress[client] = caller{c.connections + 1, now}
}

// finishScan returns the recent callers, those with the most connections first.
func (l *callerList) finishScan(requests wire.RequestCounts) []netip.Addr {
	recent := slices.SortedFunc(maps.Keys(l.byAddress), func(a, b netip.Addr) int {
		return cmp.Or(l.byAddress[b].connections-l.byAddress[a].connections, a.Compare(b))
	})
	connected := len(recent)
	for connected > 0 && l.byAddress[recent[connected-1]].connections == 0 {
		connected--
	}
	l.current, l.areFew, l.requests = wire.JoinCallers(recent[:connected]), connected <= fewCallers, requests
	return recent
}

// mayBePod keeps the addresses of users on the internet out of etcd, recordings and the page. If pods have public
// addresses, as is usual with IPv6, they share a prefix.
func mayBePod(a, own netip.Addr) bool {
	bits := 48
	if own.Is4() {
		bits = 16
	}
	network, _ := own.Prefix(bits) // an invalid prefix contains nothing
	return !a.IsLoopback() && (a.IsPrivate() || carrierRange.Contains(a) || reservedRange.Contains(a) || network.Contains(a))
}

// areCallersOutdated asks for a full scan before bad counts are reported, and while a user looks at the map or runs
// top. A stall has its own scans.
func (w *podWatcher) areCallersOutdated(now time.Time) bool {
	return w.callers.requests != w.requests.reported && policy.DoClientsSuffer(&w.requests.reported, 0) ||
		now.Sub(w.lastFullScanAt) >= shortConnRecountDelay && w.traffic.isViewed(now)
}

// callersToReport returns wire.Observation.Callers.
func (w *podWatcher) callersToReport() wire.Callers {
	if w.callers.areFew || w.isPodSuspect() || policy.DoClientsSuffer(&w.requests.reported, w.waitReport.count) {
		return w.callers.current
	}
	return ""
}
