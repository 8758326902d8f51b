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

// limitObstacle returns the setting that would keep Rollcall from acting on the first failure.
func (f *fleetState) limitObstacle(now time.Time, p Policy) Obstacle {
	if n := f.count(isRunning); n > 1 && p.MinHealthy != nil && n-1 < p.MinHealthy(n) {
		return Obstacle{
			Reason: verdict.BrakeTooFewHealthy,
			Cause:  fmt.Sprintf("%d of %d servers would be left, and failover stops below %d", n-1, n, p.MinHealthy(n)),
			Fix:    "Add pods, or lower servers.failover.minHealthy.",
		}
	}
	if i := slices.IndexFunc(f.pods, func(s *PodState) bool { return isRunning(s) && s.ExemptFromFailover }); i >= 0 {
		return Obstacle{Reason: verdict.BrakePaused, Cause: f.pods[i].Name + " is paused", Fix: "Remove the annotation rollcall.dev/paused from the pod, or from its node."}
	}
	if !slices.ContainsFunc(f.pods, func(s *PodState) bool { return isManaged(s) && !f.mustStayInService(s) }) {
		return Obstacle{} // the remaining limits apply only to moves
	}
	if allowed := p.maxOutOfService(len(f.pods)); p.MaxOutOfService != nil && f.outOfServiceCount >= allowed {
		return Obstacle{
			Reason: ObstacleNoHeadroom,
			Cause:  fmt.Sprintf("%d of at most %d servers are out of service already", f.outOfServiceCount, allowed),
			Fix:    "Remove the Failover of a drain, or raise servers.failover.maxServers.",
		}
	}
	if since := p.History.AnswersSlowSince; !since.IsZero() && now.Sub(since) >= verdict.AnswerTimeSettlePeriod && f.areAnswersSlow() {
		return Obstacle{
			Reason: ObstacleSlowAnswers,
			Cause:  fmt.Sprintf("the other servers take %v or more to answer, so they would receive no clients", f.slowAnswerThreshold),
		}
	}
	if p.MaxLoadPercent == 0 || p.RestartOverloadedAfter > 0 {
		return Obstacle{}
	}
	if why := f.overloadAfterAnyFailure(p); why != "" {
		return Obstacle{Reason: ObstacleNoHeadroom, Cause: why}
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
