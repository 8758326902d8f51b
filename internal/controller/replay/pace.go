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
	// attentive is the time after an event in which the replay makes every decision when it is due.
	attentive = 10 * time.Second
	// calm is the time between two decisions while nothing happens. A controller decides up to 50 times per second,
	// because clients come and go. That would take minutes to replay for an hour of a large installation.
	calm = time.Minute
)

// pace leaves out decisions that change nothing.
type pace struct {
	decided time.Time // the last decision
	active  time.Time // when something last happened
	planned time.Time // when a state changes even if nothing happens. Zero: none does
	against map[record.ObservationKey]bool
}

func newPace(began time.Time) *pace {
	return &pace{active: began, against: map[record.ObservationKey]bool{}}
}

// next returns when to make a decision that is due at the given time. While nothing happens, that is later.
func (p *pace) next(due time.Time) time.Time {
	if due.Sub(p.active) <= attentive {
		return due
	}
	return timing.Latest(due, timing.Earliest(p.decided.Add(calm), p.planned))
}

// take notes an input. It returns true if the core must decide before it takes the input, because something happens
// after a calm time. So the core knows how many clients each server had just before.
func (p *pace) take(now time.Time, in core.Input) (first bool) {
	if !p.matters(in) {
		return false
	}
	first = now.Sub(p.active) > attentive && now.Sub(p.decided) > time.Second
	p.active = now
	return first
}

// matters tells whether an input can lead to another state of a server or a node.
func (p *pace) matters(in core.Input) bool {
	switch in := in.(type) {
	case core.Servers, core.Slice, core.Done:
		return false
	case core.Object:
		return in.Presence != nil || in.Failover != nil || in.Deleted
	case core.Observations:
		news := in.Reset
		for key, o := range in.Put {
			bad := o.Result != wire.ProbeOK || o.Progress.State != "" || o.Pressure.Kind != "" || o.HealthPenalty > 0
			news = news || bad || p.against[key]
			if bad {
				p.against[key] = true
			} else {
				delete(p.against, key)
			}
		}
		return news
	}
	return true
}

// did notes a decision, and whether it changed anything that is in the story.
func (p *pace) did(now time.Time, d core.Decision, news bool) {
	p.decided, p.planned = now, d.Result.Next()
	if news || slices.ContainsFunc(d.Result.Failovers, func(fo *v1alpha1.Failover) bool { return !failover.Finished(fo) }) {
		p.active = now
	}
}
