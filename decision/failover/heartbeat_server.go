package failover

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// clientCountSettleTime is how long the client counts must be unchanged before the controller believes a
	// server's report that it has no clients left. The other servers report newly arrived clients at most
	// every 100 ms.
	clientCountSettleTime = time.Second
	// directiveGracePeriod is how long a server has to disconnect its clients itself before the severer
	// closes their connections. At a low move rate, the period is extended to the time that
	// directiveGraceClientCount clients need at that rate.
	directiveGracePeriod      = 500 * time.Millisecond
	directiveGraceClientCount = 3
)

// HeartbeatServer is one of Rollcall's own servers. It reads its directive and sends its clients away, and the other
// servers count the clients that arrive.
type HeartbeatServer struct {
	evidence.ServerInfo
	// TakeoversFrom returns how many clients have moved from the given server instance to other servers.
	TakeoversFrom func(incarnation string) record.TakeoverCounts
}

// InstanceOf returns the present run of a heartbeat server.
func InstanceOf(s *evidence.ServerInfo) Instance {
	return Instance{
		Exists: s.RecordEverSeen, Incarnation: s.Record.Incarnation, Clients: s.Record.TotalSessions(),
		AcceptsClients: s.AcceptsClients(), Address: s.Record.Address,
	}
}

func (h *HeartbeatServer) instance() Instance { return InstanceOf(&h.ServerInfo) }

// countLastMoves adds nothing, because a client has moved only once it has arrived at another server.
func (*HeartbeatServer) countLastMoves(*Step, *v1alpha1.Failover, StepInput) {}

func (h *HeartbeatServer) followsDirective(fo *v1alpha1.Failover) bool {
	d := h.Record.Drain
	return h.HasLiveRecord && d != nil && d.Failover == fo.Namespace+"/"+fo.Name
}

// trackMove counts how many clients have arrived at the other servers, using those servers' records
// in etcd. It ends the Failover when all clients have arrived, or when it times out.
func (h *HeartbeatServer) trackMove(s Step, fo *v1alpha1.Failover, in StepInput) Step {
	takeovers := h.TakeoversFrom(s.Progress.Incarnation).IncreaseSince(s.Progress.InitialTakeovers)
	// Never decrease the count. A target server whose record was lost may report fewer clients than before.
	moved := max(takeovers.Total(), int(s.Status.Moved))
	if moved > int(s.Status.Moved) {
		if s.Status.Moved == 0 {
			s.Status.FirstMovedAt = new(cluster.APIMicroTime(in.Now))
		}
		s.Progress.LastClientMovedAt, s.Progress.RemainingSessions = in.Now, -1
	}
	if takeovers.Total() == moved {
		s.Status.MovedBy = movedClientsByCause(takeovers, in.SevererReport)
	}
	s.Status.Moved = int32(moved)
	h.initOfflineBaseline(&s.Progress)
	unmoved := max(0, s.Progress.ClientsToMove-moved)
	s.Status.Lost = int32(min(unmoved, h.offlineClients(s, fo)))
	pending := unmoved - int(s.Status.Lost)
	if r := s.Progress.RemainingSessions; r >= 0 && r < pending {
		// Some clients have left the server, but no other server has counted them. For example,
		// agents end their session before they connect elsewhere.
		pending = r
	}
	s.Status.Pending = int32(pending)

	idle := in.Now.Sub(timing.Latest(s.Progress.LastClientMovedAt, s.Progress.DirectiveWrittenAt, h.RecordWrittenAt))
	isLive := h.HasLiveRecord && h.Record.Incarnation == s.Progress.Incarnation
	directiveDone := isLive && h.followsDirective(fo) && h.Record.Drain.Done
	switch {
	case pending == 0:
		return s.finish(fo, in, v1alpha1.ReasonMoved, fmt.Sprintf("The server has no clients left. Moved: %d. Offline: %d.", moved, s.Status.Lost))
	case DrainsPod(fo) && isLive && h.Record.TotalSessions() == 0 && idle >= clientCountSettleTime:
		s.Status.Pending = 0
		return s.finish(fo, in, v1alpha1.ReasonMoved, "The server has no clients left.")
	case !DrainsPod(fo) && directiveDone && idle >= clientCountSettleTime:
		s.Status.Pending = 0
		return s.finish(fo, in, v1alpha1.ReasonMoved, "The server has sent away as many clients as it could.")
	case isForFailedPod(fo) && in.PodState == verdict.Alive && h.Record.Incarnation != s.Progress.Incarnation:
		return s.finish(fo, in, v1alpha1.ReasonRecovered, fmt.Sprintf("The server restarted and answers again. Clients that haven't reconnected to any server: %d.", pending))
	case isForFailedPod(fo) && in.PodState == verdict.Alive:
		return s.finish(fo, in, v1alpha1.ReasonRecovered, fmt.Sprintf("The server answers again and keeps its clients. Clients left: %d.", pending))
	}
	rate := in.ClientsPerSecond
	if s.Progress.SlowestMoveRate > 0 {
		rate = min(rate, s.Progress.SlowestMoveRate)
	}
	// The Failover needs a deadline, because a hung server doesn't report that a client has gone offline. Such a client
	// would count as pending forever.
	deadline := timing.Earliest(s.Progress.StartedAt.Add(MoveTimeout(s.Progress.ClientsToMove, rate)), timing.Latest(s.Progress.StartedAt, s.Progress.LastClientMovedAt).Add(MoveTimeout(pending, rate))).Add(s.Progress.TotalHeldTime)
	if !in.Now.Before(deadline) {
		return s.finish(fo, in, v1alpha1.ReasonTimedOut, fmt.Sprintf("Clients that haven't reached another server in time: %d.", pending))
	}
	s.NeedsSessionCount = s.Progress.RemainingSessions < 0 && in.Now.Sub(timing.Latest(s.Progress.LastClientMovedAt, s.Progress.DirectiveWrittenAt)) >= 3*clientCountSettleTime
	s.RequeueAfter = min(failoverRecheckInterval, deadline.Sub(in.Now))
	return h.orderSevering(s.adjustMoveRate(fo, in), fo, in)
}

