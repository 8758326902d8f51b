package progress

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

const testStalledAfter = 10 * time.Second

// timedReading is one reading, with the time that it took.
type timedReading struct {
	MetricsReading
	startOffset, scrapeTime time.Duration
}

var testStart = time.Unix(1_000_000, 0)

func judgeReadings(readings []timedReading) (w WorkStatus, err error) {
	r := StallDetector{StalledAfter: testStalledAfter}
	for _, m := range readings {
		w, err = r.Judge(m.MetricsReading, testStart.Add(m.startOffset), testStart.Add(m.startOffset+m.scrapeTime))
	}
	return w, err
}

func readingAt(seconds int, waiting, done float64) timedReading {
	return timedReading{MetricsReading{waiting, done, uint64(done)}, time.Duration(seconds) * time.Second, 0}
}

func TestDetectorFindsStalledPod(t *testing.T) {
	slow := readingAt(10, 1, 5)
	slow.scrapeTime = 4 * time.Second
	for name, c := range map[string]struct {
		readings []timedReading
		want     WorkState
	}{
		"nothing waits":                              {[]timedReading{readingAt(0, 0, 5), readingAt(20, 0, 5)}, WorkIdle},
		"requests wait, and work gets done":          {[]timedReading{readingAt(0, 1, 5), readingAt(9, 1, 6), readingAt(18, 1, 7)}, WorkBusy},
		"requests wait, and no work gets done":       {[]timedReading{readingAt(0, 1, 5), readingAt(10, 1, 5)}, WorkStalled},
		"not for long enough":                        {[]timedReading{readingAt(0, 0, 5), readingAt(1, 1, 5), readingAt(9, 1, 5)}, WorkBusy},
		"nothing else is known yet":                  {[]timedReading{readingAt(0, 1, 5), readingAt(9, 1, 5)}, WorkUnknown},
		"requests wait only now":                     {[]timedReading{readingAt(0, 0, 5), readingAt(20, 1, 5)}, WorkBusy},
		"nothing waited in between":                  {[]timedReading{readingAt(0, 1, 5), readingAt(5, 0, 5), readingAt(10, 1, 5)}, WorkBusy},
		"work gets done again":                       {[]timedReading{readingAt(0, 1, 5), readingAt(10, 1, 5), readingAt(13, 1, 6)}, WorkBusy},
		"the process has restarted":                  {[]timedReading{readingAt(0, 1, 5), readingAt(9, 1, 2), readingAt(18, 1, 2)}, WorkBusy},
		"a restarted process that stalls":            {[]timedReading{readingAt(0, 1, 5), readingAt(9, 1, 2), readingAt(19, 1, 2)}, WorkStalled},
		"a slow scrape, whose values may be younger": {[]timedReading{readingAt(0, 0, 5), slow, readingAt(22, 1, 5)}, WorkBusy},
	} {
		if got, err := judgeReadings(c.readings); got.State != c.want || err != nil {
			t.Errorf("%s: %+v (%v), want %d", name, got, err, c.want)
		}
	}
}

func TestDetectorReportsUnusableCounters(t *testing.T) {
	if _, err := judgeReadings([]timedReading{readingAt(0, 1, 0), readingAt(10, 1, 0)}); err == nil || !strings.Contains(err.Error(), "always been 0") {
		t.Errorf("a counter that never moves: %v", err)
	}
	var turns []timedReading
	for i := range 12 {
		turns = append(turns, readingAt(3*i, 1, float64(100+50*(i%2)+i)))
	}
	if _, err := judgeReadings(turns); err == nil || !strings.Contains(err.Error(), "several processes") {
		t.Errorf("two processes that answer in turn: %v", err)
	}
	if _, err := judgeReadings([]timedReading{readingAt(0, 1, 9), readingAt(3, 1, 1), readingAt(20, 1, 9), readingAt(23, 1, 1), readingAt(60, 1, 9), readingAt(63, 1, 1)}); err != nil {
		t.Errorf("a process that crashes now and then: %v", err)
	}
}

// The simple rule: a pod is stalled if all readings of the last StalledAfter agree.
func TestDetectorAgreesWithSimpleRule(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var all []timedReading
		var now time.Duration
		done := 1.0
		r := StallDetector{StalledAfter: testStalledAfter}
		for range rapid.IntRange(1, 40).Draw(t, "readings") {
			now += time.Duration(rapid.IntRange(1, 5000).Draw(t, "delay")) * time.Millisecond
			took := time.Duration(rapid.IntRange(0, 2000).Draw(t, "took")) * time.Millisecond
			done += float64(rapid.SampledFrom([]int{0, 0, 0, 0, 0, 1}).Draw(t, "work"))
			waiting := float64(rapid.SampledFrom([]int{0, 1, 2, 2, 2, 2, 2, 2, 2}).Draw(t, "waiting"))
			m := timedReading{MetricsReading{waiting, done, uint64(done)}, now, took}
			all = append(all, m)
			got, err := r.Judge(m.MetricsReading, testStart.Add(now), testStart.Add(now+took))
			if err != nil {
				t.Fatal(err)
			}
			want := WorkIdle
			if waiting > 0 {
				first := len(all) - 1
				for first > 0 && all[first-1].WaitingGaugesSum > 0 && all[first-1].DoneCountersSum == done {
					first--
				}
				want = WorkBusy
				if first == 0 {
					want = WorkUnknown
				}
				if now-max(all[first].startOffset, all[first].startOffset+all[first].scrapeTime-testStalledAfter/20) >= testStalledAfter-testStalledAfter/20 {
					want = WorkStalled
				}
			}
			if got.State != want {
				t.Fatalf("%d after %v, want %d", got.State, all, want)
			}
			now += took
		}
	})
}
