package store

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reportEntry is one observation or suspicion from an agent's report. The store rewrites it in etcd only if a
// field other than boot, seq and encoded has changed.
type reportEntry struct {
	boot, seq int64  // the report's position among the agent's reports; a change doesn't cause a write
	encoded   string // the full record as JSON; a change doesn't cause a write

	state                            string // the probe result of a server, or the reported state of a node
	since                            time.Time
	node, zone                       string
	address, incarnation             string
	observerUnhealthy                bool // if true, the entry doesn't count as evidence
	responseMicros, queueDelayMicros int64
	connections                      int // -1: the number is unknown
	load                             int
	resourcePressure                 string
	progress                         wire.WorkProgress
	sweep                            wire.SweepReport
}

// differsFrom reports whether e must replace old in etcd. It needs no tolerance for small changes of times
// and counts, because agents repeat their last value until a change matters.
func (e reportEntry) differsFrom(old reportEntry) bool {
	sinceDiffers := !e.since.Equal(old.since)
	e.boot, e.seq, e.encoded, e.since = old.boot, old.seq, old.encoded, old.since
	return sinceDiffers || e != old
}

// reportEntriesByKey returns the entries of a report by their keys in etcd.
func reportEntriesByKey(r wire.AgentReport) (map[string]reportEntry, error) {
	if !areValidSegments(r.Node) {
		return nil, fmt.Errorf("node %q is empty or has a slash", r.Node)
	}
	entries := make(map[string]reportEntry, len(r.Observations)+len(r.Suspicions))
	add := func(key string, rec any, e reportEntry) error {
		value, err := json.Marshal(rec)
		if err != nil {
			return fmt.Errorf("encode: %w", err)
		}
		e.encoded = string(value)
		entries[key] = e
		return nil
	}
	for server, o := range r.Observations {
		if err := validateServerName(server); err != nil {
			return nil, err
		}
		rec := record.Observation{Observation: o, Node: r.Node, Zone: r.Zone, BootTime: r.BootTime, Seq: r.Seq, HealthPenalty: r.HealthPenalty}
		if err := add(observationEtcdKey(record.ObservationKey{Server: server, Observer: r.Node}), rec, observationEntry(rec)); err != nil {
			return nil, err
		}
	}
	for node, u := range r.Suspicions {
		if !areValidSegments(node) {
			return nil, fmt.Errorf("node %q is empty or has a slash", node)
		}
		rec := record.Suspicion{Suspicion: u, Zone: r.Zone, BootTime: r.BootTime, Seq: r.Seq, HealthPenalty: r.GossipHealthPenalty}
		if err := add(suspicionEtcdKey(record.SuspicionKey{Node: node, Reporter: r.Node}), rec, suspicionEntry(rec)); err != nil {
			return nil, err
		}
	}
	return entries, nil
}

func observationEntry(o record.Observation) reportEntry {
	connections := -1
	if o.Connections != nil {
		connections = *o.Connections
	}
	return reportEntry{
		boot: o.BootTime, seq: o.Seq, state: string(o.Result), since: o.Since, node: o.Node, zone: o.Zone,
		address: o.Address, incarnation: o.Incarnation, observerUnhealthy: o.HealthPenalty > 0,
		responseMicros: o.AnswerMicros, queueDelayMicros: o.QueueDelay, connections: connections, load: o.Load, resourcePressure: o.Pressure.Kind, progress: o.Progress,
	}
}

func suspicionEntry(u record.Suspicion) reportEntry {
	return reportEntry{boot: u.BootTime, seq: u.Seq, state: string(u.State), since: u.Since, zone: u.Zone, observerUnhealthy: u.HealthPenalty > 0, sweep: u.Sweep}
}
