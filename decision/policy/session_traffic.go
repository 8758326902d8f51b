package policy

import "time"

const (
	// A pod that only keeps a session alive sends it at most maxHeartbeatSize bytes at once, and once in minHeartbeatInterval.
	maxHeartbeatSize, minHeartbeatInterval = 24, time.Second
	// minSessionSilence is how long the sessions of an unready pod must have got nothing else.
	minSessionSilence = 10 * time.Second
)

// Sent is what an application has sent on a connection.
type Sent struct{ Bytes, Packets uint64 }

// hasOnlyHeartbeatsSince compares two readings that are elapsed apart.
func (s Sent) hasOnlyHeartbeatsSince(before Sent, elapsed time.Duration) bool {
	heartbeats := min(s.Packets-before.Packets, uint64(elapsed/minHeartbeatInterval)+1)
	return s.Bytes <= before.Bytes+heartbeats*maxHeartbeatSize
}

// SessionTraffic follows whether an unready pod still works for its sessions. The zero value is ready to use.
//
// Unreadiness alone doesn't say that. One pod has lost the source of its events, and another is only full, or lets a game
// come to its end. The second goes on sending, and its clients would lose by a reconnect.
type SessionTraffic struct {
	// sent has the totals of each connection at beganAt, by cookie.
	sent    map[uint64]Sent
	beganAt time.Time
	// isQuiet has the connections that got no more than heartbeats in the last whole period.
	isQuiet map[uint64]bool
}

// Add adds a scan, and keeps its map. A period lasts at least as long as the sessions' deadline.
func (t *SessionTraffic) Add(now time.Time, sent map[uint64]Sent, deadline time.Duration) {
	elapsed := now.Sub(t.beganAt)
	if elapsed < max(deadline, minSessionSilence) {
		return
	}
	t.isQuiet = map[uint64]bool{}
	for cookie, before := range t.sent {
		t.isQuiet[cookie] = sent[cookie].hasOnlyHeartbeatsSince(before, elapsed)
	}
	t.sent, t.beganAt = sent, now
}

// IsKnown reports whether a whole period has passed.
func (t *SessionTraffic) IsKnown() bool { return len(t.isQuiet) > 0 }

// HasFallenSilent reports whether most of these sessions have got no more than heartbeats for a whole period.
func (t *SessionTraffic) HasFallenSilent(sessions []uint64) bool {
	quiet := 0
	for _, cookie := range sessions {
		if t.isQuiet[cookie] {
			quiet++
		}
	}
	return 2*quiet > len(sessions)
}
