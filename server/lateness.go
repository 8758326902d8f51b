package server

import (
	"cmp"
	"time"

	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/session"
)

// latenessTracker remembers when this server and other servers were last late, which means that they made clients wait.
// A running client may look silent during that time, so its session expires later. Only the goroutine that runs
// runSessionExpiry uses the tracker.
type latenessTracker struct {
	// A server counts as late if it makes clients wait for threshold or longer.
	threshold time.Duration
	lastCheck session.Tick
	excuses   session.Excuses
}

func newLatenessTracker(gapAfter time.Duration, now session.Tick) *latenessTracker {
	return &latenessTracker{threshold: latenessThreshold(gapAfter), lastCheck: now}
}

// latenessThreshold returns half of Config.GapAfter, or 500 ms by default. SDK clients with the shortest timeouts leave
// a server after twice that default.
func latenessThreshold(gapAfter time.Duration) time.Duration {
	return cmp.Or(gapAfter, session.GapAfter) / 2
}

// excusesAt updates l, and returns when this process last stalled and when servers were last late. Session expiry
// uses these times to give silent clients more time (see session.Excuses). Call it every tick.
func (s *Server) excusesAt(now session.Tick, l *latenessTracker) session.Excuses {
	tickDelay := time.Duration(now-l.lastCheck)*session.TickLength - session.TickLength
	l.lastCheck = now
	if wait := max(tickDelay, s.queueDelay(), s.listeners.HandshakeWait(time.Now())); wait >= l.threshold {
		if last := l.excuses.LateUntil; last == 0 || now-last > session.Ticks(session.MaxPostponement) {
			s.log.Warn("The server makes clients wait, so silent clients go offline up to a minute later. Give it more CPU time, or add servers", "wait", wait)
		}
		l.excuses.LateUntil = now
		s.recentMoves.recordLateness(now)
	}
	if s.serverDirectory.isAnotherServerLate(l.threshold) {
		l.excuses.OthersLateUntil = now
	}
	l.excuses.GapUntil = s.clock.LastGapEnd()
	return l.excuses
}

// mayHaveUnrecordedClients reports whether this server may have new clients that aren't recorded in etcd yet, because
// TLS handshakes wait too long or session writes fail.
func (s *Server) mayHaveUnrecordedClients(now time.Time) bool {
	return s.listeners.HandshakeWait(now) >= latenessThreshold(s.cfg.GapAfter) || s.sessionRecorder.DoWritesFail(now)
}

// isExcusable reports whether the client's session may expire later than usual while servers are late. Only sessions of
// a Presence of clients may. The controller uses the expiry of the agents' sessions as evidence of a failure.
func (p *clientPeer) isExcusable() bool {
	return p.presenceRules.Kind == presences.Clients
}
