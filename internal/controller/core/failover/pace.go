package failover

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// pace adapts the rate and the receivers of a Failover in progress.
func (s Step) pace(fo *v1alpha1.Failover, f Facts) Step {
	if s.Put != nil || !f.directs(fo) || len(f.Plan.Fleet) == 0 {
		return s
	}
	last := s.Memory.Pace
	if last.AdjustedAt.IsZero() { // another leader wrote the directive
		last = paceOf(f.Directive, f.Now)
	}
	move := plan.ActiveFailover{
		Name: fo.Name, Server: fo.Namespace + "/" + fo.Spec.Server, Reason: string(fo.Spec.Reason),
		PendingClients: int(s.Status.Pending), Targets: last.Targets, Pace: last,
	}
	now := plan.AdjustPace(f.Now, f.Plan.Policy, f.Plan.Brake, move, f.Plan.Fleet, f.Plan.Active)
	if last.PauseReason != "" && f.obeyed(fo) { // if the server doesn't obey, its clients leave on their own during a pause, too
		s.Memory.Stood += now.AdjustedAt.Sub(last.AdjustedAt)
	}
	s.Memory.Pace = now
	s.Memory.slow(now.Rate)
	s.After = min(s.After, now.NextAdjustAt.Sub(f.Now))
	if now.PauseReason != last.PauseReason {
		message := movingMessage
		if now.PauseReason != "" {
			message = "Paused: " + now.PauseReason + "."
		}
		s.state(fo, f, v1alpha1.ReasonMoving, message)
	}
	if now.Rate == last.Rate && slices.Equal(now.Targets, last.Targets) {
		return s
	}
	put := *f.Directive
	put.Rate, put.Targets = now.Rate, nil
	for _, t := range now.Targets {
		put.Targets = append(put.Targets, record.MoveTarget{Server: t.Server, Address: t.Address, Weight: t.Weight})
	}
	s.Put, s.Paced = &put, true
	s.Status.Receivers = int32(len(put.Targets))
	return s
}

// paceOf reads the rate and the receivers of a directive.
func paceOf(d *record.Directive, at time.Time) plan.MovePace {
	p := plan.MovePace{Rate: d.Rate, DesiredRate: d.Rate, AdjustedAt: at}
	if p.Rate == 0 {
		p.PauseReason = "the previous controller paused it"
	}
	for _, t := range d.Targets {
		p.Targets = append(p.Targets, plan.MoveTarget{Server: t.Server, Address: t.Address, Weight: t.Weight})
	}
	return p
}
