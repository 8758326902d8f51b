package plan

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// Rule names one of the rules that decide whether a pod gets clients.
type Rule string

// The rules, in the order of podRules.
const (
	RulePutBack           Rule = "PutBack"
	RuleUndone            Rule = "Undone"
	RuleTrialIsOver       Rule = "TrialIsOver"
	RuleRecovered         Rule = "Recovered"
	RuleLeftInVain        Rule = "LeftInVain"
	RuleFailsTooOften     Rule = "FailsTooOften"
	RulePinnedCallers     Rule = "PinnedCallers"
	RuleBlockedByRequest  Rule = "BlockedByRequest"
	RuleOutOfService      Rule = "OutOfService"
	RuleBadRevision       Rule = "BadRevision"
	RuleSlow              Rule = "Slow"
	RuleNoPeers           Rule = "NoPeers"
	RulePeersFail         Rule = "PeersFail"
	RuleRateLimit         Rule = "RateLimit"
	RulePeersMayRefuse    Rule = "PeersMayRefuse"
	RuleErrorsDontCount   Rule = "ErrorsDontCount"
	RuleJustReturned      Rule = "JustReturned"
	RuleTooLittleEvidence Rule = "TooLittleEvidence"
	RuleWorks             Rule = "Works"
	RuleNotAllowed        Rule = "NotAllowed"
	RuleUnproven          Rule = "Unproven"
	RuleSharedDependency  Rule = "SharedDependency"
	RulePeersAreSuspect   Rule = "PeersAreSuspect"
	RuleFailoverStopped   Rule = "FailoverStopped"
	RuleSessionAffinity   Rule = "SessionAffinity"
	RuleTooManyAreOut     Rule = "TooManyAreOut"
	RuleNoReceiver        Rule = "NoReceiver"
	RulePeersAreTooBusy   Rule = "PeersAreTooBusy"
	RuleLastMoveWasUndone Rule = "LastMoveWasUndone"
	RuleFailed            Rule = "Failed"
)

type ruleFunc func(*podPlanner, *PodState) (_ Ruling, applies bool)

// podRules decide whether a pod gets clients. The first rule that applies wins, so each rule may assume that none above
// it applies. A rule changes nothing: ruleOn acts on its result. README.md lists them in the same order.
var podRules = [...]struct {
	name Rule
	try  ruleFunc
}{
	// Pods that are out of service.
	{RulePutBack, (*podPlanner).returnIfPutBack},
	{RuleUndone, (*podPlanner).returnIfUndone},
	{RuleTrialIsOver, (*podPlanner).returnAfterTrial},
	{RuleRecovered, (*podPlanner).returnAfterRecovery},
	{RuleLeftInVain, (*podPlanner).returnForSharedDependency},
	{RuleFailsTooOften, (*podPlanner).returnOnlyIfNeeded},
	{RulePinnedCallers, (*podPlanner).stayForPinnedCallers},
	{RuleBlockedByRequest, (*podPlanner).stayForRepeats},
	{RuleOutOfService, (*podPlanner).stayOut},
	// Pods that haven't failed.
	{RuleBadRevision, (*podPlanner).stayForReleaseGate},
	{RuleSlow, (*podPlanner).tryWithoutSlowPod},
	{RuleNoPeers, stayDespiteFailures(policy.NoPeers, "no other pod is ready and works")},
	{RulePeersFail, stayDespiteFailures(policy.PeersFail, "many requests fail on its peers too")},
	{RuleRateLimit, stayDespiteFailures(policy.RateLimit, "this looks like a rate limit, and fewer pods might refuse even more")},
	{RulePeersMayRefuse, stayDespiteFailures(policy.PeersMayRefuse,
		"it also gives good answers, and its peers may refuse their work in another way, such as a redirect")},
	{RuleErrorsDontCount, stayDespiteFailures(policy.ErrorsDontCount, "servers.failover.onErrors isn't set")},
	{RuleJustReturned, stayDespiteFailures(policy.JustReturned, "it has just returned. Rollcall tries again later")},
	{RuleTooLittleEvidence, (*podPlanner).stayWithoutEvidence},
	{RuleWorks, (*podPlanner).stayIfWorking},
	// Reasons why a failed pod stays.
	{RuleNotAllowed, (*podPlanner).stayUnlessAllowed},
	{RuleUnproven, (*podPlanner).stayUnlessProven},
	{RuleSharedDependency, (*podPlanner).stayForSharedDependency},
	{RulePeersAreSuspect, (*podPlanner).stayWhilePeersAreSuspect},
	{RuleFailoverStopped, (*podPlanner).stayWhileStopped},
	{RuleSessionAffinity, (*podPlanner).stayForSessions},
	{RuleTooManyAreOut, (*podPlanner).stayIfTooManyAreOut},
	{RuleNoReceiver, (*podPlanner).stayWithoutReceiver},
	{RulePeersAreTooBusy, (*podPlanner).stayIfPeersAreTooBusy},
	{RuleLastMoveWasUndone, (*podPlanner).stayAfterUndo},
}

