package store

import (
	"slices"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/internal/wire/wiretest"
)

func TestPutReportStoresNewestReport(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	raw := etcd.Client()
	// Two servers, through which the same agent reports.
	a, b := openStore(t, etcd.Endpoints()), openStore(t, etcd.Endpoints())
	put := func(t *testing.T, s *testStore, r wire.AgentReport) {
		t.Helper()
		if err := s.PutAgentReport(s.ctx, r); err != nil {
			t.Fatal(err)
		}
	}
	path := func(server, node string) string {
		return observationEtcdKey(record.ObservationKey{Pod: server, Observer: node})
	}
	stored := func(t *testing.T, key string) (record.Observation, int64) {
		t.Helper()
		kvs := must(raw.Get(a.ctx, key))(t).Kvs
		if len(kvs) == 0 {
			return record.Observation{}, 0
		}
		o, _ := decodeRecord[record.Observation](a.Store, kindObservation, kvs[0])
		return o, kvs[0].ModRevision
	}
	expect := func(t *testing.T, node string, result wire.ProbeResult, seq int64) {
		t.Helper()
		if o, _ := stored(t, path(serverA, node)); o.Result != result || o.Seq != seq {
			t.Errorf("etcd holds %q from report %d, want %q from report %d", o.Result, o.Seq, result, seq)
		}
	}

	for i, c := range []struct {
		name string
		run  func(t *testing.T, node string)
	}{
		{"only changes are written", func(t *testing.T, node string) {
			put(t, a, newReport(node, 1, wire.ProbeOK))
			_, before := stored(t, path(serverA, node))
			put(t, a, newReport(node, 2, wire.ProbeOK))
			if _, after := stored(t, path(serverA, node)); after != before {
				t.Error("an unchanged observation was written again")
			}
			put(t, a, newReport(node, 3, wire.ProbeHung))
			expect(t, node, wire.ProbeHung, 3)
		}},
		{"an older report does not overwrite a newer one that came through another server", func(t *testing.T, node string) {
			put(t, a, newReport(node, 6, wire.ProbeOK))
			put(t, b, newReport(node, 5, wire.ProbeHung))
			expect(t, node, wire.ProbeOK, 6)
		}},
		{"an older report through the same server is dropped", func(t *testing.T, node string) {
			put(t, a, newReport(node, 6, wire.ProbeOK))
			put(t, a, newReport(node, 5, wire.ProbeHung))
			expect(t, node, wire.ProbeOK, 6)
		}},
		{"a report after an agent's restart is newer, whatever its sequence number", func(t *testing.T, node string) {
			put(t, a, newReport(node, 9, wire.ProbeHung))
			restarted := newReport(node, 1, wire.ProbeOK)
			restarted.BootTime = 2
			put(t, b, restarted)
			expect(t, node, wire.ProbeOK, 1)
			put(t, a, newReport(node, 10, wire.ProbeHung)) // a late report from before the agent's restart
			expect(t, node, wire.ProbeOK, 1)
		}},
		{"a report after an agent's restart is newer, even if the node's clock was set back", func(t *testing.T, node string) {
			ahead, restarted := newReport(node, 9, wire.ProbeHung), newReport(node, 1, wire.ProbeOK)
			ahead.BootTime, restarted.BootTime = time.Now().Add(2*time.Hour).UnixNano(), time.Now().UnixNano()
			put(t, a, ahead)
			put(t, b, ahead)
			put(t, b, restarted)
			expect(t, node, wire.ProbeOK, 1)
			waitUntil(t, "the other server has forgotten the agent's earlier start time, which is in the future", func() bool {
				a.agentReports.mu.Lock()
				defer a.agentReports.mu.Unlock()
				return a.agentReports.lastReportByAgent[node] == nil
			})
		}},
		{"observations missing from the next report are deleted, those of other agents aren't", func(t *testing.T, node string) {
			r := newReport(node, 1, wire.ProbeOK)
			r.Observations[serverB] = wire.Observation{Result: wire.ProbeSlow}
			r.NodeSuspicions = map[string]wire.Suspicion{"n9": {State: wire.NodeDead}}
			put(t, a, r)
			put(t, b, newReport(node+"-other", 1, wire.ProbeOK))
			put(t, b, newReport(node, 2, wire.ProbeOK))
			exists := func(key string) bool { return len(must(raw.Get(a.ctx, key))(t).Kvs) > 0 }
			// The other server learns of the old observations through its watch.
			waitUntil(t, "the agent's missing observations are deleted", func() bool {
				return !exists(path(serverB, node)) && !exists(suspicionEtcdKey(record.SuspicionKey{Node: "n9", Reporter: node}))
			})
			if !exists(path(serverA, node)) || !exists(path(serverA, node+"-other")) {
				t.Error("other observations were deleted too")
			}
		}},
		{"an older report that was written after a deletion is deleted", func(t *testing.T, node string) {
			put(t, a, newReport(node, 1, wire.ProbeOK))
			empty := newReport(node, 3, wire.ProbeOK)
			empty.Observations = nil
			put(t, a, empty)
			put(t, b, newReport(node, 2, wire.ProbeHung))
			waitUntil(t, "the older observation is deleted", func() bool {
				_, rev := stored(t, path(serverA, node))
				return rev == 0
			})
		}},
		{"an older report is corrected, even if the newer one wasn't written for lack of changes", func(t *testing.T, node string) {
			put(t, a, newReport(node, 1, wire.ProbeOK))
			put(t, a, newReport(node, 7, wire.ProbeOK)) // changes nothing, so it isn't written
			put(t, b, newReport(node, 5, wire.ProbeHung))
			waitUntil(t, "the newer observation is written", func() bool {
				o, _ := stored(t, path(serverA, node))
				return o.Result == wire.ProbeOK && o.Seq == 7
			})
		}},
		{"an observation that another program deletes is written again", func(t *testing.T, node string) {
			put(t, a, newReport(node, 1, wire.ProbeOK))
			must(raw.Delete(a.ctx, path(serverA, node)))(t)
			waitUntil(t, "the observation is written again", func() bool {
				_, rev := stored(t, path(serverA, node))
				return rev > 0
			})
		}},
		{"an observation that can't be read is replaced", func(t *testing.T, node string) {
			must(raw.Put(a.ctx, path(serverA, node), "not ours"))(t)
			put(t, a, newReport(node, 1, wire.ProbeOK))
			expect(t, node, wire.ProbeOK, 1)
		}},
		{"observations are written again after their lease is revoked", func(t *testing.T, node string) {
			put(t, a, newReport(node, 1, wire.ProbeOK))
			kv := must(raw.Get(a.ctx, path(serverA, node)))(t).Kvs[0]
			must(raw.Revoke(a.ctx, clientv3.LeaseID(kv.Lease)))(t)
			waitUntil(t, "the observation is written again", func() bool {
				_, rev := stored(t, path(serverA, node))
				return rev > 0
			})
		}},
		{"names that can't be part of a key are refused", func(t *testing.T, node string) {
			bad := newReport(node, 1, wire.ProbeOK)
			bad.Observations["no-namespace"] = wire.Observation{}
			for _, r := range []wire.AgentReport{bad, newReport("", 1, wire.ProbeOK), newReport("a/b", 1, wire.ProbeOK)} {
				if err := a.PutAgentReport(a.ctx, r); err == nil {
					t.Errorf("accepted %+v", r)
				}
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(t, "node-"+strconv.Itoa(i)) })
	}
}

// An agent whose process stalled probes a node again before it reports the node. So its reports about
// nodes still count. Otherwise Rollcall would detect a dead machine seconds later, just when all machines are
// busy.
func TestReportAboutNodeCountsAfterStall(t *testing.T) {
	for what, r := range map[string]wire.AgentReport{
		"after a stall":                 {UnhealthyScore: 1},
		"with gossip that arrives late": {UnhealthyScore: 1, GossipUnhealthyScore: 1},
	} {
		r.Node = "n"
		r.Observations = map[string]wire.Observation{serverA: {Result: wire.ProbeHung}}
		r.NodeSuspicions = map[string]wire.Suspicion{"m": {State: wire.NodeDead}}
		entries := must(reportEntriesByKey(r))(t)
		if entries[observationEtcdKey(record.ObservationKey{Pod: serverA, Observer: "n"})].observation.ObserverUnhealthyScore == 0 {
			t.Errorf("%s: an observation of the agent counts, want it to be ignored", what)
		}
		if got, want := entries[suspicionEtcdKey(record.SuspicionKey{Node: "m", Reporter: "n"})].suspicion.ReporterUnhealthyScore > 0, r.GossipUnhealthyScore > 0; got != want {
			t.Errorf("%s: the agent's report about a node is ignored: %v, want %v", what, got, want)
		}
	}
}

func TestOnlyRelevantChangesOfReportAreWritten(t *testing.T) {
	base := wire.AgentReport{Node: "n", BootTime: 1, Seq: 1, Observations: map[string]wire.Observation{
		serverA: {Result: wire.ProbeOK, Address: "a:1", Incarnation: "1", AnswerTimeMicros: 900, QueueDelayMicros: 20, Detail: "fine"},
	}}
	for _, c := range []struct {
		name   string
		change func(r *wire.AgentReport, o *wire.Observation)
		want   bool
	}{
		{"only the sequence number", func(r *wire.AgentReport, _ *wire.Observation) { r.Seq++ }, false},
		{"the details of the observation", func(_ *wire.AgentReport, o *wire.Observation) { o.Detail = "still fine" }, false},
		{"the answer time", func(_ *wire.AgentReport, o *wire.Observation) { o.AnswerTimeMicros = 400_000 }, true},
		{"the queue delay", func(_ *wire.AgentReport, o *wire.Observation) { o.QueueDelayMicros = 19 }, true},
		{"the band", func(_ *wire.AgentReport, o *wire.Observation) { o.Result = wire.ProbeSlow }, true},
		{"the start of the band", func(_ *wire.AgentReport, o *wire.Observation) { o.Since = time.Unix(5, 0) }, true},
		{"the number of connections", func(_ *wire.AgentReport, o *wire.Observation) { o.Connections = new(int) }, true},
		{"the number of unmovable connections", func(_ *wire.AgentReport, o *wire.Observation) { o.UnmovableConnections = 3 }, true},
		{"the number of busy connections", func(_ *wire.AgentReport, o *wire.Observation) { o.BusyConnections = 3 }, true},
		{"the load", func(_ *wire.AgentReport, o *wire.Observation) { o.Load = 60 }, true},
		{"the kind of strain", func(_ *wire.AgentReport, o *wire.Observation) { o.Pressure.Kind = "throttled" }, true},
		{"the details of the strain", func(_ *wire.AgentReport, o *wire.Observation) { o.Pressure.Detail = "throttled 90 %" }, false},
		{"the incarnation", func(_ *wire.AgentReport, o *wire.Observation) { o.Incarnation = "2" }, true},
		{"the observer's own health", func(r *wire.AgentReport, _ *wire.Observation) { r.UnhealthyScore = 1 }, true},
		{"the observer's zone", func(r *wire.AgentReport, _ *wire.Observation) { r.Zone = "z2" }, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			changed, o := base, base.Observations[serverA]
			c.change(&changed, &o)
			changed.Observations = map[string]wire.Observation{serverA: o}
			key := observationEtcdKey(record.ObservationKey{Pod: serverA, Observer: "n"})
			before, after := must(reportEntriesByKey(base))(t)[key], must(reportEntriesByKey(changed))(t)[key]
			if got := after.differsFrom(before); got != c.want {
				t.Errorf("worth writing: %v, want %v", got, c.want)
			}
		})
	}
}

func TestEachFieldOfARecordCausesAWriteOrIsIgnored(t *testing.T) {
	check := func(field string, isWritten bool, ignored ...string) {
		t.Helper()
		if isIgnored := slices.Contains(ignored, field); isWritten == isIgnored {
			t.Errorf("a change of %s is written: %v, but the field is listed as ignored: %v", field, isWritten, isIgnored)
		}
	}
	for field, o := range wiretest.ChangeEachField(t, record.Observation{}) {
		if o.Observation == (wire.Observation{}) { // package wire tests the other fields
			check(field, reportEntry{observation: &o}.differsFrom(reportEntry{observation: &record.Observation{}}), "ObserverBootTime", "Seq")
		}
	}
	for field, s := range wiretest.ChangeEachField(t, record.Suspicion{}) {
		check(field, reportEntry{suspicion: &s}.differsFrom(reportEntry{suspicion: &record.Suspicion{}}), "ReporterBootTime", "Seq", "Detail")
	}
}
