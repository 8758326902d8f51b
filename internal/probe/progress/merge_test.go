package progress

import (
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestMergeCombinesHealthCheckAndMetrics(t *testing.T) {
	now := time.Unix(1000, 0)
	busy := Work{State: Busy, Until: now.Add(time.Second)}
	stalled := Work{State: Stalled, Detail: "requests wait"}
	is := func(b wire.ProbeResult) wire.Observation {
		return wire.Observation{Result: b, Address: "10.0.0.1:9090", HasAnswered: true}
	}
	errors := is(wire.ProbeSlow)
	errors.Detail = wire.ErrorAnswerPrefix + "503"
	for name, c := range map[string]struct {
		health, metrics wire.Observation
		work            Work
		band            wire.ProbeResult
		says            wire.ProgressState
		detail          string
	}{
		"a server that stalls hangs":                     {is(wire.ProbeOK), is(wire.ProbeOK), stalled, wire.ProbeHung, wire.ProgressStalled, ""},
		"late answers of a busy server don't count":      {is(wire.ProbeSlow), is(wire.ProbeOK), busy, wire.ProbeOK, wire.ProgressBusy, ""},
		"missing answers of a busy server don't count":   {is(wire.ProbeHung), is(wire.ProbeOK), busy, wire.ProbeOK, wire.ProgressBusy, ""},
		"errors count even if the server makes progress": {errors, is(wire.ProbeOK), busy, wire.ProbeSlow, "", ""},
		"refused connections of a busy server count":     {is(wire.ProbeRefused), is(wire.ProbeOK), busy, wire.ProbeRefused, "", ""},
		"a process that has ended doesn't stall":         {is(wire.ProbeRefused), is(wire.ProbeRefused), stalled, wire.ProbeRefused, "", ""},
		"work that was done long ago doesn't count":      {is(wire.ProbeHung), is(wire.ProbeHung), Work{State: Busy, Until: now}, wire.ProbeHung, "", ""},
		"the health check of an idle server counts":      {is(wire.ProbeHung), is(wire.ProbeOK), Work{State: Idle}, wire.ProbeHung, "", ""},
		"the first metrics are still on their way":       {is(wire.ProbeOK), wire.Observation{}, Work{}, "", "", ""},
		"late answers wait for the first metrics":        {is(wire.ProbeSlow), wire.Observation{}, Work{}, "", "", ""},
		"the progress isn't known yet":                   {is(wire.ProbeOK), is(wire.ProbeOK), Work{}, "", "", ""},
		"nothing listens on the port of the metrics":     {is(wire.ProbeOK), is(wire.ProbeRefused), Work{}, wire.ProbeOK, wire.ProgressUnknown, "nothing listens on 10.0.0.1:9090"},
		"a firewall blocks the metrics":                  {is(wire.ProbeSlow), is(wire.ProbeUnreachable), Work{}, wire.ProbeSlow, wire.ProgressUnknown, "network policies"},
		"the metrics take forever":                       {is(wire.ProbeOK), is(wire.ProbeHung), Work{}, wire.ProbeOK, wire.ProgressUnknown, "shorter page"},
	} {
		o := Merge(c.health, c.metrics, c.work, now)
		if o.Result != c.band || o.Progress.State != c.says || !strings.Contains(o.Progress.Detail, c.detail) {
			t.Errorf("%s: %+v", name, o)
		}
	}
}

func TestServerThatNeverHadMetricsIsNotJudged(t *testing.T) {
	refused := wire.Observation{Result: wire.ProbeRefused, Address: "10.0.0.1:9090"}
	if o := Alone(refused); o.Result != wire.ProbeNotSent || !strings.Contains(o.Detail, "set servers.probe.progress.port") {
		t.Errorf("never had metrics: %+v", o)
	}
	refused.HasAnswered = true
	if o := Alone(refused); o.Result != wire.ProbeRefused {
		t.Errorf("had metrics before: %+v", o)
	}
}