// rule answers whether a pod should get clients, and why. A failed pod leaves unless a rule says otherwise.
func (p *podPlanner) rule(s *PodState) Ruling {
	r := Ruling{Rule: RuleFailed}
	for _, rule := range &podRules {
		if found, applies := rule.try(p, s); applies {
			r, r.Rule = found, rule.name
			break
		}
	}
	if r.Returns && s.isHeld() { // it mustn't leave in the moment before its directive is deleted
		r.GetsClients, r.HasNotLeft = true, true
	}
	r.Allows = r.Rule.Means(s)
	return r
}

// precedes reports whether podRules tries a rule before another.
func (r Rule) precedes(other Rule) bool {
	for _, rule := range &podRules {
		if rule.name == r || rule.name == other {
			return rule.name != other
		}
	}
	return false
}

// stay returns the ruling that changes nothing.
func (p *podPlanner) stay(s *PodState) Ruling { return Ruling{GetsClients: p.isInService(s)} }

// stayForCapacity returns the ruling for a failed pod that the Service can't do without.
func (p *podPlanner) stayForCapacity(s *PodState, obstacle string) Ruling {
	return Ruling{GetsClients: p.isInService(s), Obstacle: obstacle, NeedsOneMorePod: true}
}

// returnIfPutBack doesn't wait for a running Failover, which cancels itself.
func (p *podPlanner) returnIfPutBack(s *PodState) (Ruling, bool) {
	return Ruling{GetsClients: true, Returns: !p.leavingService[s.Name]}, p.policy.putsBack(s)
}

// returnIfUndone leaves the directive to the Failover, which first records why it ends.
func (p *podPlanner) returnIfUndone(s *PodState) (Ruling, bool) {
	return Ruling{GetsClients: true}, p.MoveChecks[s.Name].WhyUndone != ""
}

// returnAfterTrial puts a slow pod back. It hasn't failed, so it returns even while failover is stopped.
func (p *podPlanner) returnAfterTrial(s *PodState) (Ruling, bool) {
	return Ruling{Returns: true}, p.isTrialOver(s)
}

// returnAfterRecovery puts a recovered pod back, even while too many pods have failed, or too few are healthy. The pods
// in service can't refuse clients, so they could fail without this one.
func (p *podPlanner) returnAfterRecovery(s *PodState) (Ruling, bool) {
	return Ruling{Returns: true}, p.mayReturn(s) && (!p.brake.FailoverStopped || p.brake.IsStoppedByLimit())
}

// mayReturn doesn't wait for the whole proof of a recovery if the peers need the pod.
func (p *podPlanner) mayReturn(s *PodState) bool {
	isRecovering := s.Move.Reason != "" && s.Verdict.Reason == verdict.ReasonRecovering && !s.ExemptFromFailover
	return (isRecovering && p.isNeeded(s) || p.hasRecovered(p.now, s)) && !isSuppressed(p.policy.Mode, s) && !p.isOnTrial(s)
}

