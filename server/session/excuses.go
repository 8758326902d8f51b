package session

import "time"

// MaxPostponement limits how long late servers can delay the expiry of a session (see Arrival.Excusable). Without a
// limit, a server that stays late would never report a dead client.
const MaxPostponement = time.Minute

// Excuses describes periods in which a running client may have looked silent because a server stalled or was slow. Each
// field is the end of the latest period of one kind, or zero if there was none. The client's lease starts again at that
// time.
type Excuses struct {
	// GapUntil is Clock.LastGapEnd. It is the only excuse for sessions that aren't Arrival.Excusable.
	// MaxPostponement doesn't limit it, because a server that keeps stalling can't tell which clients run.
	// For Arrival.MaySleep, sleeperDeadline does.
	GapUntil Tick
	// LateUntil is when this server last made clients wait. Their heartbeats may be unread, or they may have
	// hung up and be waiting for a handshake.
	LateUntil Tick
	// OthersLateUntil is when another server last made clients wait. It excuses only clients without a
	// connection: they may be at that server, which hasn't recorded them yet.
	OthersLateUntil Tick
}

// leaseStart returns the time from which the lease of an excusable session counts.
func (e Excuses) leaseStart(lastHeartbeat Tick, isConnected bool) Tick {
	excusedUntil := e.LateUntil
	if !isConnected {
		excusedUntil = maxTick(excusedUntil, e.OthersLateUntil)
	}
	excusedUntil = minTick(excusedUntil, lastHeartbeat+Ticks(MaxPostponement))
	return maxTick(lastHeartbeat, maxTick(excusedUntil, e.GapUntil))
}

// sleeperDeadline returns the latest end of a session if its client may sleep. Its lease can be longer than the
// time between two stalls, so all stalls together add only one lease. After the last stall, the client still has
// MaxPostponement to repeat its wake-up.
func (e Excuses) sleeperDeadline(lastHeartbeat, lease Tick) Tick {
	return maxTick(lastHeartbeat+2*lease, e.GapUntil) + Ticks(MaxPostponement) + 1
}

// coverSilenceSince reports whether any of the periods in e ended after lastHeartbeat, and so may explain the client's
// silence.
func (e Excuses) coverSilenceSince(lastHeartbeat Tick) bool {
	return isTickBefore(lastHeartbeat, maxTick(e.GapUntil, maxTick(e.LateUntil, e.OthersLateUntil)))
}
