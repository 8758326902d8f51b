package assess

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// advisedHeartbeatIntervals returns, for each kind of network, the shortest heartbeat interval that any
// server recommends to the clients of a Presence. The shortest is the safe choice, because connections are
// dropped if the interval is too long.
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

// countClients adds up the clients of a Presence over all servers. Clients of a failed server count as Orphaned
// until they reconnect to another server.
//
// That number is an estimate. A failed server can't update its record, and the other servers report only how many
// of its clients they have taken over, not their Presences. So countClients assumes that each Presence has lost the
// same share of its clients.
func countClients(r *Result, presence string) ClientCounts {
	var c ClientCounts
	for name, s := range r.Servers {
		c.RecentlyMoved += s.RecentlyMovedClients
		n, state := s.Record.Sessions[presence], r.PodState(name)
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
