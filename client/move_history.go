package client

import "time"

// moveMemory is how long a change of server, or a slow answer, counts as recent.
const moveMemory = 2 * time.Minute

// moveHistory keeps a client from changing its server again and again while servers are overloaded.
//
// The limit on searches isn't enough for that. It doesn't count redirects, and an overloaded server can answer
// just in time for long enough to reset it.
type moveHistory struct {
	// movedAt holds the times of the last two changes of server, for whatever reason. The newer one is first.
	movedAt [2]time.Time
	// lastSlowAnswerAt tells overloaded servers from hung ones, which don't answer at all. The client leaves
	// hung servers at once, however often it has moved.
	lastSlowAnswerAt time.Time
}

func (h *moveHistory) recordMove(now time.Time) { h.movedAt = [2]time.Time{now, h.movedAt[0]} }

// recentCount returns how often the client has changed its server recently, up to two.
func (h *moveHistory) recentCount(now time.Time) int {
	count := 0
	for _, at := range h.movedAt {
		if now.Before(at.Add(moveMemory)) {
			count++
		}
	}
	return count
}

// stayUntil returns until when two moves and a slow answer are all recent. Until then, the client stays on a
// server that still answers.
func (h *moveHistory) stayUntil() time.Time {
	if h.movedAt[1].IsZero() || h.lastSlowAnswerAt.IsZero() {
		return time.Time{}
	}
	return earlier(h.movedAt[1], h.lastSlowAnswerAt).Add(moveMemory)
}
