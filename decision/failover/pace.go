package failover

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// adjustMoveRate recomputes how fast a running Failover moves clients, and to which pods. If either
// changes, it updates the directive in etcd.
func (s Step) adjustMoveRate(fo *v1alpha1.Failover, in StepInput) Step {
	if s.PutDirective != nil || !in.hasDirectiveOf(fo) || len(in.Plan.Pods) == 0 {
		return s
	}
	last := s.Progress.Pace
	// A previous leader wrote the directive, so this leader must read the current rate from there.
	if last.AdjustedAt.IsZero() {
		last = paceOf(in.Directive, in.Now)
	}
	move := plan.ActiveFailover{
		Name: fo.Name, Pod: fo.Namespace + "/" + fo.Spec.Server, Reason: string(fo.Spec.Reason),
		PendingClients: int(s.Status.Pending), Targets: last.Targets, Pace: last,
	}
	adjusted := plan.AdjustPace(in.Now, in.Plan.Policy, in.Plan.Brake, move, in.Plan.Pods, in.Plan.ActiveFailovers)
	// The time for which the move is held extends the Failover's timeout, but only if the server obeys the directive.
	if last.HoldReason != "" && in.Source.followsDirective(fo) {
		s.Progress.TotalHeldTime += adjusted.AdjustedAt.Sub(last.AdjustedAt)
	}
	s.Progress.Pace = adjusted
	s.Progress.trackSlowestRate(adjusted.Rate)
	s.RequeueAfter = min(s.RequeueAfter, adjusted.NextAdjustAt.Sub(in.Now))
	if adjusted.HoldReason != last.HoldReason {
		message := movingMessage
		if adjusted.HoldReason != "" {
			message = "Paused: " + adjusted.HoldReason + "."
		}
		s.setState(fo, in, v1alpha1.ReasonMoving, message)
	}
	if adjusted.Rate == last.Rate && slices.Equal(adjusted.Targets, last.Targets) {
		return s
	}
	put := *in.Directive
	put.ClientsPerSecond, put.Targets = adjusted.Rate, nil
	for _, t := range adjusted.Targets {
		put.Targets = append(put.Targets, record.MoveTarget{Server: t.Pod, Address: t.Address, Weight: t.Weight})
	}
	s.PutDirective, s.OnlyRateOrTargetsChanged = &put, true
	s.Status.Receivers = int32(len(put.Targets))
	return s
}

// paceOf returns the move rate and the target pods that a directive specifies.
func paceOf(d *record.Directive, at time.Time) plan.MovePace {
	p := plan.MovePace{Rate: d.ClientsPerSecond, DesiredRate: d.ClientsPerSecond, AdjustedAt: at}
	if p.Rate == 0 {
		p.HoldReason = "the previous controller paused it"
	}
	for _, t := range d.Targets {
		p.Targets = append(p.Targets, plan.MoveTarget{Pod: t.Server, Address: t.Address, Weight: t.Weight})
	}
	return p
}
