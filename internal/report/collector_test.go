package report

import (
	"slices"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestCollectorReportsOnlyRelevantChanges(t *testing.T) {
	const limit = 500 * time.Millisecond
	base := wire.Observation{Result: wire.ProbeOK, Address: "10.0.0.1:1883", Incarnation: "a.1", AnswerTimeMicros: 900, QueueDelayMicros: 100}
	modified := func(change func(*wire.Observation)) wire.Observation {
		o := base
		change(&o)
		return o
	}
	for name, c := range map[string]struct {
		change func(*Collector)
		want   bool
	}{
		"the same again": {func(b *Collector) { b.SetObservation("s", limit, base) }, false},
		"another answer time": {func(b *Collector) {
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.AnswerTimeMicros = 49_999 }))
		}, false},
		"an answer time that has doubled": {func(b *Collector) {
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.AnswerTimeMicros = 50_000 }))
		}, true},
		"an answer in half the limit": {func(b *Collector) {
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.AnswerTimeMicros = 250_000 }))
		}, true},
		"another queue delay": {func(b *Collector) {
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.QueueDelayMicros = 499_999 }))
		}, false},
		"a queue delay over the limit": {func(b *Collector) {
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.QueueDelayMicros = 500_000 }))
		}, true},
		"another band": {func(b *Collector) {
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.Result = wire.ProbeHung }))
		}, true},
		"errors instead of late answers": {func(b *Collector) {
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.Result, o.Detail = wire.ProbeSlow, "late" }))
			b.TakeReport(&wire.AgentReport{})
			<-b.changed
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.Result, o.Detail = wire.ProbeSlow, wire.ErrorAnswerPrefix+"503" }))
		}, true},
		"another incarnation": {func(b *Collector) {
			b.SetObservation("s", limit, modified(func(o *wire.Observation) { o.Incarnation = "b.2" }))
		}, true},
		"another server":               {func(b *Collector) { b.SetObservation("t", limit, base) }, true},
		"a server forgotten":           {func(b *Collector) { b.RemovePod("s") }, true},
		"an unknown server forgotten":  {func(b *Collector) { b.RemovePod("t") }, false},
		"the same report about a node": {func(b *Collector) { b.SetSuspicion("n", wire.Suspicion{State: wire.NodeAlive, Detail: "still"}) }, false},
		"another report about a node":  {func(b *Collector) { b.SetSuspicion("n", wire.Suspicion{State: wire.NodeDead}) }, true},
		"a node forgotten":             {func(b *Collector) { b.RemoveNode("n") }, true},
		"an unknown node forgotten":    {func(b *Collector) { b.RemoveNode("m") }, false},
		"health as it was":             {func(b *Collector) { b.SetObserverHealthScore(0) }, false},
		"illness":                      {func(b *Collector) { b.SetObserverHealthScore(2) }, true},
		"bad hearing":                  {func(b *Collector) { b.SetGossipHealthScore(2) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			b := NewCollector()
			b.SetObservation("s", limit, base)
			b.SetSuspicion("n", wire.Suspicion{State: wire.NodeAlive})
			var r wire.AgentReport
			if _, ok := b.TakeReport(&r); !ok {
				t.Fatal("the first observations are no news")
			}
			<-b.changed
			c.change(b)
			_, got := b.TakeReport(&r)
			if got != c.want {
				t.Errorf("news: %v, want %v", got, c.want)
			}
			if woken := len(b.changed) > 0; woken != c.want {
				t.Errorf("woken: %v, want %v", woken, c.want)
			}
		})
	}
}

// After a slow period, the median response time falls slowly. If the Collector kept the last high value, the
// server would never get clients again.
func TestCollectorReportsPodThatAnswersInTimeAgain(t *testing.T) {
	b := NewCollector()
	var reported []int64
	for _, answer := range []int64{900, 600_000, 260_000, 130_000, 120_000, 900, 240_000} {
		result := wire.ProbeOK
		if answer > 500_000 {
			result = wire.ProbeSlow
		}
		b.SetObservation("s", 500*time.Millisecond, wire.Observation{Result: result, AnswerTimeMicros: answer})
		var r wire.AgentReport
		if _, ok := b.TakeReport(&r); ok {
			reported = append(reported, r.Observations["s"].AnswerTimeMicros)
		}
	}
	if want := []int64{900, 600_000, 260_000, 120_000, 900, 240_000}; !slices.Equal(reported, want) {
		t.Errorf("got reports %v, want %v", reported, want)
	}
}

