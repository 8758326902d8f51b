package store

import (
	"encoding/json"
	"fmt"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reportEntry is one observation or suspicion from an agent's report. Entries share their records, so a record must not
// change.
type reportEntry struct {
	// Exactly one of the two records is set.
	observation *record.Observation
	suspicion   *record.Suspicion
	recordJSON  string // empty if the entry was read from etcd
}

// reportOrder returns the boot time and the sequence number that order the agent's reports.
func (e reportEntry) reportOrder() (bootTime, seq int64) {
	switch {
	case e.observation != nil:
		return e.observation.ObserverBootTime, e.observation.Seq
	case e.suspicion != nil:
		return e.suspicion.ReporterBootTime, e.suspicion.Seq
	}
	return 0, 0
}

// differsFrom reports whether e has changed enough to replace old, which has the same key, in etcd. A newer report
// alone doesn't count. Neither does the health score of an agent that stays unhealthy.
func (e reportEntry) differsFrom(old reportEntry) bool {
	if a, b := old.observation, e.observation; b != nil {
		return wire.ObservationNeedsWrite(a.Observation, b.Observation) || a.Node != b.Node || a.Zone != b.Zone ||
			(a.ObserverUnhealthyScore > 0) != (b.ObserverUnhealthyScore > 0)
	}
	a, b := old.suspicion, e.suspicion
	return wire.SuspicionNeedsWrite(a.Suspicion, b.Suspicion) || a.Zone != b.Zone ||
		(a.ReporterUnhealthyScore > 0) != (b.ReporterUnhealthyScore > 0)
}

// reportEntriesByKey returns the entries of a report by their keys in etcd.
func reportEntriesByKey(r wire.AgentReport) (map[string]reportEntry, error) {
	if !areValidKeySegments(r.Node) {
		return nil, fmt.Errorf("node %q is empty or has a slash", r.Node)
	}
	entries := make(map[string]reportEntry, len(r.Observations)+len(r.NodeSuspicions))
	add := func(key string, rec any, e reportEntry) error {
		value, err := json.Marshal(rec)
		if err != nil {
			return fmt.Errorf("encode: %w", err)
		}
		e.recordJSON = string(value)
		entries[key] = e
		return nil
	}
	for podName, o := range r.Observations {
		if err := validatePodName(podName); err != nil {
			return nil, err
		}
		rec := &record.Observation{Observation: o, Node: r.Node, Zone: r.Zone, ObserverBootTime: r.BootTime, Seq: r.Seq, ObserverUnhealthyScore: r.UnhealthyScore}
		if err := add(observationEtcdKey(record.ObservationKey{Pod: podName, Observer: r.Node}), rec, reportEntry{observation: rec}); err != nil {
			return nil, err
		}
	}
	for node, u := range r.NodeSuspicions {
		if !areValidKeySegments(node) {
			return nil, fmt.Errorf("node %q is empty or has a slash", node)
		}
		rec := &record.Suspicion{Suspicion: u, Zone: r.Zone, ReporterBootTime: r.BootTime, Seq: r.Seq, ReporterUnhealthyScore: r.GossipUnhealthyScore}
		if err := add(suspicionEtcdKey(record.SuspicionKey{Node: node, Reporter: r.Node}), rec, reportEntry{suspicion: rec}); err != nil {
			return nil, err
		}
	}
	return entries, nil
}
