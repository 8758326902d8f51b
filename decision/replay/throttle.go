package replay

import (
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// unthrottledPeriodAfterEvent is how long after an event the replay runs every decision of the
	// controller, before it starts to skip decisions again.
	unthrottledPeriodAfterEvent = 10 * time.Second
	// idleDecisionInterval is the time between two replayed decisions while nothing happens. A real
	// controller decides up to 50 times per second, because clients come and go. Replaying all those
	// decisions for one hour of a large installation would take minutes.
	idleDecisionInterval = time.Minute
)

// decisionThrottle speeds up a replay by skipping the controller's decisions while nothing happens.
type decisionThrottle struct {
	lastDecisionAt        time.Time
	lastEventAt           time.Time
	nextStateChangeAt     time.Time // when the next timeout changes a state, or zero if none is pending
	unhealthyObservations map[record.ObservationKey]bool
}

func newDecisionThrottle(began time.Time) *decisionThrottle {
	return &decisionThrottle{lastEventAt: began, unhealthyObservations: map[record.ObservationKey]bool{}}
}

// nextDecisionAt returns when to make a decision that is due at the given time. While nothing happens, it
// postpones the decision.
func (p *decisionThrottle) nextDecisionAt(due time.Time) time.Time {
	if due.Sub(p.lastEventAt) <= unthrottledPeriodAfterEvent {
		return due
	}
	return timing.Latest(due, timing.Earliest(p.lastDecisionAt.Add(idleDecisionInterval), p.nextStateChangeAt))
}

// noteInput records the time of an input that may change a state. It returns true if the input ends an idle
// period. The caller must then run a decision before applying the input, to record how many clients each
// pod had just before.
func (p *decisionThrottle) noteInput(now time.Time, in core.Input) (decideFirst bool) {
	if !p.canChangeState(in) {
		return false
	}
	decideFirst = now.Sub(p.lastEventAt) > unthrottledPeriodAfterEvent && now.Sub(p.lastDecisionAt) > time.Second
	p.lastEventAt = now
	return decideFirst
}

// canChangeState reports whether an input can lead to another state of a pod or a node.
func (p *decisionThrottle) canChangeState(in core.Input) bool {
	switch in := in.(type) {
	case core.ServerUpdate, core.EndpointSliceUpdate, core.EffectDone:
		return false
	case core.ObjectUpdate:
		return in.Presence != nil || in.Failover != nil || in.Deleted
	case core.ObservationUpdate:
		changed := in.Reset
		for key, o := range in.Put {
			bad := o.Result != wire.ProbeOK || o.Progress.State != "" || o.Pressure.Kind != "" || o.ObserverUnhealthyScore > 0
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
