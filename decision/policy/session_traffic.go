package policy

import "time"

// maxHeartbeatRate is the most that a pod sends a session in a second, in bytes, if it only keeps the connection alive.
const maxHeartbeatRate = 16

// SessionTraffic follows whether an unready pod still works for its sessions. The zero value is ready to use.
//
// Unreadiness alone doesn't say that. One pod has lost the source of its events, and another is only full, or lets a game
// come to its end. The second goes on sending, and its clients would lose by a reconnect.
type SessionTraffic struct {
	// sent has the bytes that each connection had been sent at beganAt, by cookie.
	sent    map[uint64]uint64
	beganAt time.Time
	// isQuiet has the connections that got no more than heartbeats in the last whole period.
	isQuiet map[uint64]bool
}

// Add adds a scan. sent has the bytes that each connection has been sent so far. Add keeps the map.
func (t *SessionTraffic) Add(now time.Time, sent map[uint64]uint64, period time.Duration) {
	length := now.Sub(t.beganAt)
	if length < period {
		return
	}
	t.isQuiet = map[uint64]bool{}
	for cookie, before := range t.sent {
		t.isQuiet[cookie] = float64(sent[cookie]) <= float64(before)+maxHeartbeatRate*length.Seconds()
	}
	t.sent, t.beganAt = sent, now
}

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