// orderSevering has the severer close the connections of a failed server that has ignored its directive for a while.
func (h *HeartbeatServer) orderSevering(s Step, fo *v1alpha1.Failover, in StepInput) Step {
	if d := h.Record.Drain; d != nil && d.Failover == fo.Namespace+"/"+fo.Name && d.RedirectedClients > s.Progress.DisconnectedClients {
		s.Progress.DisconnectedClients, s.Progress.LastDisconnectAt = d.RedirectedClients, in.Now
	}
	rate := s.moveRate(fo, in)
	if rate <= 0 || !in.allowsSevering(fo) || !in.hasProvenFailure() {
		return s.withdrawSeverOrder()
	}
	grace := max(directiveGracePeriod, time.Duration(directiveGraceClientCount/rate*float64(time.Second)))
	from := timing.Latest(timing.Latest(s.Progress.DirectiveWrittenAt, s.Progress.LastDisconnectAt).Add(grace), s.Progress.StartedAt.Add(in.Sever.SeverAfter))
	if in.Now.Before(from) {
		return s.postponeSeverOrder(from.Sub(in.Now))
	}
	return s.setSeverOrder(in, in.newSeverOrder(rate))
}

// movedClientsByCause splits the moved clients by what made them move.
//
// Clients without the SDK report no cause, and t.Severed counts all of them. Either the severer closed their
// connection, or they noticed the failure themselves. The severer's report limits how many count as severed. That
// limit includes the connections that were still open at the time of the report, because their clients can be
// severed and reconnect before the next report.
func movedClientsByCause(t record.TakeoverCounts, report *v1alpha1.Severed) v1alpha1.MovedBy {
	severed := 0
	if report != nil {
		severed = min(t.Severed, int(report.Connections+report.Remaining))
	}
	return v1alpha1.MovedBy{Directive: int32(t.Redirected), OwnTimeout: int32(t.ClientInitiated() + t.Severed - severed), Severed: int32(severed)}
}

// offlineClients returns how many clients the server or the controller has declared offline since the Failover
// began. For a Failover that moves only some clients, it returns the previous count, because only the server
// knows which of its clients were chosen to move.
func (h *HeartbeatServer) offlineClients(s Step, fo *v1alpha1.Failover) int {
	if !DrainsPod(fo) {
		return int(s.Status.Lost)
	}
	n := s.Progress.InitialLostClients + s.Progress.ExpiredOrphans
	if h.Record.Incarnation != s.Progress.Incarnation {
		return max(n, int(s.Status.Lost))
	}
	return n + max(0, h.Record.EndedSessions-s.Progress.InitialOfflineSessions)
}

func (h *HeartbeatServer) restoreCounts(fo *v1alpha1.Failover, p *Progress) {
	switch taken := h.TakeoversFrom(p.Incarnation); {
	case hasClientCount(fo):
		p.InitialTakeovers = scaleTakeovers(taken, int(fo.Spec.TakenOver))
	case IsMovingClients(fo):
		p.InitialTakeovers = scaleTakeovers(taken, max(0, taken.Total()-int(fo.Status.Moved)))
	default:
		p.InitialTakeovers = taken
	}
	p.InitialOfflineSessions, p.InitialLostClients = -1, int(fo.Status.Lost)
	h.initOfflineBaseline(p)
}

// initOfflineBaseline sets InitialOfflineSessions to the number of clients that the server has declared offline so
// far, as soon as its record is known.
func (h *HeartbeatServer) initOfflineBaseline(p *Progress) {
	if p.InitialOfflineSessions < 0 && h.RecordEverSeen && h.Record.Incarnation == p.Incarnation {
		p.InitialOfflineSessions = h.Record.EndedSessions
	}
}

// scaleTakeovers splits a total of n moved clients among the causes of moving, in the same proportions as t.
// It is needed because the Failover object stores only the total.
func scaleTakeovers(t record.TakeoverCounts, n int) record.TakeoverCounts {
	total := t.Total()
	if n >= total {
		return t
	}
	b := record.TakeoverCounts{Redirected: t.Redirected * n / total, TimedOut: t.TimedOut * n / total, ConnectionLost: t.ConnectionLost * n / total, Severed: t.Severed * n / total}
	// Distribute the remainder of the integer divisions, so that the counts add up to n.
	for _, part := range []struct {
		count *int
		limit int
	}{{&b.Severed, t.Severed}, {&b.Redirected, t.Redirected}, {&b.TimedOut, t.TimedOut}, {&b.ConnectionLost, t.ConnectionLost}} {
		*part.count += min(n-b.Total(), part.limit-*part.count)
	}
	return b
}
