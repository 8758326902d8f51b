package session

const (
	// lateRecheckTicks is how often a session that has missed a heartbeat is checked, so that it stops
	// counting as late soon after its next heartbeat.
	lateRecheckTicks = 10
	// maxScanDelayTicks is the longest time between two expiry scans of a chunk of sessions: one hour.
	maxScanDelayTicks = 36_000
)

// ExpireSilent removes the sessions that were silent for longer than their lease, and returns them. It also
// updates which sessions are late. Silence before notBefore doesn't count (see Clock.LastGapEnd). The result
// reuses the memory of into.
//
// Call ExpireSilent every tick. Then no session ends too early, or more than a tick too late.
func (t *Table[L]) ExpireSilent(now, notBefore Tick, into []View[L]) []View[L] {
	into = into[:0]
	for i := range t.shards {
		into = t.expireSilentInShard(&t.shards[i], now, notBefore, into)
	}
	return into
}

// expireSilentInShard skips the chunks in which no session can be late yet. If all clients send heartbeats,
// each chunk is scanned only every few seconds.
func (t *Table[L]) expireSilentInShard(sh *tableShard[L], now, notBefore Tick, into []View[L]) []View[L] {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for c, scanAt := range sh.nextScanAt {
		if isTickBefore(now, scanAt) {
			continue
		}
		next := now + maxScanDelayTicks
		for i := range sh.heartbeats[c] {
			s := &sh.heartbeats[c][i]
			if !s.isLive {
				continue
			}
			late, offline := s.deadlines(notBefore)
			if !isTickBefore(now, offline) {
				into = append(into, t.endSession(sh, &sh.chunks[c][i]))
				continue
			}
			if isLate := !isTickBefore(now, late); isLate != s.isLate {
				s.isLate = isLate
				sh.chunks[c][i].owner.class.updateLateCount(isLate)
			}
			if s.isLate {
				late = now + lateRecheckTicks
			}
			next = minTick(next, minTick(late, offline))
		}
		sh.nextScanAt[c] = next
	}
	return into
}

func minTick(a, b Tick) Tick {
	if isTickBefore(a, b) {
		return a
	}
	return b
}

// updateLateCount counts a session that has become late, or has stopped being late.
func (c *Class) updateLateCount(late bool) {
	if late {
		c.lateCount.Add(1)
	} else {
		c.lateCount.Add(-1)
	}
}
