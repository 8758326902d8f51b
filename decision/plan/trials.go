package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Trial is the time for which a slow pod is out of service. Only its return can show whether it has recovered.
type Trial struct {
	policy.Backoff
	// PeersWait is how long the clients of its peers waited before.
	PeersWait time.Duration
}

// isOnTrial reports whether a trial decides when a pod returns. That also holds if the pod has failed meanwhile, so that
// another Failover keeps it out of service.
func (p *podPlanner) isOnTrial(s *PodState) bool {
	lasts := p.History.Trials[s.Incarnation].Lasts(p.now) && !p.History.Backoffs.Trial.Lasts(p.now)
	return s.Move.Reason == ReasonSlow || lasts && s.OutOfService && s.Move.Reason != ""
}

// tryWithoutSlowPod lets the slowest pod leave for a trial, or says why it stays.
func (p *podPlanner) tryWithoutSlowPod(s *PodState) (Ruling, bool) {
	if s != p.slowest {
		return Ruling{}, false
	}
	var r Ruling
	noRoom := p.policy.whyNoRoom(p.roomFor(s), true)
	switch allowedAt := timing.Latest(p.History.Backoffs.Trial.Until, p.History.Trials[s.Incarnation].Until); {
	case s.ServiceLacksAcceptingLabel:
		r.Cause = "the pod can't leave its Services (see the condition Diverted)"
	case s.PinnedCallers.Exist:
		r.Cause = "the pod must stay in its Services without servers.interchangeable, because " + pinnedCallersCause
	case !s.Verdict.Slowness.CanPeersTakeAll && s.Verdict.Slowness.NeedsExperiment:
		r.Cause = "only moving its clients could show whether their requests are the cause, and that isn't possible"
	case !s.Verdict.Slowness.CanPeersTakeAll:
		r.Cause = "nothing shows that the other pods could serve all its clients"
	case p.countLost() >= p.policy.maxOutOfService(len(p.pods)):
		r.Cause = "as many pods as servers.failover.maxServers allows have failed or are out of service"
	case len(p.receiversBesides(s)) == 0:
		r.Cause = noReceiver
	case noRoom != "":
		r.Cause, r.LacksRoom = noRoom, true
	case p.now.Before(allowedAt):
		r.Cause, r.RecheckAt = describeBackoff(allowedAt), allowedAt
	}
	r.GetsClients = r.Cause != ""
	return r, true
}

func (f *fleetState) receiversBesides(s *PodState) receiverList {
	return slices.DeleteFunc(f.receivers(), func(r receiver) bool { return r.Name == s.Name })
}

// beginTrial takes a slow pod out of service.
func (p *podPlanner) beginTrial(s *PodState) {
	targets, _, _ := p.receiversBesides(s).distribute(s.Sessions)
	trials := map[string]Trial{}
	maps.Copy(trials, p.History.Trials)
	maps.DeleteFunc(trials, func(_ string, t Trial) bool { return t.IsForgotten(p.now) })
	trials[s.Incarnation] = Trial{trials[s.Incarnation].Next(p.now), expectedWait(&s.Verdict.Slowness)}
	p.noteExperiment(s)
	p.History.Trials = trials
	p.beginRelief([]ClientMove{{
		Pod: s.Name, Incarnation: s.Incarnation, Reason: ReasonSlow, TotalClients: s.Sessions, Targets: targets,
		Evidence: s.Verdict.DescribeSlowness(), DetectedAt: s.Verdict.Slowness.StandsOutSince,
	}})
}

// isTrialOver reports whether a pod on trial must return. After its time, it stays out while its remaining clients or
// its probes show that it hasn't recovered.
func (p *podPlanner) isTrialOver(s *PodState) bool {
	if !p.isOnTrial(s) || s.Verdict.State.IsFailed() {
		return false
	}
	isNeeded := s.IsIndispensable || p.countLost() > p.policy.maxOutOfService(len(p.pods)) || p.brake.FailoverStopped && !p.brake.IsStoppedByLimit()
	return isNeeded || !p.policy.Relief.IsEnabled || !p.History.Trials[s.Incarnation].Lasts(p.now) && !s.Verdict.Slowness.IsSlow
}

// hangsOnTrial reports whether a pod has stopped answering during its trial, and has had no Failover for that.
func (p *podPlanner) hangsOnTrial(s *PodState) bool {
	return s.Move.Reason == ReasonSlow && s.Verdict.HasStoppedAnswering() && p.policy.Mode == ModeAutomatic && !p.leavingService[s.Name]
}

// countLost counts the pods that have failed, are unready or are out of service. Slow pods get only the part of
// Policy.MaxOutOfService that the others leave, so they never keep a failed pod in service.
func (f *fleetState) countLost() int {
	return f.count(func(s *PodState) bool {
		return isRunning(s) && (s.Verdict.State.IsFailed() || !f.isInService(s) || s.IsUnready && !s.Verdict.Slowness.IsSlow)
	})
}

// expectedWait returns how long the clients of a slow pod should wait on its peers.
func expectedWait(s *policy.Slowness) time.Duration {
	if s.ArePeersIdle {
		return s.Past.Usual.Typical
	}
	return s.Peers
}
