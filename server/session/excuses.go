package session

import "time"

// MaxPostponement limits how much later than its lease an excusable session ends. Without a limit, a server
// that stays late would never report a dead client.
const MaxPostponement = time.Minute

// Excuses are the ends of the last periods in which a running client may have been silent through no fault of
// its own. The client's lease starts again at the end of such a period. Zero means that there was none.
type Excuses struct {
	// GapUntil is Clock.LastGapEnd. It is the only excuse for sessions that aren't Arrival.Excusable.
	// MaxPostponement doesn't limit it, because a server that keeps pausing can't tell which clients run.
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

// coverSilenceSince reports whether any excuse has ended after a heartbeat.
func (e Excuses) coverSilenceSince(lastHeartbeat Tick) bool {
	return isTickBefore(lastHeartbeat, maxTick(e.GapUntil, maxTick(e.LateUntil, e.OthersLateUntil)))
}
