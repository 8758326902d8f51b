package sampler

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

func TestSummaryShowsWhatClientsSee(t *testing.T) {
	type waits = [outcomes.WaitBuckets]uint64
	for name, tt := range map[string]struct {
		inTwoSeconds outcomes.Counts
		want         wire.TrafficSummary
	}{
		"no request has ended": {outcomes.Counts{}, wire.TrafficSummary{Waiting: 3}},
		"a fifth of the answers are late": {
			outcomes.Counts{Answered: 100, AnswerWaits: waits{5: 80, 11: 20}},
			wire.TrafficSummary{PerSecond: 50, Ended: 100, Waiting: 3, P50Millis: 26, P90Millis: 1536},
		},
		"a few quick answers don't hide a hang": {
			outcomes.Counts{Answered: 8, Abandoned: 36, AnswerWaits: waits{0: 8}},
			wire.TrafficSummary{PerSecond: 22, Ended: 44, Failed: 36, Abandoned: 36, Waiting: 3},
		},
		"a 5xx status is an answer, and a drop isn't": {
			outcomes.Counts{Errors: 5, Shed: 3, Dropped: 2, AnswerWaits: waits{4: 8}},
			wire.TrafficSummary{PerSecond: 5, Ended: 10, Failed: 10, Dropped: 2, Errors: 5, Shed: 3, Waiting: 3, P50Millis: 13},
		},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Unix(2, 0)
			readings := recentReadings{}.add(time.Unix(0, 0), &outcomes.Counts{}, 0).add(now, &tt.inTwoSeconds, 3)
			if got, ok := readings.summarize(now); !ok || got != tt.want {
				t.Errorf("got %+v, want %+v", got, tt.want)
			}
		})
	}
}

func TestSummaryHasOnlyRecentRequests(t *testing.T) {
	var readings recentReadings
	var total outcomes.Counts
	var now time.Time
	for step := range 600 {
		now = now.Add(100 * time.Millisecond)
		if step < 490 {
			total.Errors += 7
			total.AnswerWaits[12] += 7
		}
		total.Answered++
		total.AnswerWaits[0]++
		readings = readings.add(now, &total, 0)
	}
	want := wire.TrafficSummary{PerSecond: 10, Ended: 100, P50Millis: 0.5, P90Millis: 0.9}
	if got, _ := readings.summarize(now); got != want || len(readings) > 21 {
		t.Errorf("got %+v from %d readings, want %+v", got, len(readings), want)
	}
	if got, ok := readings.summarize(now.Add(time.Minute)); ok {
		t.Errorf("a minute after the last reading: got %+v", got)
	}
}

func TestPercentilesAreWithinAFactorOfTwo(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		millis := rapid.SliceOfN(rapid.Int64Range(2, 131_000), 1, 200).Draw(t, "millis")
		slices.Sort(millis)
		answers, bucket := make([]uint64, outcomes.WaitBuckets), 0
		for _, wait := range millis {
			for wait > outcomes.WaitLimit(bucket).Milliseconds() {
				bucket++
			}
			answers[bucket]++
		}
		for _, percent := range []int{50, 90} {
			exact := float64(millis[(len(millis)*percent-1)/100])
			if got := percentileMillis(uint64(percent), answers, 0); got < exact/2 || got > 2*exact {
				t.Fatalf("p%d is %v, want about %v", percent, got, exact)
			}
		}
	})
}

type socketsWithTap struct {
	fakePodSockets
	tap fixedTap
}

func (s *socketsWithTap) CountRequests(outcomes.Target) (outcomes.Tap, error) { return &s.tap, nil }

func fetchTraffic(t *testing.T, s *Sampler) (report wire.TrafficReport) {
	t.Helper()
	response := httptest.NewRecorder()
	s.ServeTraffic(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, wire.TrafficPath, nil))
	if err := json.Unmarshal(response.Body.Bytes(), &report); err != nil {
		t.Fatal(err)
	}
	return report
}

// The clients send nothing, and no requests are counted.
func TestTheFirstReportHasCurrentConnections(t *testing.T) {
	for name, tt := range map[string]struct {
		age, wantWait time.Duration
		isWatcherBusy bool
		want          int
	}{
		"a recent count is good enough":     {age: time.Second, want: 1},
		"an old count is renewed":           {age: 6 * time.Second, want: 2},
		"a busy watcher delays it a little": {age: 6 * time.Second, isWatcherBusy: true, want: 1, wantWait: maxRecountWait},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, pod := &Sampler{traffic: newNodeTraffic()}, &fakePodSockets{clients: []string{"10.0.0.7:1"}}
				w, _ := newTestWatcher(pod)
				start := time.Now()
				w.traffic, w.wake, w.connCountInterval = s.traffic, make(chan struct{}, 1), maxConnCountInterval
				w.runDueScans(t.Context(), start.Add(-tt.age))
				pod.clients = append(pod.clients, "10.0.0.7:2")
				if !tt.isWatcherBusy {
					go w.run(t.Context())
				}
				if got := fetchTraffic(t, s).Connections["shop/web-0"]; got != tt.want || time.Since(start) != tt.wantWait {
					t.Errorf("got %d connections after %v, want %d after %v", got, time.Since(start), tt.want, tt.wantWait)
				}
			})
		})
	}
}

func TestTrafficIsServedWhileAPodIsWatched(t *testing.T) {
	s, pod := &Sampler{traffic: newNodeTraffic()}, &socketsWithTap{}
	w, _ := newTestWatcher(&pod.fakePodSockets)
	w.traffic, w.openNamespace = s.traffic, func(context.Context, []netip.Addr) (podSockets, error) { return pod, nil }
	now := time.Now()
	w.runDueScans(t.Context(), now)
	pod.tap.counts.Abandoned = 4
	w.runDueScans(t.Context(), now.Add(time.Second))
	if got, want := fetchTraffic(t, s).Pods["shop/web-0"], (wire.TrafficSummary{PerSecond: 4, Ended: 4, Failed: 4, Abandoned: 4, Waiting: 2}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	w.closeNamespace()
	if got := fetchTraffic(t, s); len(got.Pods)+len(got.Connections) > 0 {
		t.Errorf("after the pod has gone: got %+v", got)
	}
}
