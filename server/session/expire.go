package session

const (
	// lateSessionRecheckTicks is how often a session that has missed a heartbeat is checked, so that it stops
	// counting as late soon after its next heartbeat.
	lateSessionRecheckTicks = 10
	// maxExpiryScanDelayTicks is the longest time between two expiry scans of a chunk of sessions: one hour.
	maxExpiryScanDelayTicks = 36_000
)

// ExpireSilent removes the sessions that were silent for longer than their lease, and returns them. It also
// updates which sessions are late. Silence before excuses.GapUntil doesn't count (see Clock.LastGapEnd). The
// result reuses the memory of into.
//
// Excusable sessions expire later after this server or another one has made clients wait (see Excuses).
//
// Call ExpireSilent every tick. Then no session ends too early, or more than a tick too late.
func (t *Table[L]) ExpireSilent(now Tick, excuses Excuses, into []View[L]) []View[L] {
	into = into[:0]
	for i := range t.shards {
		into = t.expireSilentInShard(&t.shards[i], now, excuses, into)
	}
	return into
}

// expireSilentInShard removes the expired sessions of one shard and appends them to into. It skips chunks in
// which no session can have missed a heartbeat yet, so a chunk of healthy clients is scanned only every few
// seconds.
func (t *Table[L]) expireSilentInShard(sh *tableShard[L], now Tick, excuses Excuses, into []View[L]) []View[L] {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for c, scanAt := range sh.nextExpiryScanByChunk {
		if isTickBefore(now, scanAt) {
			continue
		}
		next := now + maxExpiryScanDelayTicks
		for i := range sh.heartbeatChunks[c] {
			s := &sh.heartbeatChunks[c][i]
			if !s.isLive {
				continue
			}
			late, offline := s.deadlines(excuses.GapUntil)
			if last := Tick(s.lastHeartbeatTick.Load()); s.isExcusable && excuses.coverSilenceSince(last) {
				offline = excuses.leaseStart(last, sh.sessionChunks[c][i].clientConn != nil) + s.offlineAfter + 1
			}
			if s.maySleep {
				offline = minTick(offline, excuses.sleeperDeadline(Tick(s.lastHeartbeatTick.Load()), s.offlineAfter))
			}
			if !isTickBefore(now, offline) {
				into = append(into, t.endSession(sh, &sh.sessionChunks[c][i]))
				continue
			}
			if isLate := !isTickBefore(now, late); isLate != s.isLate {
				s.isLate = isLate
				sh.sessionChunks[c][i].owner.class.updateLateCount(isLate)
			}
			if s.isLate {
				late = now + lateSessionRecheckTicks
			}
			next = minTick(next, minTick(late, offline))
		}
		sh.nextExpiryScanByChunk[c] = next
	}
	return into
}

func minTick(a, b Tick) Tick {
	if isTickBefore(a, b) {
		return a
	}
	return b
}

func maxTick(a, b Tick) Tick {
	if isTickBefore(a, b) {
		return b
	}
	return a
}

// updateLateCount counts a session that has become late, or has stopped being late.
func (c *Class) updateLateCount(late bool) {
	if late {
		c.lateCount.Add(1)
	} else {
		c.lateCount.Add(-1)
	}
}
