package client

import "time"

// recentMoveWindow is how long a change of server, or a slow answer, counts as recent.
const recentMoveWindow = 2 * time.Minute

// moveHistory keeps a client from changing its server again and again while servers are overloaded.
//
// maxQuickSearches alone doesn't prevent that. Redirects don't count as searches, and an overloaded server can answer
// just in time for long enough to reset the count of searches.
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
		if now.Before(at.Add(recentMoveWindow)) {
			count++
		}
	}
	return count
}

// stayUntil returns the time until which the client stays on a server that still answers. The client stays as long as
// it has both moved twice and seen a slow answer within the last recentMoveWindow.
func (h *moveHistory) stayUntil() time.Time {
	if h.movedAt[1].IsZero() || h.lastSlowAnswerAt.IsZero() {
		return time.Time{}
	}
	return earlier(h.movedAt[1], h.lastSlowAnswerAt).Add(recentMoveWindow)
}
