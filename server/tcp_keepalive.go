package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

const (
	// tcpKeepAliveCheckInterval is how often the server checks the clients that rely on TCP keepalive.
	tcpKeepAliveCheckInterval = 500 * time.Millisecond
	// minTCPKeepAliveInterval is the shortest interval for a client that relies on TCP keepalive, because the
	// kernel probes a connection once a second at most.
	minTCPKeepAliveInterval = 3 * time.Second
)

// tcpKeepAliveTracker keeps a client online that may ping less often than its Presence requires. Such a
// client has asked for a longer MQTT keep-alive or for none, and may ignore the keep-alive in the server's
// CONNACK. Until it pings often enough, its kernel's answers to TCP keepalive probes count as heartbeats. If
// the client's machine fails, the server finds out as soon as for other clients. If the client hangs, the
// server finds out after 1.5 times the client's own keep-alive.
type tcpKeepAliveTracker struct {
	peer *clientPeer
	// grantedInterval is the keep-alive in CONNACK. grantedTicks is the same in ticks, but at least
	// minTCPKeepAliveInterval. clientKeepAlive is the keep-alive in CONNECT; 0: none.
	grantedInterval               time.Duration
	grantedTicks, clientKeepAlive session.Tick
	// recordedInterval is the interval that the table of sessions should have. Another value there means that
	// the client has requested a new interval, and no longer needs the tracker.
	recordedInterval time.Duration

	lastPacketAt atomic.Uint32 // a session.Tick

	// pingingSince is the time since which the client has pinged in every interval. Only the goroutine that
	// calls clientPeer.Feed uses pingingSince and lastPingAt.
	pingingSince, lastPingAt session.Tick

	mu        sync.Mutex // held while the session is extended
	isStopped bool       // once true, the session's memory may be reused for another client; guarded by mu

	// Only runTCPKeepAliveChecks uses the fields below.

	nextCheckAt            session.Tick
	ignoresGrantedInterval bool // the client was once silent for longer than the granted interval
}

// negotiateLease returns the interval and the lease for a client's requested keep-alive. It also returns a
// tracker if the client needs TCP keepalive, and otherwise nil.
func (p *clientPeer) negotiateLease(requested time.Duration, now session.Tick) (time.Duration, session.Lease, *tcpKeepAliveTracker) {
	if p.isViewer {
		return requested, viewerLease(requested), nil
	}
	interval := p.presenceRules.Interval(requested, p.isProbeOrViewer)
	if p.version != mqtt.V5 { // before MQTT 5, a server can't shorten the client's keep-alive
		interval = max(interval, requested)
	}
	lease := p.presenceRules.Lease(interval)
	if p.isProbeOrViewer || p.presenceRules.Kind != presences.Clients || p.presenceRules.MaxSkew > 0 || requested != 0 && requested <= interval {
		return interval, lease, nil
	}
	granted := max(interval, minTCPKeepAliveInterval)
	lease = p.presenceRules.Lease(granted)
	lease.Interval = interval
	tracker := &tcpKeepAliveTracker{peer: p, grantedInterval: interval, grantedTicks: session.Ticks(granted), clientKeepAlive: session.Ticks(requested), recordedInterval: interval, pingingSince: now, lastPingAt: now}
	tracker.lastPacketAt.Store(uint32(now))
	return interval, lease, tracker
}

// tcpKeepAliveSet holds the trackers of all clients.
type tcpKeepAliveSet struct {
	mu       sync.Mutex
	trackers []*tcpKeepAliveTracker
}

// startTCPKeepAlive enables TCP keepalive on a client's connection, and extends its session while the probes
// are answered.
func (s *Server) startTCPKeepAlive(tracker *tcpKeepAliveTracker) {
	transport.KeepAlive(tracker.peer.link, time.Duration(tracker.grantedTicks)*session.TickLength/2)
	s.tcpKeepAlives.mu.Lock()
	defer s.tcpKeepAlives.mu.Unlock()
	s.tcpKeepAlives.trackers = append(s.tcpKeepAlives.trackers, tracker)
}

