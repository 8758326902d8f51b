package wire

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// numClients is the number of clients in tests where it doesn't matter.
const numClients = 50

// addSpreadReports spreads reports evenly over numClients clients. The clients that lost their connection
// come first.
func addSpreadReports(t *IdleStats, idle time.Duration, survived, lost int) {
	for i := range survived + lost {
		if i < lost {
			t.AddReport(uint64(i%numClients), idle, 0, 1)
		} else {
			t.AddReport(uint64(i%numClients), idle, 1, 0)
		}
	}
}

func TestAdvisesLongestIntervalMostConnectionsSurvive(t *testing.T) {
	type report struct {
		silence        time.Duration
		survived, lost int
	}
	for _, c := range []struct {
		name     string
		reports  []report
		previous time.Duration
		want     time.Duration
	}{
		{name: "no advice without reports"},
		{name: "no advice with one answer too few", reports: []report{{5 * time.Minute, 204, 0}}},
		{name: "advice with just enough answers", reports: []report{{5 * time.Minute, 205, 0}}, want: 5 * time.Minute},
		{name: "very short intervals give no advice", reports: []report{{10 * time.Second, 5000, 0}}},
		{name: "an interval that nearly all connections survive is advised", reports: []report{{5 * time.Minute, 217, 3}}, want: 5 * time.Minute},
		{name: "the longest counts", reports: []report{{time.Minute, 500, 0}, {5 * time.Minute, 500, 1}, {10 * time.Minute, 400, 100}}, want: 5 * time.Minute},
		{name: "a silence between two steps speaks for the shorter", reports: []report{{290 * time.Second, 500, 0}}, want: 270 * time.Second},
		{name: "if only too long intervals are known, the next shorter step is advised", reports: []report{{5 * time.Minute, 300, 100}}, want: 270 * time.Second},
		{name: "the shortest step is not undercut", reports: []report{{30 * time.Second, 0, 500}}, want: 30 * time.Second},
		{name: "a longer interval isn't advised if a shorter one loses connections", reports: []report{{4 * time.Minute, 200, 50}, {10 * time.Minute, 500, 0}}, want: 3 * time.Minute},
		{name: "an advised interval stays until it is clearly too long", reports: []report{{time.Minute, 500, 0}, {5 * time.Minute, 394, 6}}, previous: 5 * time.Minute, want: 5 * time.Minute},
		{name: "a new interval is advised only if it is clearly good", reports: []report{{time.Minute, 500, 0}, {5 * time.Minute, 394, 6}}, previous: time.Minute, want: time.Minute},
		{name: "an advised interval is replaced after it loses connections", reports: []report{{time.Minute, 500, 0}, {5 * time.Minute, 390, 10}}, previous: 5 * time.Minute, want: time.Minute},
	} {
		t.Run(c.name, func(t *testing.T) {
			var stats IdleStats
			for _, r := range c.reports {
				addSpreadReports(&stats, r.silence, r.survived, r.lost)
			}
			if got := stats.MaxSafeInterval(c.previous); got != c.want {
				t.Errorf("got advice %v, want %v", got, c.want)
			}
		})
	}
}

func TestRecentLossesShortenAdvice(t *testing.T) {
	var stats IdleStats
	for client := range uint64(numClients) {
		stats.AddReport(client, 10*time.Minute, 1_000_000, 0)
		stats.AddReport(client, 10*time.Minute, 0, 10)
		stats.AddReport(client, 10*time.Minute, 0, 10)
	}
	if got := stats.MaxSafeInterval(10 * time.Minute); got != 8*time.Minute {
		t.Errorf("got advice %v after 1,000 losses, want 8m", got)
	}
}

