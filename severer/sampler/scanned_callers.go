package sampler

import (
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// The severer reads only the requests of cleartext HTTP/1.x. For other callers, such as a proxy with TLS, gRPC or
// WebSockets, the sockets must show whether they bring users or only watch the pod.

const (
	// A probe or a scrape sends at most maxMonitorSegments at once, including a TLS handshake. On average, it sends less
	// than one in each monitorSegmentInterval, on at most maxMonitorConnections.
	maxMonitorSegments, maxMonitorConnections = 10, 3
	monitorSegmentInterval                    = 3 * time.Second
	// trafficPeriod is how long a caller's segments add up before the count begins again.
	trafficPeriod = 30 * time.Second
)

// dialect says how much the severer understands of a connection. A greater one shows less.
type dialect uint8

const (
	// followedHTTP1 has requests that the severer reads. missedHTTP1 began before the severer followed the pod.
	followedHTTP1 dialect = iota
	missedHTTP1
	cleartextHTTP2
	opaque
)

// scannedCallers has what one full scan has found, by the caller's address.
type scannedCallers map[netip.Addr]scannedCaller

// scannedCaller describes the connections of one address. Those with followedHTTP1 leave it zero.
type scannedCaller struct {
	// dialect is the greatest of its connections.
	dialect     dialect
	connections int
	segments    uint64
	// flow is the connection that has sent data last, which was silence ago.
	flow    origin.Flow
	silence time.Duration
}

func (all scannedCallers) add(s sockets.Socket, d dialect) {
	c, isKnown := all[s.Remote.Addr()]
	if !isKnown && len(all) >= maxTracedCallers {
		return
	}
	if d != followedHTTP1 {
		if c.connections == 0 || s.TCPInfo.TimeSinceLastReceive < c.silence {
			c.flow, c.silence = origin.Flow{Local: s.Local, Remote: s.Remote, Cookie: s.Cookie}, s.TCPInfo.TimeSinceLastReceive
		}
		c.dialect = max(c.dialect, d)
		c.connections++
		c.segments += uint64(s.TCPInfo.DataSegmentsReceived)
	}
	all[s.Remote.Addr()] = c
}

// mayBringUsers reports whether a client's established connection belongs among the scannedCallers.
func mayBringUsers(c podconns.Conn, isFromNode bool) bool {
	switch {
	case c.TCPInfo == nil, c.TCPInfo.DataSegmentsReceived == 0, !mayBePod(c.Remote.Addr(), c.Local.Addr()):
		return false
	case isFromNode: // the kubelet's probes pile up at a hung pod
		return c.TCPInfo.DataSegmentsReceived > maxMonitorSegments
	}
	return true
}

func (w *podWatcher) dialectOf(s sockets.Socket, p handover.Protocol) dialect {
	switch {
	case p.IsHTTP2(), p == handover.UnprovenHTTP2:
		return cleartextHTTP2
	case p != handover.Other, w.handover.CallerOf(w.target.UID, s).IsMonitor:
		return followedHTTP1
	case w.hasMissedStart != nil && w.hasMissedStart(s.Local, s.Remote):
		return missedHTTP1
	}
	return opaque
}

// callerTraffic tells a caller with users from a monitor, over several scans.
type callerTraffic struct {
	// segments is the caller's count at countedAt.
	segments  uint64
	countedAt time.Time
	// busyAt is when the caller last had more traffic than a monitor.
	busyAt time.Time
}

func (t *callerTraffic) add(now time.Time, c scannedCaller) {
	period := now.Sub(t.countedAt)
	isComparable := !t.countedAt.IsZero() && c.segments >= t.segments // the count falls when a connection ends
	if c.connections > maxMonitorConnections || isComparable && c.segments-t.segments > maxMonitorSegments+uint64(period/monitorSegmentInterval) {
		t.busyAt = now
	}
	if !isComparable || period >= trafficPeriod {
		t.segments, t.countedAt = c.segments, now
	}
}
