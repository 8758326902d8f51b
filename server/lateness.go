package server

import (
	"cmp"
	"time"

	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/session"
)

// latenessTracker remembers when this server and other servers were last late. A client can't be blamed for
// its silence then. Only the goroutine that runs runSessionExpiry uses it.
type latenessTracker struct {
	// threshold is the wait from which a server counts as late.
	threshold time.Duration
	lastCheck session.Tick
	excuses   session.Excuses
}

func newLatenessTracker(gapAfter time.Duration, now session.Tick) *latenessTracker {
	return &latenessTracker{threshold: latenessThreshold(gapAfter), lastCheck: now}
}

// latenessThreshold returns half of Config.GapAfter. By default that is 500 ms, half of the time after which
// the most impatient SDK clients leave.
func latenessThreshold(gapAfter time.Duration) time.Duration {
	return cmp.Or(gapAfter, session.GapAfter) / 2
}

// excusesAt returns what excuses the silence of clients. Call it every tick.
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

// doNewClientsWait reports whether clients may have come to this server that etcd doesn't know of yet.
func (s *Server) doNewClientsWait(now time.Time) bool {
	return s.listeners.HandshakeWait(now) >= latenessThreshold(s.cfg.GapAfter) || s.sessionRecorder.DoWritesFail(now)
}

// isExcusable reports whether the client's session may last longer while servers are late. Those of node agents
// and probes may not, because the controller needs their end as evidence.
func (p *clientPeer) isExcusable() bool {
	return p.presenceRules.Kind == presences.Clients
}
