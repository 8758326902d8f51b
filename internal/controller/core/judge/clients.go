package judge

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// advisedHeartbeatIntervals returns the shortest heartbeat interval that any server recommends to the clients of a
// Presence, by kind of network. An interval that is too long loses connections.
func advisedHeartbeatIntervals(r *Result, presence string) map[string]time.Duration {
	var all map[string]time.Duration
	for _, s := range r.Servers {
		if !s.HasLiveRecord {
			continue
		}
		for network, ms := range s.Record.AdvisedHeartbeatIntervals[presence] {
			d := time.Duration(ms) * time.Millisecond
			if all == nil {
				all = map[string]time.Duration{}
			}
			if least, ok := all[network]; !ok || d < least {
				all[network] = d
			}
		}
	}
	return all
}

// countClients adds up the clients of a Presence. Clients of a failed server are Orphaned until another
// server takes them over. The failed server can't remove them from its record, and the other servers' records
// don't show which Presence such a client belongs to. So the failed server's counts for all Presences are
// reduced in proportion.
func countClients(r *Result, presence string) ClientCounts {
	var c ClientCounts
	for name, s := range r.Servers {
		c.RecentlyMoved += s.RecentlyMovedClients
		n, state := s.Record.Sessions[presence], r.ServerState(name)
		lost := !s.HasLiveRecord || state.IsFailed()
		if n > 0 && (lost || state == verdict.Suspect) {
			total := s.Record.TotalSessions()
			n = n * max(0, total-s.TakeoversSinceRecordWrite) / total
		}
		if lost {
			c.Orphaned += n
			continue
		}
		late := min(s.Record.LateSessions[presence], n)
		c.Online += n - late
		c.Late += late
	}
	return c
}
