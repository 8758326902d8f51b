package replay

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// activeWindow is the time after an event in which the replay makes every decision when it is due.
	activeWindow = 10 * time.Second
	// idleDecisionInterval is the time between two decisions while nothing happens. A controller decides up to 50 times per second,
	// because clients come and go. That would take minutes to replay for an hour of a large installation.
	idleDecisionInterval = time.Minute
)

// decisionThrottle skips decisions that change nothing.
type decisionThrottle struct {
	lastDecisionAt        time.Time
	lastEventAt           time.Time
	nextStateChangeAt     time.Time // when time alone next changes a state. Zero: never
	unhealthyObservations map[record.ObservationKey]bool
}

func newDecisionThrottle(began time.Time) *decisionThrottle {
	return &decisionThrottle{lastEventAt: began, unhealthyObservations: map[record.ObservationKey]bool{}}
}

// nextDecisionAt returns when to make a decision that is due at the given time. While nothing happens, it
// postpones the decision.
func (p *decisionThrottle) nextDecisionAt(due time.Time) time.Time {
	if due.Sub(p.lastEventAt) <= activeWindow {
		return due
	}
	return timing.Latest(due, timing.Earliest(p.lastDecisionAt.Add(idleDecisionInterval), p.nextStateChangeAt))
}

// noteInput returns true if the core must decide before it applies the input, because the input ends an idle
// period. That decision records how many clients each server had just before.
func (p *decisionThrottle) noteInput(now time.Time, in core.Input) (decideFirst bool) {
	if !p.canChangeState(in) {
		return false
	}
	decideFirst = now.Sub(p.lastEventAt) > activeWindow && now.Sub(p.lastDecisionAt) > time.Second
	p.lastEventAt = now
	return decideFirst
}

// canChangeState reports whether an input can lead to another state of a server or a node.
func (p *decisionThrottle) canChangeState(in core.Input) bool {
	switch in := in.(type) {
	case core.ServerUpdate, core.EndpointSliceUpdate, core.EffectDone:
		return false
	case core.ObjectUpdate:
		return in.Presence != nil || in.Failover != nil || in.Deleted
	case core.ObservationUpdate:
		changed := in.Reset
		for key, o := range in.Put {
			bad := o.Result != wire.ProbeOK || o.Progress.State != "" || o.Pressure.Kind != "" || o.HealthPenalty > 0
			changed = changed || bad || p.unhealthyObservations[key]
			if bad {
				p.unhealthyObservations[key] = true
			} else {
				delete(p.unhealthyObservations, key)
			}
		}
		return changed
	}
	return true
}

// noteDecision records a decision, and whether it changed anything in the timeline.
func (p *decisionThrottle) noteDecision(now time.Time, d core.Decision, changed bool) {
	p.lastDecisionAt, p.nextStateChangeAt = now, d.JudgeResult.RequeueAt()
	if changed || slices.ContainsFunc(d.JudgeResult.Failovers, func(fo *v1alpha1.Failover) bool { return !failover.IsFinished(fo) }) {
		p.lastEventAt = now
	}
}
