package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// The values of Obstacle.Reason, besides verdict.BrakeTooFewHealthy and verdict.BrakePaused. The API has the same reasons.
const (
	ObstacleOnlyServer     = "OnlyServer"
	ObstacleNotRestartable = "NotRestartable"
	ObstacleRestartsUsedUp = "RestartsUsedUp"
	ObstacleNoHeadroom     = "NoHeadroom"
	ObstacleSlowAnswers    = "AnswerTimeTooShort"
)

// Obstacle is why Rollcall wouldn't handle the hang of a pod. The zero value means that it would.
type Obstacle struct {
	Reason string
	// Cause is a clause that the caller puts into a sentence. Fix is empty if the usual fix for the reason applies.
	Cause, Fix string
}

// Outlook says what would happen in the mode Automatic if a pod hung.
type Outlook struct {
	Obstacle Obstacle
	// NeedsRestart is the name of a pod that Rollcall can't take out of service, or "". If that pod hangs, only
	// a restart helps its clients.
	NeedsRestart string
	// Hangs is true if the pod in NeedsRestart hangs now.
	Hangs bool
}

// Forecast returns the Outlook for the pods of a Service. It ignores obstacles that last only as
// long as a rollout or a failover. It also returns no Obstacle for PodState.ServiceLacksAcceptingLabel. The caller
// reports that, because it knows the cause.
func Forecast(now time.Time, p Policy, pods []PodState) Outlook {
	p = p.withDefaults()
	f := newFleetState(p, pods, nil)
	settled := !slices.ContainsFunc(f.pods, func(s *PodState) bool {
		return s.BeingReplaced || s.Verdict.State.IsFailed() || s.OutOfService && !s.Drained
	})
	var hung, others []*PodState
	for _, s := range f.pods {
		switch {
		case !isManaged(s):
		case hangs(s) && f.cannotLeaveServiceNow(s):
			hung = append(hung, s)
		case s.ServiceLacksAcceptingLabel || settled && f.mustStayInService(s):
			others = append(others, s)
		}
	}
	o, staying := Outlook{Hangs: len(hung) > 0}, hung
	if !o.Hangs {
		staying = others
	}
	if len(staying) > 0 {
		o.NeedsRestart, o.Obstacle = staying[0].Name, f.restartObstacle(now, p, staying)
	}
	if o.Obstacle.Reason == "" && settled {
		o.Obstacle = f.limitObstacle(now, p)
	}
	return o
}

// restartObstacle returns why Rollcall wouldn't restart one of the pods that stay in service.
func (f *fleetState) restartObstacle(now time.Time, p Policy, staying []*PodState) Obstacle {
	for _, s := range staying {
		switch {
		case p.RestartOverloadedAfter > 0 && s.WhyNotReplaced != "":
			return Obstacle{Reason: ObstacleNotRestartable, Cause: fmt.Sprintf("only a restart could help %s, but %s", s.Name, s.WhyNotReplaced)}
		case p.RestartOverloadedAfter <= 0 && !s.ServiceLacksAcceptingLabel && f.mustStayInService(s):
			return Obstacle{Reason: ObstacleOnlyServer, Cause: "no other pod could take the clients of " + s.Name}
		}
	}
	if until := p.restartsUsedUpUntil(now); p.RestartOverloadedAfter > 0 && !until.IsZero() {
		return Obstacle{Reason: ObstacleRestartsUsedUp, Cause: fmt.Sprintf("it has reached its limit of restarts, %d per hour, until %s",
			p.maxRestarts(), formatClockTime(until))}
	}
	return Obstacle{}
}

// limitObstacle returns what would keep Rollcall from acting on the first failure. It asks the brake, and then podRules.
func (f *fleetState) limitObstacle(now time.Time, p Policy) Obstacle {
	if n := f.count(isRunning); n > 1 && p.MinHealthy != nil && n-1 < p.MinHealthy(n) {
		return Obstacle{
			Reason: verdict.BrakeTooFewHealthy,
			Cause:  fmt.Sprintf("%d of %d servers would be left, and failover stops below %d", n-1, n, p.MinHealthy(n)),
			Fix:    "Add pods, or lower servers.failover.minHealthy.",
		}
	}
	// Pods of the same kind get the same ruling.
	type kind struct {
		area                              routingArea
		isExempt, canReceive, cannotLeave bool
	}
	seen := map[kind]bool{}
	for _, s := range f.pods {
		k := kind{routingArea{s.RoutingNode, s.RoutingZone}, s.ExemptFromFailover, f.canReceive(s), f.mustStayInService(s)}
		if !isRunning(s) || s.Drained || seen[k] || k.cannotLeave && !k.isExempt {
			continue
		}
		seen[k] = true
		if o := f.obstacleFor(f.ruleOnImaginedHang(now, p, s), p, s); o.Reason != "" {
			return o
		}
	}
	return Obstacle{}
}

// ruleOnImaginedHang returns the ruling for a pod if it had hung for so long that every delay were over.
func (f *fleetState) ruleOnImaginedHang(now time.Time, p Policy, s *PodState) Ruling {
	hung, fleet := *s, *f
	hung.Verdict = verdict.Verdict{State: verdict.Overloaded, FailureProven: true, IsUnresponsive: true}
	hung.Move, hung.KeepsSessionsUntil = Move{}, time.Time{}
	if since := p.History.AnswersSlowSince; since.IsZero() || now.Sub(since) < verdict.AnswerTimeSettlePeriod {
		fleet.receiverCount = f.reachableCount // a slow moment is no obstacle
	}
	if f.canReceive(s) {
		fleet.receiverCount--
	}
	p.Mode = ModeAutomatic
	return (&podPlanner{fleetState: &fleet, now: now, policy: p}).rule(&hung)
}

// obstacleFor presents a ruling on a hung pod.
func (f *fleetState) obstacleFor(r Ruling, p Policy, s *PodState) Obstacle {
	switch {
	case r.Rule == RuleNotAllowed:
		return Obstacle{Reason: verdict.BrakePaused, Cause: s.Name + " is paused", Fix: "Remove the annotation rollcall.dev/paused from the pod, or from its node."}
	case r.Rule == RuleTooManyAreOut:
		return Obstacle{Reason: ObstacleNoHeadroom, Cause: r.Cause, Fix: "Remove the Failover of a drain, or raise servers.failover.maxServers."}
	case r.Rule == RuleNoReceiver:
		return Obstacle{
			Reason: ObstacleSlowAnswers,
			Cause:  fmt.Sprintf("the other servers take %v or more to answer, so they would receive no clients", f.slowAnswerThreshold),
		}
	case r.Rule == RulePeersAreTooBusy && p.RestartOverloadedAfter <= 0:
		return Obstacle{Reason: ObstacleNoHeadroom, Cause: r.Cause}
	}
	return Obstacle{}
}

// areAnswersSlow reports whether slow answers could keep the clients of a hung pod from moving. That is so if
// several pods are available, but fewer than two are fast enough to receive clients. One fast pod isn't enough,
// because it may be the pod that hangs.
func (f *fleetState) areAnswersSlow() bool { return f.receiverCount < 2 && f.count(f.isAvailable) > 1 }

// trackSlowAnswers notes since when the answers are slow, so that Forecast can ignore a slow moment.
func (p *podPlanner) trackSlowAnswers() {
	if !p.areAnswersSlow() {
		return
	}
	p.History.AnswersSlowSince = cmp.Or(p.policy.History.AnswersSlowSince, p.now)
	if at := p.History.AnswersSlowSince.Add(verdict.AnswerTimeSettlePeriod); p.now.Before(at) {
		p.recheckAt(at)
	}
}
