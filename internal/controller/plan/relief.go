package plan

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/policy"
)

// ReliefPolicy says what Rollcall may do for the clients of slow servers: see policy.Relief.
type ReliefPolicy struct {
	IsEnabled bool
	// CanMoveSurplus is true if the severer drains connections, and their clients may reconnect to any server.
	CanMoveSurplus bool
}

// IsOnTrial reports whether a server must be out of service because it is slow.
func (d *Decision) IsOnTrial(incarnation string) bool {
	return d.History.Relief.Trials[incarnation].IsRunning
}

// followSlowTrials ends the trials of slow servers that are over, or haven't helped.
func (d *Decision) followSlowTrials(now time.Time, p Policy, f *fleetState) {
	if !p.Relief.IsEnabled {
		return
	}
	d.History.Relief = p.History.Relief
	isOnTrial := func(s *ServerState) bool { return d.IsOnTrial(s.Incarnation) }
	if !slices.ContainsFunc(f.servers, isOnTrial) {
		return
	}
	var e policy.SlowTrialEvidence
	peers, full := 0, 0
	for _, s := range f.servers {
		if f.isFailedOrRemoved(s) || isOnTrial(s) {
			continue
		}
		peers++
		e.Peers.Add(s.Requests.Times)
		if policy.IsFull(s.Requests) {
			full++
		}
		if slowness := s.Verdict.Slowness; slowness.IsSlow && slowness.StandsOutSince.After(e.NewestSlowPeer.StandsOutSince) {
			e.NewestSlowPeer = slowness
		}
	}
	e.IsNeeded = peers == 0 || 2*full > peers || f.countLost() > p.maxOutOfService(len(f.servers))
	for _, s := range f.servers {
		if isOnTrial(s) {
			e.Wait, e.Connections, e.IsSlow = s.Requests.Times.Typical, s.Sessions, s.Verdict.Slowness.IsSlow
			d.recheckAt(d.History.Relief.FollowTrial(now, s.Incarnation, e))
		}
	}
}

// countLost counts the servers that have failed or are out of service. Slow servers get only the part of
// Policy.MaxOutOfService that the others leave, so they never keep a failed server in service.
func (f *fleetState) countLost() int {
	return f.count(func(s *ServerState) bool { return !s.ExemptFromFailover && f.isFailedOrRemoved(s) })
}

// planRelief begins a round or a trial for the slow servers that are in service.
func (d *Decision) planRelief(now time.Time, p Policy, f *fleetState, active []ActiveFailover) {
	if !p.Relief.IsEnabled || len(d.Moves) > 0 || slices.ContainsFunc(active, func(a ActiveFailover) bool { return !movesAllClients(a.Reason) }) {
		return
	}
	var service policy.Traffic
	var slow []*ServerState
	for _, s := range f.servers {
		if f.isFailedOrRemoved(s) {
			continue
		}
		service.Add(s.Requests.Times)
		if s.Verdict.Slowness.IsSlow && !s.IsLastEndpoint && !d.IsOnTrial(s.Incarnation) {
			slow = append(slow, s)
		}
	}
	slices.SortStableFunc(slow, func(a, b *ServerState) int { return cmp.Compare(b.Verdict.Slowness.Own, a.Verdict.Slowness.Own) })
	if p.Relief.CanMoveSurplus {
		d.planRound(now, p, f.surplusMoves(slow), service.Wait())
	}
	slow = slices.DeleteFunc(slow, func(s *ServerState) bool { return s.Verdict.Slowness.AnswersMost })
	if len(d.Moves) == 0 && len(slow) > 0 {
		d.ReliefObstacle = d.planSlowTrial(now, p, f, slow[0])
	}
}

// planRound begins the moves of a round, unless the last round hasn't helped.
func (d *Decision) planRound(now time.Time, p Policy, moves []ClientMove, wait time.Duration) {
	switch relief := &d.History.Relief; {
	case len(moves) == 0:
	case relief.TryRound(now, wait):
		d.Moves = moves
		d.divideRateAmongMoves(p.Rate, MaxServersRebalancedAtOnce)
	default:
		d.ReliefObstacle = d.waitForRelief(relief.RoundPause.Until)
	}
}

func (d *Decision) waitForRelief(until time.Time) (obstacle string) {
	d.recheckAt(until)
	return "the last attempt hasn't helped enough, so the next one waits until " + formatClockTime(until)
}

// surplusMoves plans a move for each slow server with a surplus. A drained client may reconnect to the same server, so
// the severer may drain each connection once, until the server has only its share.
func (f *fleetState) surplusMoves(slow []*ServerState) (moves []ClientMove) {
	for _, s := range slow {
		keep := int(math.Round(float64(s.Sessions) / max(1, s.Verdict.Slowness.Load)))
		m := reliefMove(s, ReasonSurplus)
		m.ClientsToMove, m.ConnectionsToKeep = s.Sessions, max(1, keep)
		m.Targets = targetsUpTo(m.ConnectionsToKeep, slices.DeleteFunc(slices.Clone(f.servers), func(peer *ServerState) bool {
			return !f.isAvailable(peer) || peer.Verdict.Slowness.IsSlow
		}))
		if m.ConnectionsToKeep < s.Sessions && len(m.Targets) > 0 {
			moves = append(moves, m)
		}
	}
	return moves
}

// planSlowTrial takes a slow server out of service, or returns why it doesn't.
func (d *Decision) planSlowTrial(now time.Time, p Policy, f *fleetState, s *ServerState) (obstacle string) {
	peers := slices.DeleteFunc(f.receivers(), func(r receiver) bool { return r.Name == s.Name })
	targets, blocked, _ := peers.distribute(s.Sessions)
	load := f.forecastLoad(p.Mode, f.receivingArea(s), nil)
	load.servers, load.percentSum = load.servers-1, load.percentSum-s.Load
	blocked = cmp.Or(blocked, load.overloadMessage(cmp.Or(p.MaxLoadPercent, DefaultMaxLoadPercent)))
	switch at := d.History.Relief.NextTrialAt(); {
	case s.ServiceLacksAcceptingLabel:
		return "the pod can't leave its Services (see the condition Diverted)"
	case !s.Verdict.Slowness.CanPeersTakeAll:
		return "nothing shows that the other pods could serve all its clients"
	case f.countLost() >= p.maxOutOfService(len(f.servers)):
		return "as many pods as servers.failover.maxServers allows have failed or are out of service"
	case blocked != "":
		return blocked
	case now.Before(at):
		return d.waitForRelief(at)
	}
	m := reliefMove(s, ReasonSlow)
	m.Targets, m.Rate = targets, roundRateDown(p.Rate)
	d.Moves = []ClientMove{m}
	d.History.Relief.BeginTrial(now, s.Incarnation, s.Verdict.Slowness.WaitComparison)
	return ""
}

func reliefMove(s *ServerState, reason string) ClientMove {
	m := ClientMove{
		Server: s.Name, Incarnation: s.Incarnation, Reason: reason, TotalClients: s.Sessions,
		Evidence: s.Verdict.Message, DetectedAt: s.Verdict.Slowness.StandsOutSince,
	}
	if s.Verdict.Reason != verdict.ReasonSlowAnswers {
		m.Evidence = verdict.DescribeSlowness(s.Verdict.Slowness)
	}
	return m
}
