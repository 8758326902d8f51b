package sampler

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestTheShareOfQueuesIsNearTheTruthAndRarelyChanges(t *testing.T) {
	const scans = 3600
	for _, c := range []struct{ percent, lowest, highest, maxReports int }{{0, 0, 0, 0}, {2, 0, 0, 0}, {50, 20, 80, scans / 30}, {100, 100, 100, 1}} {
		var q queueShare
		random, now, reports := rand.New(rand.NewPCG(1, 2)), time.Unix(1000, 0), 0
		for i := range scans {
			last := q.reported
			now = now.Add(time.Second)
			hasQueue := random.IntN(100) < c.percent
			q.add(now, hasQueue)
			q.add(now.Add(300*time.Millisecond), true) // the scan that checks a queue again doesn't count
			if q.reported != last {
				reports++
			}
			if i >= queueSamples && (q.reported < c.lowest || q.reported > c.highest) {
				t.Fatalf("%d %% of the scans find a queue, and the report says %d %%", c.percent, q.reported)
			}
		}
		if reports > c.maxReports {
			t.Errorf("at %d %%, the report changes %d times in an hour, want at most %d", c.percent, reports, c.maxReports)
		}
	}
}