// A pod that was reported as late stays suspect until the Collector reports otherwise. An intermediate
// value must not hide this change.
func TestCollectorReportsQueueDelayThatIsShortAgain(t *testing.T) {
	b := NewCollector()
	var reported []int64
	for _, delay := range []int64{900, 745_000, 400_000, 300_000, 510_000, 249_000, 100, 499_000, 500_000} {
		b.SetObservation("s", 500*time.Millisecond, wire.Observation{Result: wire.ProbeOK, QueueDelayMicros: delay})
		b.SetObserverHealthScore(int(delay % 2)) // causes other reports in between
		var r wire.AgentReport
		if _, ok := b.TakeReport(&r); ok {
			reported = append(reported, r.Observations["s"].QueueDelayMicros)
		}
	}
	if want := []int64{900, 745_000, 249_000, 500_000}; !slices.Equal(reported, want) {
		t.Errorf("got reports %v, want %v", reported, want)
	}
}

func TestCollectorReportsConnectionsOrWhyTheyAreUnknown(t *testing.T) {
	b := NewCollector()
	count := func(n int) *int { return &n }
	reported := 0
	for _, o := range []wire.Observation{
		{Result: wire.ProbeOK}, {Result: wire.ProbeOK, Connections: count(0)}, {Result: wire.ProbeOK, Connections: count(0), Detail: "idle"},
		{Result: wire.ProbeOK, Connections: count(7)}, {Result: wire.ProbeOK, Connections: count(7), BusyConnections: 5},
		{Result: wire.ProbeOK, Connections: count(7), BusyConnections: 5, UnmovableConnections: 2},
		{Result: wire.ProbeSocketsUnreadable, Detail: "why"}, {Result: wire.ProbeSocketsUnreadable, Detail: "why"}, {Result: wire.ProbeSocketsUnreadable, Detail: "another"},
		{Result: wire.ProbeMisconfigured, Detail: "why"}, {Result: wire.ProbeMisconfigured, Detail: "why"}, {Result: wire.ProbeMisconfigured, Detail: "another"},
	} {
		b.SetObservation("s", time.Second, o)
		if _, ok := b.TakeReport(&wire.AgentReport{}); ok {
			reported++
		}
	}
	if reported != 9 {
		t.Errorf("reported %d times, want 9", reported)
	}
}

func TestCollectorReportsChangesOfLoad(t *testing.T) {
	b := NewCollector()
	var reported []int
	for _, load := range []int{0, 0, 60, 60, 0} {
		b.SetObservation("s", time.Second, wire.Observation{Result: wire.ProbeOK, Load: load})
		var r wire.AgentReport
		if _, ok := b.TakeReport(&r); ok {
			reported = append(reported, r.Observations["s"].Load)
		}
	}
	if want := []int{0, 60, 0}; !slices.Equal(reported, want) {
		t.Errorf("got loads %v, want %v", reported, want)
	}
}

func TestCollectorReportsStartAndEndOfResourcePressure(t *testing.T) {
	b := NewCollector()
	var reported []string
	for _, s := range []wire.ResourcePressure{{}, {Kind: "throttled", Detail: "throttled 80 %"}, {Kind: "throttled", Detail: "throttled 90 %"}, {Kind: "memory"}, {}, {}} {
		b.SetObservation("s", time.Second, wire.Observation{Result: wire.ProbeOK, Pressure: s})
		var r wire.AgentReport
		if _, ok := b.TakeReport(&r); ok {
			reported = append(reported, r.Observations["s"].Pressure.Kind+r.Observations["s"].Pressure.Detail)
		}
	}
	if want := []string{"", "throttledthrottled 80 %", "memory", ""}; !slices.Equal(reported, want) {
		t.Errorf("got strain %q, want %q", reported, want)
	}
}

func TestCollectorReportsStartAndEndOfBadHealth(t *testing.T) {
	b := NewCollector()
	var got []int
	for _, h := range []int{1, 2, 3, 0, 0, 1} {
		b.SetObserverHealthScore(h)
		var r wire.AgentReport
		if _, ok := b.TakeReport(&r); ok {
			if r.GossipUnhealthyScore != 0 {
				t.Error("an unhealthy agent counts as one with late gossip")
			}
			got = append(got, r.UnhealthyScore)
		}
	}
	if want := []int{1, 0, 1}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
