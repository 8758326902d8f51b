package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

const (
	// tcpKeepAliveCheckInterval is how often the server checks the clients that rely on TCP keepalive.
	tcpKeepAliveCheckInterval = 500 * time.Millisecond
	// minTCPKeepAliveInterval is the shortest heartbeat interval for a client that relies on TCP keepalive.
	// The limit exists because the kernel sends at most one keepalive probe per second.
	minTCPKeepAliveInterval = 3 * time.Second
)

// tcpKeepAliveTracker uses TCP keepalive to monitor a client that might ping less often than its Presence
// requires. Such a client has requested a longer MQTT keep-alive, or none, and may ignore the shorter value
// in CONNACK. Until the client pings often enough, replies to TCP keepalive probes count as its heartbeats.
// So a failure of the client's machine is detected as quickly as for other clients. A hung client process is
// detected after 1.5 times the keep-alive that it requested.
type tcpKeepAliveTracker struct {
	peer *clientPeer
	// grantedInterval is the keep-alive that the server sent in CONNACK. grantedIntervalTicks is that value
	// in ticks, raised to at least minTCPKeepAliveInterval. clientKeepAlive is the keep-alive that the client
	// requested in CONNECT, or 0 for none.
	grantedInterval                       time.Duration
	grantedIntervalTicks, clientKeepAlive session.Tick
	// expectedSessionInterval is the heartbeat interval that the tracker last set for the session. If the
	// session has a different interval, the client has requested a new one, and the tracker is no longer
	// needed.
	expectedSessionInterval time.Duration

	lastPacketAt atomic.Uint32 // holds a session.Tick

	// pingingRegularlySince is the time since which the client has not missed a ping. Both fields are used
	// only by the goroutine that calls clientPeer.Feed.
	pingingRegularlySince, lastPingAt session.Tick

	mu        sync.Mutex // held while the session's lease is being extended
	isStopped bool       // guarded by mu; a stopped tracker must not touch the session, whose memory may be reused for another client

	// Only runTCPKeepAliveChecks uses the fields below.

	nextCheckAt           session.Tick
	clientIgnoresInterval bool // the client was once silent for longer than the granted interval
}

// negotiateLease returns the interval and the lease for a client's requested keep-alive. It also returns a
// tracker if the client needs TCP keepalive, and otherwise nil.
func (p *clientPeer) negotiateLease(requested time.Duration, now session.Tick) (time.Duration, session.Lease, *tcpKeepAliveTracker) {
	if p.isSubscribeOnly {
		return requested, subscribeOnlyLease(requested), nil
	}
	interval := p.presenceRules.Interval(requested, p.isProbeOrSubscribeOnly)
	if p.mqttVersion != mqtt.V5 { // before MQTT 5, a server can't shorten the client's keep-alive
		interval = max(interval, requested)
	}
	lease := p.presenceRules.Lease(interval)
	if p.isProbeOrSubscribeOnly || p.presenceRules.Kind != presences.Clients || p.presenceRules.MaxSkew > 0 || requested != 0 && requested <= interval {
		return interval, lease, nil
	}
	granted := max(interval, minTCPKeepAliveInterval)
	lease = p.presenceRules.Lease(granted)
	lease.Interval = interval
	tracker := &tcpKeepAliveTracker{peer: p, grantedInterval: interval, grantedIntervalTicks: session.Ticks(granted), clientKeepAlive: session.Ticks(requested), expectedSessionInterval: interval, pingingRegularlySince: now, lastPingAt: now}
	tracker.lastPacketAt.Store(uint32(now))
	return interval, lease, tracker
}

// tcpKeepAliveTrackerSet holds the trackers of all clients.
type tcpKeepAliveTrackerSet struct {
	mu       sync.Mutex
	trackers []*tcpKeepAliveTracker
}

// startTCPKeepAlive enables TCP keepalive on a client's connection, and extends its session while the probes
// are answered.
func (s *Server) startTCPKeepAlive(tracker *tcpKeepAliveTracker) {
	transport.KeepAlive(tracker.peer.link, time.Duration(tracker.grantedIntervalTicks)*session.TickLength/2)
	s.tcpKeepAliveTrackers.mu.Lock()
	defer s.tcpKeepAliveTrackers.mu.Unlock()
	s.tcpKeepAliveTrackers.trackers = append(s.tcpKeepAliveTrackers.trackers, tracker)
}

// notePacket records that a packet has arrived. It returns true once the client pings regularly at the
// granted interval, which means that TCP keepalive is no longer needed.
func (t *tcpKeepAliveTracker) notePacket(now session.Tick, isPing bool) (pingsOftenEnough bool) {
	t.lastPacketAt.Store(uint32(now))
	if !isPing {
		return false
	}
	if now-t.lastPingAt > t.grantedIntervalTicks+t.grantedIntervalTicks/4 {
		t.pingingRegularlySince = now
	}
	t.lastPingAt = now
	return now-t.pingingRegularlySince >= t.grantedIntervalTicks*3/4
}

