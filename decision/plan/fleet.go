package plan

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// fleetState is the state of all servers of a Presence, including the effects of the Failovers in progress.
type fleetState struct {
	slowAnswerThreshold     time.Duration   // a server with this answer time is too slow to receive clients
	servers                 []*ServerState  // sorted by name; read-only
	leavingService          map[string]bool // the servers that a Failover takes out of service
	withOnlyBegunRequests   []string        // the servers of the Failovers with HasOnlyBegunRequests
	outOfServiceCount       int             // includes servers that will soon be out of service
	countedFailedNodes      map[string]bool // the failed nodes that outOfServiceCount includes
	incomingClients         map[string]int  // number of clients still on their way, by target server
	activeFailovers         int
	closesExcessConnections bool // Rollcall rebalances by closing connections, or advises doing so
	reachableCount          int  // how many servers pass isPotentialReceiver
	receiverCount           int  // how many servers pass canReceive
}

func newFleetState(p Policy, servers []ServerState, active []ActiveFailover) *fleetState {
	f := &fleetState{
		slowAnswerThreshold: p.MaxAnswerTime / 2, servers: make([]*ServerState, len(servers)), activeFailovers: len(active),
		leavingService: map[string]bool{}, countedFailedNodes: map[string]bool{}, incomingClients: map[string]int{},
		closesExcessConnections: p.closesExcessConnections(),
	}
	for i := range servers {
		f.servers[i] = &servers[i]
	}
	slices.SortFunc(f.servers, func(a, b *ServerState) int { return strings.Compare(a.Name, b.Name) })
	waitingDrains := map[string]bool{}
	for _, a := range active {
		if movesAllClients(a.Reason) {
			f.leavingService[a.Server] = true
			// A drain that hasn't started doesn't count toward the limit on servers that are out of service.
			// Other waiting Failovers do, because they all start at once when failover resumes.
			waitingDrains[a.Server] = a.WaitingToStart && a.Reason == ReasonDrain
		}
		if a.HasOnlyBegunRequests {
			f.withOnlyBegunRequests = append(f.withOnlyBegunRequests, a.Server)
		}
		weights := 0
		for _, t := range a.Targets {
			weights += max(t.Weight, 0)
		}
		for _, t := range a.Targets {
			if weights > 0 && t.Weight > 0 {
				f.incomingClients[t.Server] += (a.PendingClients*t.Weight + weights - 1) / weights
			}
		}
	}
	for _, s := range f.servers {
		gone := s.OutOfService || p.Mode == ModeAdvise && s.HasAdvisoryFailover && s.Verdict.State.IsFailed()
		// A slow server doesn't count, because it returns when a failed one needs its place: see countLost.
		if (gone && !s.Verdict.IsOldFailure || !f.hasNothingLeftToMove(s) && !waitingDrains[s.Name]) && s.Move.Reason != ReasonSlow {
			f.countOutOfService(s)
		}
	}
	f.reachableCount = f.count(isPotentialReceiver)
	f.receiverCount = f.count(f.canReceive)
	return f
}

// countOutOfService adds a server to outOfServiceCount, unless another server of the same failed node is
// already counted.
func (f *fleetState) countOutOfService(s *ServerState) {
	if !f.countedFailedNodes[s.FailedNode] {
		f.outOfServiceCount++
	}
	if s.FailedNode != "" {
		f.countedFailedNodes[s.FailedNode] = true
	}
}

// isInService reports whether no Failover keeps a server out of service, or is about to.
func (f *fleetState) isInService(s *ServerState) bool {
	return !s.OutOfService && !f.leavingService[s.Name]
}

// hasHealthyServer reports whether a healthy server is in service.
func (f *fleetState) hasHealthyServer() bool {
	return slices.ContainsFunc(f.servers, f.isHealthyAndInService)
}

func (f *fleetState) isHealthyAndInService(s *ServerState) bool {
	return s.Verdict.State == verdict.Alive && !s.Verdict.FailsWithItsRevision() && !s.ExemptFromFailover && f.isInService(s)
}

func (f *fleetState) count(matches func(*ServerState) bool) (n int) {
	for _, s := range f.servers {
		if matches(s) {
			n++
		}
	}
	return n
}

// serverByName returns the server with the given name, or nil if there is none.
func (f *fleetState) serverByName(name string) *ServerState {
	for _, s := range f.servers {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// isPotentialReceiver reports whether a server could take clients if it were healthy.
func isPotentialReceiver(s *ServerState) bool { return isManaged(s) && !s.CannotReceive }

// isRunning reports whether a server has started, and isn't about to end.
func isRunning(s *ServerState) bool { return !s.BeingReplaced && !s.Terminating }

// isManaged reports whether a server runs, and no operator has exempted or drained it.
func isManaged(s *ServerState) bool { return isRunning(s) && !s.ExemptFromFailover && !s.Drained }