// notePacket records the time of a packet. It returns true once the client has pinged often enough for a
// whole interval. Then the client no longer needs the tracker.
func (t *tcpKeepAliveTracker) notePacket(now session.Tick, isPing bool) (pingsOftenEnough bool) {
	t.lastPacketAt.Store(uint32(now))
	if !isPing {
		return false
	}
	if now-t.lastPingAt > t.grantedTicks+t.grantedTicks/4 {
		t.pingingSince = now
	}
	t.lastPingAt = now
	return now-t.pingingSince >= t.grantedTicks*3/4
}

// updateTCPKeepAlive passes a packet to the client's tracker, and stops the tracker if the client no longer
// needs it.
func (p *clientPeer) updateTCPKeepAlive(now session.Tick, isPing bool) {
	tracker := p.extras.tcpKeepAlive
	if !tracker.notePacket(now, isPing) {
		return
	}
	tracker.stop()
	p.extras.tcpKeepAlive = nil
	if p.server.sessions.Interval(p.session) == tracker.recordedInterval && p.server.sessions.Renew(p.session, p.presenceRules.Lease(tracker.grantedInterval)) {
		p.server.recorder.RecordInterval(p.sessionKey(), p.arrivalNumber, tracker.grantedInterval)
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
	tick := time.NewTicker(tcpKeepAliveCheckInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		now := s.clock.Stamp().Tick
		s.tcpKeepAlives.mu.Lock()
		all := s.tcpKeepAlives.trackers
		s.tcpKeepAlives.trackers = nil
		s.tcpKeepAlives.mu.Unlock()
		active := all[:0]
		for _, tracker := range all {
			if int32(now-tracker.nextCheckAt) < 0 || s.extendLease(tracker, now) {
				active = append(active, tracker)
			}
		}
		clear(all[len(active):])
		s.tcpKeepAlives.mu.Lock()
		s.tcpKeepAlives.trackers = append(active, s.tcpKeepAlives.trackers...)
		s.tcpKeepAlives.mu.Unlock()
	}
}

// mayExtendLease reports whether TCP keepalive may still extend the lease of a client that has sent no MQTT
// packet for silentFor. Extensions stop in time for the lease to end 1.5 keep-alive periods after the
// client's last packet.
func (t *tcpKeepAliveTracker) mayExtendLease(silentFor session.Tick) bool {
	return t.clientKeepAlive == 0 || silentFor+t.grantedTicks*3/2 <= t.clientKeepAlive*3/2
}

// extendLease extends a client's session if its kernel has recently answered a probe. It returns false once
// the tracker is no longer needed.
func (s *Server) extendLease(tracker *tcpKeepAliveTracker, now session.Tick) bool {
	tracker.mu.Lock()
	defer tracker.mu.Unlock()
	if tracker.isStopped || tracker.peer.isClosing.Load() || s.sessions.Interval(tracker.peer.session) != tracker.recordedInterval {
		return false
	}
	tracker.nextCheckAt = now + tracker.grantedTicks/4
	silentFor := now - session.Tick(tracker.lastPacketAt.Load())
	if int32(silentFor) < 0 || !tracker.mayExtendLease(silentFor) {
		return true
	}
	if tracker.clientKeepAlive > 0 && !tracker.ignoresGrantedInterval && silentFor > tracker.grantedTicks+tracker.grantedTicks/4 {
		// The client uses its own keep-alive. Record it, because if this server fails, the other
		// servers must wait that long for the client.
		clientInterval := time.Duration(tracker.clientKeepAlive) * session.TickLength
		tracker.ignoresGrantedInterval, tracker.recordedInterval = true, clientInterval
		lease := tracker.peer.presenceRules.Lease(time.Duration(tracker.grantedTicks) * session.TickLength)
		lease.Interval = clientInterval
		if s.sessions.Renew(tracker.peer.session, lease) {
			s.recorder.RecordInterval(tracker.peer.sessionKey(), tracker.peer.arrivalNumber, clientInterval)
		}
	}
	if ago, ok := transport.LastAnswer(tracker.peer.link); ok && ago < time.Duration(tracker.grantedTicks)*session.TickLength {
		tracker.peer.session.Extend(now - session.Ticks(ago))
	}
	return true
}
