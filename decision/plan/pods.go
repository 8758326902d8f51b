package plan

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// Ruling answers for one pod whether it should get clients, and why.
type Ruling struct {
	// Rule is the first rule of podRules that applies to the pod.
	Rule Rule
	// GetsClients is true if the pod's Services should send it new clients now. That can be so for a pod
	// whose directive isn't deleted yet. In ModeAdvise, it is only advice.
	GetsClients bool
	// HasNotLeft is true if the pod has a directive, but stays in its Services: see stayForPinnedCallers and
	// stayForRepeats.
	HasNotLeft bool
	// Returns is true if the pod's Failover ends, and its directive is deleted.
	Returns bool
	// Allows says what the Failover of the pod may do with its connections.
	Allows Means
	// Obstacle says why the rule holds back an action, and Fix how a user can allow it. Both can be empty.
	Obstacle, Fix string
	// Cause completes "It stays in service, because" for a pod that is slow or fails requests, and if a limit applies.
	Cause string
	// LacksRoom is true if the clients stay because the peers are too busy.
	LacksRoom bool
	// NeedsOneMorePod is true for a failed pod that could leave if another one worked.
	NeedsOneMorePod bool
	// RecheckAt is when time alone may change the ruling, or zero.
	RecheckAt time.Time
}

// podPlanner makes one decision about the pods of a Presence.
type podPlanner struct {
	*fleetState
	Decision
	now    time.Time
	policy Policy
	brake  verdict.Brake
	active []ActiveFailover

	// firstSuppressed is the pod to put back if one that fails too often is needed, and slowest the pod for the next
	// trial. Both can be nil.
	firstSuppressed, slowest *PodState
	// remainingReceivers have the clients of the moves so far.
	remainingReceivers receiverList
	// lacksCapacity is true once a failed pod has stayed in service that one more working pod could replace.
	lacksCapacity bool
}

// DecideForPods returns what to do now about the pods of a Service. Their clients know nothing of Rollcall, so a pod can
// only leave its Services or lose connections, and a Service chooses where the clients go. brake combines the brakes of
// pods and nodes (see verdict.Brake.Combine). active are all Failovers in progress.
func DecideForPods(now time.Time, policy Policy, brake verdict.Brake, pods []PodState, active []ActiveFailover) Decision {
	p := &podPlanner{now: now, policy: policy.withDefaults(), brake: brake, active: active}
	p.fleetState = newFleetState(p.policy, pods, active)
	p.History = p.nextHistory(now, policy.History, brake, active)
	p.trackSlowAnswers()
	p.History.Backoffs, p.History.LastRound, p.History.Trials = policy.History.Backoffs, policy.History.LastRound, policy.History.Trials
	p.History.Experiment = policy.History.Experiment
	p.prolongExperimentBackoff()
	p.checkMoves()
	p.findFits()

	// Failures come first. They use up the limits, and the other pods keep their connections while clients leave one.
	troubled, working := p.splitByUrgency()
	if len(troubled) > 0 {
		p.remainingReceivers = p.receivers()
	}
	if suppressed := p.suppressedPods(now, policy.Mode); len(suppressed) > 0 {
		p.firstSuppressed = suppressed[0]
	}
	p.ruleOn(troubled)
	p.shareRate(p.Moves)
	p.planPodRestart()

	p.Balance = p.planRebalanceByClosing()
	p.planRelief()
	p.ruleOn(working)
	p.planHungProcesses()

	p.explainObstacles(troubled)
	slices.Sort(p.PodsToReadmit)
	return p.Decision
}

// splitByUrgency separates the pods that have failed or are out of service from the others. It sorts the first list as
// the rules need it: the oldest failure gets the limits first, and a pod returns only after all failures have a ruling.
func (p *podPlanner) splitByUrgency() (troubled, working []*PodState) {
	var failed, failedAndOut, out []*PodState
	working = make([]*PodState, 0, len(p.pods))
	for _, s := range p.pods {
		switch hasFailed := s.Verdict.State.IsFailed(); {
		case hasFailed && s.OutOfService:
			failedAndOut = append(failedAndOut, s)
		case hasFailed:
			failed = append(failed, s)
		case s.OutOfService:
			out = append(out, s)
		default:
			working = append(working, s)
		}
	}
	slices.SortStableFunc(failed, byDetection)
	slices.SortStableFunc(out, bySuppressionEnd)
	return slices.Concat(failed, failedAndOut, out), working
}

// ruleOn adds the rulings on some pods to the decision, with the moves that follow from them.
func (p *podPlanner) ruleOn(pods []*PodState) {
	for _, s := range pods {
		r := p.rule(s)
		if r.Rule == RuleWorks {
			continue
		}
		if p.Rulings == nil {
			p.Rulings = map[string]Ruling{}
		}
		p.Rulings[s.Name] = r
		p.recheckAt(r.RecheckAt)
		if r.Returns && !p.leavingService[s.Name] { // a running Failover must end first
			p.PodsToReadmit = append(p.PodsToReadmit, s.Name)
		}
		p.lacksCapacity, p.LacksRoom = p.lacksCapacity || r.NeedsOneMorePod, p.LacksRoom || r.LacksRoom
		switch {
		case r.Rule == RuleFailed:
			p.beginFailover(s)
		case r.Rule == RuleSlow && !r.GetsClients:
			p.beginTrial(s)
			p.ReliefObstacle = ""
		case r.Rule == RuleSlow:
			p.ReliefObstacle = r.Cause
		case r.Rule == RulePeersAreTooBusy, r.Rule == RuleLastMoveWasUndone:
			p.BlockedByCapacity = true
		}
	}
}

func (p *podPlanner) beginFailover(s *PodState) {
	targets, _, _ := p.remainingReceivers.distribute(s.Sessions) // pods have no known capacity, so all clients fit
	p.noteExperiment(s)
	p.isPlannedToLeave[s.Name] = true
	p.Moves = append(p.Moves, p.takeOut(p.policy, s, p.remainingReceivers, targets))
}

// dependsOnBrake reports whether a pod would leave or return, unless the brake or a later rule kept it from that.
func (p *podPlanner) dependsOnBrake(s *PodState) bool {
	rule := p.Rulings[s.Name].Rule
	return !rule.precedes(RulePeersAreSuspect) || !rule.precedes(RuleRecovered) && p.mayReturn(s)
}

// explainObstacles sums up the obstacles of the pods' rulings. A stop of failover comes first.
func (p *podPlanner) explainObstacles(pods []*PodState) {
	if p.brake.FailoverStopped && slices.ContainsFunc(pods, p.dependsOnBrake) {
		p.BlockedMessage = describeStop(p.brake)
	}
	for _, s := range pods {
		if r := p.Rulings[s.Name]; r.Obstacle != "" {
			p.addObstacle(r.Obstacle, r.Fix)
		}
	}
}
