package policy

import "time"

// Some applications update their gauges only while they work. If clients abort the last requests, the gauges stay
// above 0, and the idle application has the same metrics as a hung one. Only a client's request tells the two apart:
// an idle pod then does work. So the kernel's count of client connections decides:
//
//   - A stall doesn't count while the pod has no client, unless it may work without clients.
//   - It counts at once if clients are connected when agents report it, or if the connections aren't counted.
//     If clients come later, it counts once they have been connected for stalledAfter in total.
//   - A pod that is out of service gets no request, so it returns on probation. A hung pod makes some clients
//     wait during each probation, so the time between two probations grows quickly.
const (
	// firstProbationFactor times stalledAfter is how long a pod stays out before its first probation. That is
	// usually longer than failover.restart.after, and a restart ends a hang as well as it resets stale gauges.
	firstProbationFactor = 10
	// probationBackoffFactor is how much longer a pod stays out after each failed probation, up to
	// maxTimeUntilProbation.
	probationBackoffFactor = 6
	maxTimeUntilProbation  = 24 * time.Hour
	// MaxMonitoringConnections is how many connections to a pod that is out of service may come from monitoring. If
	// the pod has more, clients still wait for it. A probation would then show nothing new.
	MaxMonitoringConnections = 2
)

// DoubtfulStall is the history of a stall that only gauges show, which may be stale. It ends when the pod
// does work. The zero value means that there is no such stall.
type DoubtfulStall struct {
	// IsIgnored is true while the pod counts as idle, and false while the stall counts as a failure.
	IsIgnored bool
	// NextProbationAt is when a pod that is out of service returns on probation. It is zero while IsIgnored is true.
	NextProbationAt time.Time
	// ProbationCount is how often the pod has returned on probation.
	ProbationCount int
	// MonitoringConnections is how many connections the pod had while it was out of service. They don't
	// count as clients.
	MonitoringConnections int
	// HasClientsSince is zero while the pod has no client. TimeWithClients is the sum of the earlier periods
	// with clients, since the stall has been ignored.
	HasClientsSince time.Time
	TimeWithClients time.Duration
}

// GaugeEvidence describes a pod while its gauges show a stall.
type GaugeEvidence struct {
	// StalledAfter is the setting of the progress probe.
	StalledAfter time.Duration
	// Connections counts the connections of clients and of monitoring. It is negative if they aren't counted, or if the
	// kernel doesn't show that the pod reads.
	Connections int
	// MayWorkWithoutClients is true for a pod such as a queue worker.
	MayWorkWithoutClients bool
	// HasFailed is true if the last judgement found a failure. ClientsMoved is true if a Failover has taken the pod out
	// of service, and has moved all clients that it may move.
	HasFailed, ClientsMoved bool
}

// Follow decides from new evidence whether the stall counts as a failure. An idle pod's gauges can look stalled, so
// Follow sets IsIgnored while the pod may only lack clients. It returns when to call it again, or zero.
func (s *DoubtfulStall) Follow(now time.Time, e GaugeEvidence) (recheckAt time.Time) {
	switch {
	case s.IsIgnored:
	case s.NextProbationAt.IsZero() && e.Connections == 0 && !e.MayWorkWithoutClients && !e.ClientsMoved && !e.HasFailed:
		// The stall is new, and the pod has no client, so it may only be idle.
		s.IsIgnored = true
	case s.NextProbationAt.IsZero():
		s.countAsFailure(now, e.StalledAfter)
	case !now.Before(s.NextProbationAt) && e.ClientsMoved && e.Connections <= MaxMonitoringConnections:
		// The pod has been out of service for long enough, so a probation begins.
		*s = DoubtfulStall{IsIgnored: true, ProbationCount: s.ProbationCount + 1, MonitoringConnections: max(0, e.Connections)}
	}
	if s.IsIgnored {
		// Without a count of connections, or for a pod that works without clients, the kernel can't show whether
		// work arrives. Assume that it does while the pod is in service.
		hasClients := e.Connections > s.MonitoringConnections || (e.Connections < 0 || e.MayWorkWithoutClients) && !e.ClientsMoved
		recheckAt = s.trackClients(now, hasClients, e.StalledAfter)
	}
	if now.Before(s.NextProbationAt) {
		return s.NextProbationAt
	}
	return recheckAt
}

// trackClients lets the stall count once the pod has had clients for stalledAfter. It returns when that
// will be, or zero.
func (s *DoubtfulStall) trackClients(now time.Time, hasClients bool, stalledAfter time.Duration) time.Time {
	switch {
	case hasClients && s.HasClientsSince.IsZero():
		s.HasClientsSince = now
	case !hasClients && !s.HasClientsSince.IsZero():
		s.TimeWithClients += now.Sub(s.HasClientsSince)
		s.HasClientsSince = time.Time{}
	}
	if !hasClients {
		return time.Time{}
	}
	if at := s.HasClientsSince.Add(stalledAfter - s.TimeWithClients); now.Before(at) {
		return at
	}
	s.countAsFailure(now, stalledAfter)
	return time.Time{}
}

// countAsFailure lets the stall count as a failure, and schedules the next probation.
func (s *DoubtfulStall) countAsFailure(now time.Time, stalledAfter time.Duration) {
	wait := firstProbationFactor * stalledAfter
	for range s.ProbationCount {
		wait = min(wait*probationBackoffFactor, maxTimeUntilProbation)
	}
	*s = DoubtfulStall{NextProbationAt: now.Add(wait), ProbationCount: s.ProbationCount}
}
