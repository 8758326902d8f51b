package store

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// entry is one observation or suspicion. The store writes it to etcd if one of the fields below
// value has changed.
type entry struct {
	boot, seq int64  // order the reports of an agent, and don't cause a write
	value     string // the full record as JSON; a change only here isn't written

	state                string // the wire.ProbeResult of a server, or the wire.NodeState of a node
	since                time.Time
	node, zone           string
	address, incarnation string
	unwell               bool // the observer itself has problems, so its report doesn't count
	answer, queueDelay   int64
	connections          int // -1: unknown
	load                 int
	strain               string
	progress             wire.WorkProgress
	sweep                wire.SweepReport
}

// differs reports whether e must replace old in etcd. Small changes of times and counts never
// get here: agents repeat their last value until the change matters.
func (e entry) differs(old entry) bool {
	sinceDiffers := !e.since.Equal(old.since)
	e.boot, e.seq, e.value, e.since = old.boot, old.seq, old.value, old.since
	return sinceDiffers || e != old
}

// entriesOf returns the entries of a report by their keys in etcd.
func entriesOf(r wire.AgentReport) (map[string]entry, error) {
	if !segments(r.Node) {
		return nil, fmt.Errorf("node %q is empty or has a slash", r.Node)
	}
	entries := make(map[string]entry, len(r.Observations)+len(r.Suspicions))
	add := func(key string, rec any, e entry) error {
		value, err := json.Marshal(rec)
		if err != nil {
			return fmt.Errorf("encode: %w", err)
		}
		e.value = string(value)
		entries[key] = e
		return nil
	}
	for server, o := range r.Observations {
		if err := validServer(server); err != nil {
			return nil, err
		}
		rec := record.Observation{Observation: o, Node: r.Node, Zone: r.Zone, BootTime: r.BootTime, Seq: r.Seq, HealthPenalty: r.HealthPenalty}
		if err := add(observationPath(record.ObservationKey{Server: server, Observer: r.Node}), rec, observationEntry(rec)); err != nil {
			return nil, err
		}
	}
	for node, u := range r.Suspicions {
		if !segments(node) {
			return nil, fmt.Errorf("node %q is empty or has a slash", node)
		}
		rec := record.Suspicion{Suspicion: u, Zone: r.Zone, BootTime: r.BootTime, Seq: r.Seq, HealthPenalty: r.GossipHealthPenalty}
		if err := add(suspicionPath(record.SuspicionKey{Node: node, Reporter: r.Node}), rec, suspicionEntry(rec)); err != nil {
			return nil, err
		}
	}
	return entries, nil
}

func observationEntry(o record.Observation) entry {
	connections := -1
	if o.Connections != nil {
		connections = *o.Connections
	}
	return entry{
		boot: o.BootTime, seq: o.Seq, state: string(o.Result), since: o.Since, node: o.Node, zone: o.Zone,
		address: o.Address, incarnation: o.Incarnation, unwell: o.HealthPenalty > 0,
		answer: o.AnswerMicros, queueDelay: o.QueueDelay, connections: connections, load: o.Load, strain: o.Pressure.Kind, progress: o.Progress,
	}
}

func suspicionEntry(u record.Suspicion) entry {
	return entry{boot: u.BootTime, seq: u.Seq, state: string(u.State), since: u.Since, zone: u.Zone, unwell: u.HealthPenalty > 0, sweep: u.Sweep}
}
