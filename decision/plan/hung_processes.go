package plan

import "fmt"

// HungProcessPolicy says what Rollcall may do if one process of a pod hangs, while the others work.
type HungProcessPolicy struct {
	// MayClose is true if the Presence lets the severer close connections.
	MayClose bool
	// MaxPods is how many pods may have such a process at once. Zero: half of the pods. The default can be this high
	// because a hung process, like a hung pod, does no work: Rollcall takes no capacity away.
	MaxPods int
}

// HungProcess describes a process that hangs in a pod that hasn't failed. It is zero for other pods.
type HungProcess struct {
	// Evidence explains the hang to users. Connections is how many connections wait for the process.
	Evidence    string
	Connections int
	// CanClose is true if the severer has found connections that it may close.
	CanClose bool
	// MustWait is true while the process must get no new Failover, for example because it has just had one.
	MustWait bool
}

// planHungProcesses closes the connections that wait for a hung process. That doesn't change whether the pod gets
// clients, so it applies after any ruling.
func (p *podPlanner) planHungProcesses() {
	hung, limit := p.count(func(s *PodState) bool { return s.HungProcess.CanClose }), p.policy.HungProcesses.MaxPods
	if limit == 0 {
		limit = max(1, len(p.pods)/2)
	}
	switch {
	case hung == 0 || p.brake.FailoverStopped:
		return
	case hung > limit:
		p.HungProcessObstacle = fmt.Sprintf("Processes hang in %d of %d pods, and the limit is %d (servers.failover.maxFailed). "+
			"They probably have a common cause, such as a database.", hung, len(p.pods), limit)
		return
	case p.policy.Mode == ModeOff || !p.policy.HungProcesses.MayClose:
		return
	}
	for _, s := range p.pods {
		if h := &s.HungProcess; h.CanClose && !h.MustWait && !s.IsDependencyShared {
			p.Moves = append(p.Moves, ClientMove{
				Pod: s.Name, Incarnation: s.Incarnation, Reason: ReasonStuck, Evidence: h.Evidence,
				ClientsToMove: max(1, h.Connections), DetectedAt: p.now, AdviseOnly: p.policy.Mode == ModeAdvise,
			})
		}
	}
}
