package plan

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// fleetState is the state of all pods of a Presence, including the effects of the Failovers in progress.
type fleetState struct {
	slowAnswerThreshold     time.Duration   // a pod with this answer time is too slow to receive clients
	pods                    []*PodState     // sorted by name; read-only
	leavingService          map[string]bool // the pods that a Failover takes out of service
	isPlannedToLeave        map[string]bool // the pods for which this decision begins one
	withOnlyBegunRequests   []string        // the pods of the Failovers with HasOnlyBegunRequests
	outOfServiceCount       int             // includes pods that will soon be out of service
	countedFailedNodes      map[string]bool // the failed nodes that outOfServiceCount includes
	incomingClients         map[string]int  // number of clients still on their way, by target pod
	activeFailovers         int
	closesExcessConnections bool // Rollcall rebalances by closing connections, or advises doing so
	reachableCount          int  // how many pods pass isPotentialReceiver
	receiverCount           int  // how many pods pass canReceive
}

func newFleetState(p Policy, pods []PodState, active []ActiveFailover) *fleetState {
	f := &fleetState{
		slowAnswerThreshold: p.MaxAnswerTime / 2, pods: make([]*PodState, len(pods)), activeFailovers: len(active),
		leavingService: map[string]bool{}, isPlannedToLeave: map[string]bool{}, countedFailedNodes: map[string]bool{}, incomingClients: map[string]int{},
		closesExcessConnections: p.closesExcessConnections(),
	}
	for i := range pods {
		f.pods[i] = &pods[i]
	}
	slices.SortFunc(f.pods, func(a, b *PodState) int { return strings.Compare(a.Name, b.Name) })
	waitingDrains := map[string]bool{}
	for _, a := range active {
		if movesAllClients(a.Reason) {
			f.leavingService[a.Pod] = true
			// A drain that hasn't started doesn't count toward the limit on pods that are out of service.
			// Other waiting Failovers do, because they all start at once when failover resumes.
			waitingDrains[a.Pod] = a.WaitingToStart && a.Reason == ReasonDrain
		}
		if a.HasOnlyBegunRequests {
			f.withOnlyBegunRequests = append(f.withOnlyBegunRequests, a.Pod)
		}
		weights := 0
		for _, t := range a.Targets {
			weights += max(t.Weight, 0)
		}
		for _, t := range a.Targets {
			if weights > 0 && t.Weight > 0 {
				f.incomingClients[t.Pod] += (a.PendingClients*t.Weight + weights - 1) / weights
			}
		}
	}
	for _, s := range f.pods {
		gone := s.OutOfService || p.Mode == ModeAdvise && s.HasAdvisoryFailover && s.Verdict.State.IsFailed()
		// A slow pod doesn't count, because it returns when a failed one needs its place: see countLost.
		if (gone && !s.Verdict.IsOldFailure || !f.hasNothingLeftToMove(s) && !waitingDrains[s.Name]) && s.Move.Reason != ReasonSlow {
			f.countOutOfService(s)
		}
	}
	f.reachableCount = f.count(isPotentialReceiver)
	f.receiverCount = f.count(f.canReceive)
	return f
}

// countOutOfService adds a pod to outOfServiceCount, unless another pod of the same failed node is
// already counted.
func (f *fleetState) countOutOfService(s *PodState) {
	if !f.countedFailedNodes[s.FailedNode] {
		f.outOfServiceCount++
	}
	if s.FailedNode != "" {
		f.countedFailedNodes[s.FailedNode] = true
	}
}

// isInService reports whether no Failover keeps a pod out of service, or is about to.
func (f *fleetState) isInService(s *PodState) bool {
	return !s.OutOfService && !f.leavingService[s.Name]
}

// hasHealthyPod reports whether a healthy pod is in service.
func (f *fleetState) hasHealthyPod() bool {
	return slices.ContainsFunc(f.pods, f.isHealthyAndInService)
}

func (f *fleetState) isHealthyAndInService(s *PodState) bool {
	return s.Verdict.State == verdict.Alive && !s.Verdict.FailsWithItsRevision() && !s.ExemptFromFailover && f.isInService(s)
}

func (f *fleetState) count(matches func(*PodState) bool) (n int) {
	for _, s := range f.pods {
		if matches(s) {
			n++
		}
	}
	return n
}

// podByName returns the pod with the given name, or nil if there is none.
func (f *fleetState) podByName(name string) *PodState {
	for _, s := range f.pods {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// isPotentialReceiver reports whether a pod could take clients if it were healthy.
func isPotentialReceiver(s *PodState) bool { return isManaged(s) && !s.CannotReceive }

// isRunning reports whether a pod has started, and isn't about to end.
func isRunning(s *PodState) bool { return !s.BeingReplaced && !s.Terminating }

// isManaged reports whether a pod runs, and no operator has exempted or drained it.
func isManaged(s *PodState) bool { return isRunning(s) && !s.ExemptFromFailover && !s.Drained }
