package heartbeats

import "time"

// These values are the same as in package server.
const (
	// latenessThreshold is the wait from which a server counts as late.
	latenessThreshold = 500 * time.Millisecond
	// maxExpiryPostponement limits how much later than its lease a session ends while servers are late.
	maxExpiryPostponement = time.Minute
)

// noteWait records that the server has made a client wait, for an answer or for a handshake.
func (s *simServer) noteWait(d time.Duration) {
	if d >= latenessThreshold {
		s.lateUntil = s.cluster.now
	}
}

// leaseStart returns the time from which a client's lease counts. It starts again while this server is late
// and, for a client that has hung up, while another one is. Agents get no such excuse.
func (s *simServer) leaseStart(c *simClient) time.Duration {
	start := max(c.lastHeartbeatAt, s.resumedAt)
	if c.isAgent {
		return start
	}
	s.noteWait(s.handshakes.longestWait(s.cluster.now))
	excusedUntil := s.lateUntil
	if c.state != clientOnline && c.state != clientDead && c.lateConn == nil {
		for _, other := range s.cluster.servers {
			if !s.cluster.etcd.Directives[other.name].Drain {
				excusedUntil = max(excusedUntil, other.lateUntil)
			}
		}
	}
	return max(start, min(excusedUntil, c.lastHeartbeatAt+maxExpiryPostponement))
}