// updateTCPKeepAlive passes a packet to the client's tracker, and stops the tracker if the client no longer
// needs it.
func (p *clientPeer) updateTCPKeepAlive(now session.Tick, isPing bool) {
	tracker := p.optionalState.tcpKeepAlive
	if !tracker.notePacket(now, isPing) {
		return
	}
	tracker.stop()
	p.optionalState.tcpKeepAlive = nil
	if p.server.sessions.Interval(p.session) == tracker.expectedSessionInterval && p.server.sessions.Renew(p.session, p.presenceRules.Lease(tracker.grantedInterval)) {
		p.server.sessionRecorder.RecordInterval(p.sessionKey(), p.connectSequence, tracker.grantedInterval)
	}
}

// stop keeps the tracker from extending the session any further. It does nothing if t is nil.
func (t *tcpKeepAliveTracker) stop() {
	if t != nil {
		t.mu.Lock()
		t.isStopped = true
		t.mu.Unlock()
	}
}

// runTCPKeepAliveChecks extends the sessions of all tracked clients until the context ends.
func (s *Server) runTCPKeepAliveChecks(ctx context.Context) error {
	var tick timing.Ticker
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.Next(tcpKeepAliveCheckInterval):
		}
		now := s.clock.Stamp().Tick
		s.tcpKeepAliveTrackers.mu.Lock()
		all := s.tcpKeepAliveTrackers.trackers
		s.tcpKeepAliveTrackers.trackers = nil
		s.tcpKeepAliveTrackers.mu.Unlock()
		active := all[:0]
		for _, tracker := range all {
			if int32(now-tracker.nextCheckAt) < 0 || s.extendLeaseByTCPKeepAlive(tracker, now) {
				active = append(active, tracker)
			}
		}
		clear(all[len(active):])
		s.tcpKeepAliveTrackers.mu.Lock()
		s.tcpKeepAliveTrackers.trackers = append(active, s.tcpKeepAliveTrackers.trackers...)
		s.tcpKeepAliveTrackers.mu.Unlock()
	}
}

// mayExtendLease reports whether TCP keepalive may still extend the lease of a client whose last MQTT packet
// was silentFor ago. The lease must expire no later than 1.5 times the client's requested keep-alive after
// that packet.
func (t *tcpKeepAliveTracker) mayExtendLease(silentFor session.Tick) bool {
	return t.clientKeepAlive == 0 || silentFor+t.grantedIntervalTicks*3/2 <= t.clientKeepAlive*3/2
}

// extendLeaseByTCPKeepAlive extends a client's session if its kernel has recently answered a probe. It returns false once
// the tracker is no longer needed.
func (s *Server) extendLeaseByTCPKeepAlive(tracker *tcpKeepAliveTracker, now session.Tick) bool {
	tracker.mu.Lock()
	defer tracker.mu.Unlock()
	if tracker.isStopped || tracker.peer.isClosing.Load() || s.sessions.Interval(tracker.peer.session) != tracker.expectedSessionInterval {
		return false
	}
	tracker.nextCheckAt = now + tracker.grantedIntervalTicks/4
	silentFor := now - session.Tick(tracker.lastPacketAt.Load())
	if int32(silentFor) < 0 || !tracker.mayExtendLease(silentFor) {
		return true
	}
	if tracker.clientKeepAlive > 0 && !tracker.clientIgnoresInterval && silentFor > tracker.grantedIntervalTicks+tracker.grantedIntervalTicks/4 {
		// The client ignores the granted interval and pings at the keep-alive that it requested. Record that
		// longer interval, because if this server fails, the other servers must wait that long for the client
		// to reconnect.
		clientInterval := time.Duration(tracker.clientKeepAlive) * session.TickLength
		tracker.clientIgnoresInterval, tracker.expectedSessionInterval = true, clientInterval
		lease := tracker.peer.presenceRules.Lease(time.Duration(tracker.grantedIntervalTicks) * session.TickLength)
		lease.Interval = clientInterval
		if s.sessions.Renew(tracker.peer.session, lease) {
			s.sessionRecorder.RecordInterval(tracker.peer.sessionKey(), tracker.peer.connectSequence, clientInterval)
		}
	}
	if ago, ok := transport.LastAnswer(tracker.peer.link); ok && ago < time.Duration(tracker.grantedIntervalTicks)*session.TickLength {
		tracker.peer.session.Extend(now - session.Ticks(ago))
	}
	return true
}
