package session

import "time"

// Position is a cursor for Walk. The value 0 starts a walk, and Walk returns 0 at the end.
type Position uint64

// Walk calls f for at most n sessions from a position on, until f returns false. It returns the
// position to continue at, or 0 at the end. Sessions that exist during the whole walk are
// visited exactly once. f may use the table.
func (t *Table[L]) Walk(from Position, n int, f func(View[L]) bool) Position {
	var views [chunkSize]View[L]
	for i := int(from >> 32); i < numShards; i++ {
		for at := uint32(from); ; {
			if n <= 0 {
				return Position(i)<<32 | Position(at)
			}
			got, positions, ok := t.shards[i].chunkViews(at, &views)
			if !ok {
				break
			}
			for k, v := range got {
				if n--; n < 0 {
					return Position(i)<<32 | Position(positions[k])
				}
				if !f(v) {
					return Position(i)<<32 | Position(positions[k]+1)
				}
			}
			at = (at/chunkSize + 1) * chunkSize
		}
		from = 0
	}
	return 0
}

// chunkViews returns the sessions of one chunk from position at on, and their positions. ok is false if there
// is no such chunk.
func (sh *tableShard[L]) chunkViews(at uint32, into *[chunkSize]View[L]) (views []View[L], positions [chunkSize]uint32, ok bool) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if int(at/chunkSize) >= len(sh.chunks) {
		return nil, positions, false
	}
	chunk, n := sh.chunks[at/chunkSize], 0
	for i := at % chunkSize; i < chunkSize; i++ {
		if s := &chunk[i]; s.isLive {
			into[n], positions[n] = s.view(), at-at%chunkSize+i
			n++
		}
	}
	return into[:n], positions, true
}

// Find returns a client's session.
func (t *Table[L]) Find(c *Class, client string) (View[L], bool) {
	k := sessionKey{c.id, client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if s := sh.find(k, hash); s != nil {
		return s.view(), true
	}
	return View[L]{}, false
}

// BeatWithoutConn records a heartbeat of a client that has no connection. ok is false if the client has no
// session, or if the session has a connection, another principal or another interval. attend is the result of
// Session.Beat.
func (t *Table[L]) BeatWithoutConn(c *Class, client, principal string, interval time.Duration, now Tick) (attend, ok bool) {
	k := sessionKey{c.id, client}
	sh, hash := t.shardOfKey(k)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	s := sh.find(k, hash)
	if s == nil || s.link != nil || s.owner.principal != principal || time.Duration(s.intervalMillis)*time.Millisecond != interval {
		return false, false
	}
	return s.Beat(now), true
}
