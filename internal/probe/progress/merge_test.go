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
	is := func(b wire.Band) wire.Observation {
		return wire.Observation{Band: b, Address: "10.0.0.1:9090", Answered: true}
	}
	errors := is(wire.BandSlow)
	errors.Detail = wire.AnswersError + "503"
	for name, c := range map[string]struct {
		health, metrics wire.Observation
		work            Work
		band            wire.Band
		says            wire.ProgressWord
		detail          string
	}{
		"a server that stalls hangs":                     {is(wire.BandOK), is(wire.BandOK), stalled, wire.BandHung, wire.ProgressStalled, ""},
		"late answers of a busy server don't count":      {is(wire.BandSlow), is(wire.BandOK), busy, wire.BandOK, wire.ProgressBusy, ""},
		"missing answers of a busy server don't count":   {is(wire.BandHung), is(wire.BandOK), busy, wire.BandOK, wire.ProgressBusy, ""},
		"errors count even if the server makes progress": {errors, is(wire.BandOK), busy, wire.BandSlow, "", ""},
		"refused connections of a busy server count":     {is(wire.BandRefused), is(wire.BandOK), busy, wire.BandRefused, "", ""},
		"a process that has ended doesn't stall":         {is(wire.BandRefused), is(wire.BandRefused), stalled, wire.BandRefused, "", ""},
		"work that was done long ago doesn't count":      {is(wire.BandHung), is(wire.BandHung), Work{State: Busy, Until: now}, wire.BandHung, "", ""},
		"the health check of an idle server counts":      {is(wire.BandHung), is(wire.BandOK), Work{State: Idle}, wire.BandHung, "", ""},
		"the first metrics are still on their way":       {is(wire.BandOK), wire.Observation{}, Work{}, "", "", ""},
		"late answers wait for the first metrics":        {is(wire.BandSlow), wire.Observation{}, Work{}, "", "", ""},
		"the progress isn't known yet":                   {is(wire.BandOK), is(wire.BandOK), Work{}, "", "", ""},
		"nothing listens on the port of the metrics":     {is(wire.BandOK), is(wire.BandRefused), Work{}, wire.BandOK, wire.ProgressUnknown, "nothing listens on 10.0.0.1:9090"},
		"a firewall blocks the metrics":                  {is(wire.BandSlow), is(wire.BandUnreachable), Work{}, wire.BandSlow, wire.ProgressUnknown, "network policies"},
		"the metrics take forever":                       {is(wire.BandOK), is(wire.BandHung), Work{}, wire.BandOK, wire.ProgressUnknown, "shorter page"},
	} {
		o := Merge(c.health, c.metrics, c.work, now)
		if o.Band != c.band || o.Progress.Says != c.says || !strings.Contains(o.Progress.Detail, c.detail) {
			t.Errorf("%s: %+v", name, o)
		}
	}
}

func TestServerThatNeverHadMetricsIsNotJudged(t *testing.T) {
	refused := wire.Observation{Band: wire.BandRefused, Address: "10.0.0.1:9090"}
	if o := Alone(refused); o.Band != wire.BandUnasked || !strings.Contains(o.Detail, "set servers.probe.progress.port") {
		t.Errorf("never had metrics: %+v", o)
	}
	refused.Answered = true
	if o := Alone(refused); o.Band != wire.BandRefused {
		t.Errorf("had metrics before: %+v", o)
	}
}
