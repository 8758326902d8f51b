package progress

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestMergeCombinesHealthCheckAndMetrics(t *testing.T) {
	now := time.Unix(1000, 0)
	busy := WorkStatus{State: WorkBusy, BusyUntil: now.Add(time.Second)}
	stalled := WorkStatus{State: WorkStalled, Detail: "requests wait"}
	observed := func(b wire.ProbeResult) wire.Observation {
		return wire.Observation{Result: b, Address: "10.0.0.1:9090", PodHasAnswered: true}
	}
	withErrors := observed(wire.ProbeSlow)
	withErrors.Detail = wire.ErrorAnswerPrefix + "503"
	for name, c := range map[string]struct {
		health, metrics wire.Observation
		work            WorkStatus
		wantResult      wire.ProbeResult
		wantProgress    wire.ProgressState
		detail          string
	}{
		"a server that stalls hangs":                     {observed(wire.ProbeOK), observed(wire.ProbeOK), stalled, wire.ProbeHung, wire.ProgressStalled, ""},
		"late answers of a busy server don't count":      {observed(wire.ProbeSlow), observed(wire.ProbeOK), busy, wire.ProbeOK, wire.ProgressBusy, ""},
		"missing answers of a busy server don't count":   {observed(wire.ProbeHung), observed(wire.ProbeOK), busy, wire.ProbeOK, wire.ProgressBusy, ""},
		"errors count even if the server makes progress": {withErrors, observed(wire.ProbeOK), busy, wire.ProbeSlow, "", ""},
		"refused connections of a busy server count":     {observed(wire.ProbeRefused), observed(wire.ProbeOK), busy, wire.ProbeRefused, "", ""},
		"a process that has ended doesn't stall":         {observed(wire.ProbeRefused), observed(wire.ProbeRefused), stalled, wire.ProbeRefused, "", ""},
		"work that was done long ago doesn't count":      {observed(wire.ProbeHung), observed(wire.ProbeHung), WorkStatus{State: WorkBusy, BusyUntil: now}, wire.ProbeHung, "", ""},
		"the health check of an idle server counts":      {observed(wire.ProbeHung), observed(wire.ProbeOK), WorkStatus{State: WorkIdle}, wire.ProbeHung, "", ""},
		"the first metrics are still on their way":       {observed(wire.ProbeOK), wire.Observation{}, WorkStatus{}, "", "", ""},
		"late answers wait for the first metrics":        {observed(wire.ProbeSlow), wire.Observation{}, WorkStatus{}, "", "", ""},
		"the progress isn't known yet":                   {observed(wire.ProbeOK), observed(wire.ProbeOK), WorkStatus{}, "", "", ""},
		"nothing listens on the port of the metrics":     {observed(wire.ProbeOK), observed(wire.ProbeRefused), WorkStatus{}, wire.ProbeOK, wire.ProgressUnknown, "nothing listens on 10.0.0.1:9090"},
		"a firewall blocks the metrics":                  {observed(wire.ProbeSlow), observed(wire.ProbeUnreachable), WorkStatus{}, wire.ProbeSlow, wire.ProgressUnknown, "network policies"},
		"the metrics take forever":                       {observed(wire.ProbeOK), observed(wire.ProbeHung), WorkStatus{}, wire.ProbeOK, wire.ProgressUnknown, "shorter page"},
	} {
		o := Merge(c.health, c.metrics, c.work, now)
		if o.Result != c.wantResult || o.Progress.State != c.wantProgress || !strings.Contains(o.Progress.Detail, c.detail) {
			t.Errorf("%s: %+v", name, o)
		}
	}
}

func TestPodThatNeverHadMetricsIsNotJudged(t *testing.T) {
	refused := wire.Observation{Result: wire.ProbeRefused, Address: "10.0.0.1:9090"}
	if o := ObservationFromScrapes(refused); o.Result != wire.ProbeMisconfigured || !strings.Contains(o.Detail, "set servers.probe.progress.port") {
		t.Errorf("never had metrics: %+v", o)
	}
	refused.PodHasAnswered = true
	if o := ObservationFromScrapes(refused); o.Result != wire.ProbeRefused {
		t.Errorf("had metrics before: %+v", o)
	}
}

func TestOnlyAPodThatPassesItsHealthCheckMayHaveStaleGauges(t *testing.T) {
	for name, c := range map[string]struct {
		health           wire.ProbeResult
		mayBeStale, want bool
	}{
		"an engine that answers":        {wire.ProbeOK, true, true},
		"an engine that doesn't answer": {wire.ProbeHung, true, false},
		"a server with exact gauges":    {wire.ProbeOK, false, false},
	} {
		d := StallDetector{StalledAfter: time.Minute, GaugesMayBeStale: c.mayBeStale}
		var work WorkStatus
		for _, at := range []time.Time{testStart, testStart.Add(time.Minute)} {
			work, _ = d.JudgeQueues(map[string]MetricsReading{"": {1, 5, 5}}, at, at)
		}
		got := Merge(wire.Observation{Result: c.health}, wire.Observation{Result: wire.ProbeOK}, work, testStart)
		if got.Result != wire.ProbeHung || got.Progress.GaugesMayBeStale != c.want || c.want && got.Progress.StalledAfterMillis != 60_000 {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
