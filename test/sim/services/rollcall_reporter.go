package services

import (
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/report"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reporter carries the reports of an agent or a sampler to etcd.
type reporter struct {
	in        *installation
	name      string // of the observer
	collector *report.Collector
	last      wire.AgentReport
}

func newReporter(in *installation, name string) reporter {
	return reporter{in: in, name: name, collector: report.NewCollector()}
}

// reportChanges sends a report soon, if the collector has changes.
func (r *reporter) reportChanges() {
	if timing.TakeWake(r.collector.Changed()) {
		r.in.sim.after(report.ChangeCoalesceDelay, r.send)
	}
}

func (r *reporter) send() {
	next := wire.AgentReport{Seq: r.last.Seq + 1}
	changed, ok := r.collector.TakeReport(&next)
	if !ok {
		return
	}
	u := core.ObservationUpdate{Put: map[record.ObservationKey]record.Observation{}}
	for _, p := range r.in.sim.pods {
		key := record.ObservationKey{Pod: podKey(p), Observer: r.name}
		o, isObserved := next.Observations[key.Pod]
		if _, wasObserved := r.last.Observations[key.Pod]; wasObserved && !isObserved {
			u.Deleted = append(u.Deleted, key)
		} else if isObserved && changed[key.Pod] {
			u.Put[key] = record.Observation{Observation: o, Node: r.name, ObserverBootTime: 1, Seq: next.Seq}
		}
	}
	r.last = next
	r.in.sim.after(writeDelay, func() { r.in.controller.writeObservations(u) })
}