// If clients use intervals of all lengths, the advice is the bucket below the network's idle timeout. In any
// case, the advice is below the shortest interval that is known to be too long.
func TestAdviceStaysBelowTimeoutOfNetwork(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limit := time.Duration(rapid.IntRange(31, 10*3600).Draw(t, "limit")) * time.Second
		var whole, some IdleStats
		want, bad := time.Duration(0), time.Duration(0)
		for _, s := range idleTimeBucketBounds {
			survived, lost := 300, 0
			if s >= limit {
				survived, lost = 0, 300
			} else {
				want = s
			}
			addSpreadReports(&whole, s, survived, lost)
			if rapid.Bool().Draw(t, s.String()) {
				addSpreadReports(&some, s, survived, lost)
				if lost > 0 && bad == 0 {
					bad = s
				}
			}
		}
		if got := whole.MaxSafeInterval(0); got != want {
			t.Errorf("got advice %v for connections that survive %v, want %v", got, limit, want)
		}
		if got := some.MaxSafeInterval(0); bad > idleTimeBucketBounds[0] && got >= bad {
			t.Errorf("got advice %v, but %v is known to be too long", got, bad)
		}
	})
}

func TestSingleClientCannotChangeAdvice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limit := time.Duration(rapid.IntRange(31, 10*3600).Draw(t, "limit")) * time.Second
		one := rapid.Uint64().Draw(t, "client")
		amount := rapid.OneOf(rapid.IntRange(0, 256), rapid.Just(1_000_000))
		var alone, honest, both IdleStats
		addFalseReports := func() {
			for range rapid.IntRange(0, 20).Draw(t, "reports") {
				idle := rapid.SampledFrom(idleTimeBucketBounds[:]).Draw(t, "silence")
				survived, lost := amount.Draw(t, "survived"), amount.Draw(t, "lost")
				alone.AddReport(one, idle, survived, lost)
				both.AddReport(one, idle, survived, lost)
			}
		}
		addFalseReports()
		for client := range uint64(20) {
			for _, s := range idleTimeBucketBounds {
				survived, lost := 20, 0
				if s >= limit {
					survived, lost = 0, 20
				}
				honest.AddReport(client, s, survived, lost)
				both.AddReport(client, s, survived, lost)
			}
		}
		want := honest.MaxSafeInterval(0)
		for range 3 {
			addFalseReports()
			if got := alone.MaxSafeInterval(0); got != 0 {
				t.Errorf("got advice %v from a single client, want none", got)
			}
			for _, last := range []time.Duration{0, want, idleTimeBucketBounds[0], idleTimeBucketBounds[len(idleTimeBucketBounds)-1]} {
				if got := both.MaxSafeInterval(last); got != want {
					t.Errorf("got advice %v, want %v, after %v", got, want, last)
				}
			}
		}
		for _, step := range both.countsByBucketAndGroup {
			for _, c := range step {
				if c.total() > maxSamplesPerGroup+0.01 {
					t.Errorf("%v reports of one client are remembered", c.total())
				}
			}
		}
	})
}

func TestAdviceNeedsEightClients(t *testing.T) {
	var stats IdleStats
	for client := range uint64(8) {
		if got := stats.MaxSafeInterval(0); got != 0 {
			t.Errorf("got advice %v from %d clients, want none", got, client)
		}
		stats.AddReport(client, 5*time.Minute, 1000, 0)
	}
	if got := stats.MaxSafeInterval(0); got != 5*time.Minute {
		t.Errorf("got advice %v from eight clients, want 5m", got)
	}
}

// Old reports of losses and of successes lose weight equally. If 1 of 50 connections is lost, the
// advice must not change with time.
func TestAdviceIsStableAtConstantLossRate(t *testing.T) {
	var stats IdleStats
	for i := range 200 * numClients {
		lost := 0
		if i/numClients%50 == i%50 {
			lost = 1
		}
		stats.AddReport(uint64(i%numClients), 5*time.Minute, 1-lost, lost)
	}
	if got := stats.MaxSafeInterval(0); got != 270*time.Second {
		t.Errorf("got advice %v for an interval that loses 1 in 50 connections, want the next shorter one, 4m30s", got)
	}
}