// isNeeded reports whether the peers lack room. If the pod had stopped answering, a doubt is enough, because no check has
// watched its move.
func (p *podPlanner) isNeeded(s *PodState) bool {
	return p.roomFor(s).IsUsedUp() || s.Verdict.HasStalled && p.fitFor(s) != policy.Fits
}

// returnForSharedDependency puts back a pod that has left before its dependency was known to be shared. A running
// Failover cancels itself instead.
func (p *podPlanner) returnForSharedDependency(s *PodState) (Ruling, bool) {
	if !s.IsDependencyShared || !s.OutOfService || s.Drained || s.ExemptFromFailover {
		return Ruling{}, false
	}
	return Ruling{Returns: true}, !slices.ContainsFunc(p.active, func(a ActiveFailover) bool { return a.Pod == s.Name })
}

// returnOnlyIfNeeded keeps a recovered pod out if it fails too often. One such pod returns if the clients of a failed
// pod can't move without it, or if no other pod works.
func (p *podPlanner) returnOnlyIfNeeded(s *PodState) (Ruling, bool) {
	if !isSuppressed(p.policy.Mode, s) || !p.hasRecovered(p.now, s) || p.brake.FailoverStopped {
		return Ruling{}, false
	}
	returnsAnyway := func(other *PodState) bool { return p.isTrialOver(other) || p.mayReturn(other) }
	if s == p.firstSuppressed && (p.lacksCapacity || !p.hasHealthyPod() && !slices.ContainsFunc(p.pods, returnsAnyway)) {
		return Ruling{Returns: true}, true
	}
	return Ruling{Obstacle: describeSuppression(s)}, true
}

// stayOut doesn't apply to a pod that hangs during its trial. Its remaining clients need a Failover that may reset
// connections, so the rules for failed pods decide.
func (p *podPlanner) stayOut(s *PodState) (Ruling, bool) {
	var r Ruling
	if t := p.History.Trials[s.Incarnation]; t.Lasts(p.now) {
		r.RecheckAt = t.Until
	}
	return r, !p.isInService(s) && !p.hangsOnTrial(s)
}

// stayForReleaseGate keeps the clients on the pods of a bad revision, so that its errors and waits remain visible.
func (p *podPlanner) stayForReleaseGate(s *PodState) (Ruling, bool) {
	return Ruling{GetsClients: true}, s.Verdict.HasBadRevision()
}

// stayDespiteFailures returns the rule for a pod that fails requests, but doesn't count as failed.
func stayDespiteFailures(o policy.Obstacle, cause string) ruleFunc {
	return func(_ *podPlanner, s *PodState) (Ruling, bool) {
		return Ruling{GetsClients: true, Cause: cause}, s.Verdict.Obstacle == o
	}
}

func (p *podPlanner) stayWithoutEvidence(s *PodState) (Ruling, bool) {
	cause := "it has only one client or its peers have too few requests, so a comparison proves nothing"
	if p.History.HasTroubleStayed(p.now) {
		cause = "a move didn't help these clients. Their requests, or a shared dependency, are probably the cause"
	}
	return Ruling{GetsClients: true, Cause: cause}, s.Verdict.Obstacle == policy.TooLittleEvidence
}

func (p *podPlanner) stayIfWorking(s *PodState) (Ruling, bool) {
	return Ruling{GetsClients: true}, !s.Verdict.State.IsFailed()
}

func (p *podPlanner) stayUnlessAllowed(s *PodState) (Ruling, bool) {
	cannotLeave := s.ServiceLacksAcceptingLabel && !s.OutOfService
	return p.stay(s), s.ExemptFromFailover || cannotLeave || !mayStartFailover(p.policy.Mode, s)
}

func (p *podPlanner) stayUnlessProven(s *PodState) (Ruling, bool) {
	return p.stay(s), !s.Verdict.FailureProven
}

// stayForSharedDependency keeps the clients on a pod if they would hang on its peers too.
func (p *podPlanner) stayForSharedDependency(s *PodState) (Ruling, bool) {
	return p.stay(s), s.mayWaitForSharedDependency()
}

