package verdict

import (
	"testing"
	"time"
)

func TestFailoverResumesWithDelayAfterFailures(t *testing.T) {
	w := ControllerState{Now: time.Unix(1000, 0), WarmedUp: true}
	few, enough := memberCounts{memberKind: "servers", total: 3, minHealthy: 2}, memberCounts{memberKind: "servers", total: 3, healthy: 3, minHealthy: 2}
	lost := memberCounts{memberKind: "servers", total: 3, healthy: 1, failed: []memberFailure{{name: "a"}, {name: "b"}}, minHealthy: 2}
	b, _ := w.nextBrake(Brake{}, &few)
	if !b.FailoverStopped || b.Reason != BrakeTooFewHealthy {
		t.Fatalf("no server is known to be healthy: got %+v, want failover stopped", b)
	}
	w.Now = w.Now.Add(3 * time.Second)
	if b, _ = w.nextBrake(b, &enough); b.FailoverStopped {
		t.Fatalf("enough servers are healthy for the first time: got %+v, want failover allowed", b)
	}
	for _, c := range []struct {
		name              string
		c                 memberCounts
		lasted, wantDelay time.Duration
	}{
		{"too few healthy servers for 100 ms", few, 100 * time.Millisecond, MinBrakeReleaseDelay},
		{"too few healthy servers for 3 s", few, 3 * time.Second, 3 * time.Second},
		{"too few healthy servers for a minute", few, time.Minute, BrakeReleaseDelay},
		{"too many failed servers for 100 ms", lost, 100 * time.Millisecond, BrakeReleaseDelay},
	} {
		t.Run(c.name, func(t *testing.T) {
			w, b := w, b
			w.Now = w.Now.Add(time.Minute)
			b, _ = w.nextBrake(b, &c.c)
			w.Now = w.Now.Add(c.lasted)
			b, next := w.nextBrake(b, &enough)
			if want := w.Now.Add(c.wantDelay); !b.FailoverStopped || !next.Equal(want) {
				t.Fatalf("after recovery: got %+v until %v, want failover stopped until %v", b, next, want)
			}
			w.Now = next.Add(-1)
			if b, _ = w.nextBrake(b, &enough); !b.FailoverStopped {
				t.Fatalf("just before the end of the delay: got %+v, want failover stopped", b)
			}
			w.Now = next
			if b, _ = w.nextBrake(b, &enough); b.FailoverStopped {
				t.Fatalf("%v after recovery: got %+v, want failover allowed", c.wantDelay, b)
			}
		})
	}
}

func TestFailoverWaitsWhileOtherPodsAreSuspect(t *testing.T) {
	at := func(seconds ...int) (all []time.Time) {
		for _, s := range seconds {
			all = append(all, time.Unix(int64(s), 0))
		}
		return all
	}
	failed := func(seconds ...int) (all []memberFailure) {
		for _, began := range at(seconds...) {
			all = append(all, memberFailure{failedAt: began})
		}
		return all
	}
	for _, c := range []struct {
		name      string
		suspected []time.Time
		failed    []memberFailure // the latest failure first
		maxLost   int
		want      time.Time
	}{
		{"no other server is suspected", nil, failed(9), 1, time.Time{}},
		{"no server has failed", at(5), nil, 1, time.Time{}},
		{"another server is suspected", at(5), failed(9), 1, time.Unix(6, 0)},
		{"three are suspected, and the latest one counts", at(5, 8, 7), failed(9), 0, time.Unix(9, 0)},
		{"three are suspected, and one more may fail", at(5, 8, 7), failed(9), 2, time.Unix(8, 0)},
		{"three are suspected, and all of them may fail", at(5, 8, 7), failed(9), 4, time.Time{}},
		{"too many servers have failed already", at(5), failed(9, 8), 1, time.Unix(6, 0)},
		{"another server is suspected later than the failure", at(20), failed(9), 1, time.Unix(10, 0)},
	} {
		all := memberCounts{failed: c.failed, maxFailed: c.maxLost}
		if got := all.failoverDelayedUntil(c.suspected, c.failed, MassSuspectFailoverDelay); !got.Equal(c.want) {
			t.Errorf("%s: wait until %v, want %v", c.name, got, c.want)
		}
	}
}

func TestRepeatedShortFailuresCountAsOne(t *testing.T) {
	w := ControllerState{Now: time.Unix(1000, 0), WarmedUp: true}
	few, enough := memberCounts{memberKind: "servers", total: 3, healthy: 1, minHealthy: 2}, memberCounts{memberKind: "servers", total: 3, healthy: 2, minHealthy: 2}
	b, _ := w.nextBrake(Brake{}, &enough)
	var next time.Time
	for range 8 {
		w.Now = w.Now.Add(500 * time.Millisecond)
		b, _ = w.nextBrake(b, &few)
		w.Now = w.Now.Add(500 * time.Millisecond)
		b, next = w.nextBrake(b, &enough)
	}
	if want := w.Now.Add(7500 * time.Millisecond); !next.Equal(want) {
		t.Fatalf("failover is stopped until %v, want %v: the delay counts all short outages together", next, want)
	}
}