// stayWhilePeersAreSuspect waits until the brake knows whether several failures have a common cause.
func (p *podPlanner) stayWhilePeersAreSuspect(s *PodState) (Ruling, bool) {
	r, stopsAll := p.stay(s), p.brake.FailoverStopped && !p.brake.ExemptsUnresponsive
	r.RecheckAt = p.brake.DelayFailoverUntil
	return r, p.now.Before(r.RecheckAt) && !stopsAll
}

func (p *podPlanner) stayWhileStopped(s *PodState) (Ruling, bool) {
	return p.stay(s), p.brake.Stops(&s.Verdict)
}

// stayForSessions delays the Failover itself, unless that can help some clients while the pod is in service.
func (p *podPlanner) stayForSessions(s *PodState) (Ruling, bool) {
	r := p.stay(s)
	r.Obstacle, r.RecheckAt = describeStay(s, "its Service has session affinity"), s.KeepsSessionsUntil
	if s.PinnedCallers.Exist && !s.HasAffinity {
		r.Obstacle, r.Fix = describeStay(s, pinnedCallersCause), pinnedCallersFix
	}
	return r, p.now.Before(s.KeepsSessionsUntil) && !p.handsOverInService(s)
}

func (p *podPlanner) stayIfTooManyAreOut(s *PodState) (Ruling, bool) {
	why, fix := p.whyTooManyAreOut(p.policy, s)
	if why == "" {
		return Ruling{}, false
	}
	r := p.stayForCapacity(s, s.Name+" stays in service: "+why)
	r.Cause, r.Fix = why, fix
	return r, true
}

func (p *podPlanner) stayWithoutReceiver(s *PodState) (Ruling, bool) {
	if p.receiverCount > 0 {
		return Ruling{}, false
	}
	return p.stayForCapacity(s, s.Name+" keeps its clients: "+noReceiver), true
}

// stayIfPeersAreTooBusy holds a Dead pod only if it refuses connections. It sheds its share of the load that way.
//
// A pod that serves no client is unlikely to recover after the time that a request may run. If it hangs, it then leaves
// anyway. If it fails its requests, its clients can try a peer themselves, so the peers only have to stay within their
// capacity. A Policy.MaxLoadPercent that a user has set has no such end.
//
// A pod that may only be working off a queue was full, so it brings more work than roomFor assumes. It will probably answer
// again soon, so a doubt is enough to hold it.
func (p *podPlanner) stayIfPeersAreTooBusy(s *PodState) (Ruling, bool) {
	v, limits := &s.Verdict, p.policy
	isDefault, until := limits.MaxLoadPercent == 0, v.FailedAt.Add(policy.DefaultRunningLimit)
	switch {
	case v.State == verdict.Dead && (v.Reason != verdict.ReasonRefused || !isDefault), isDefault && !p.isInService(s):
		return Ruling{}, false
	case !isDefault || !v.HasStoppedAnswering() && !v.FailsNearlyAll():
		until = time.Time{}
	case p.now.Before(until):
	case v.HasStoppedAnswering():
		return Ruling{}, false
	default:
		limits.MaxLoadPercent, until = 100, time.Time{}
	}
	room := p.roomFor(s)
	why := limits.whyNoRoom(room, stillAnswers(v) && !v.FailsNearlyAll())
	if why == "" && isDefault && v.MayWorkOffQueue() && !room.CanTakeFullLoad(limits.maxLoad()) {
		why = "it may only be working off a queue, and its load could overrun the other pods too"
	}
	r := p.stayForCapacity(s, s.Name+" stays in service: "+why)
	r.Cause, r.LacksRoom, r.RecheckAt = why, true, until
	return r, why != ""
}

func (p *podPlanner) stayAfterUndo(s *PodState) (Ruling, bool) {
	backoff := p.History.Backoffs.Failure
	if !backoff.Lasts(p.now) || !stillAnswers(&s.Verdict) {
		return Ruling{}, false
	}
	r := p.stayForCapacity(s, s.Name+" stays in service until "+formatClockTime(backoff.Until)+", because the last move made clients worse off")
	r.RecheckAt = backoff.Until
	return r, true
}
