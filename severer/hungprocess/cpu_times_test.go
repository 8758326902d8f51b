package hungprocess

import (
	"math"
	"testing"
	"time"
)

func TestWhatLimitsThePodsCPUTime(t *testing.T) {
	// A thread's times are percentages of the elapsed time.
	thread := func(program string, running, waiting time.Duration) ThreadTimes {
		return ThreadTimes{program, running * time.Second, waiting * time.Second}
	}
	node, helper, goThread := thread("node", 60, 0), thread("node", 4, 0), thread("api", 30, 0)
	for name, c := range map[string]struct {
		processors int
		threads    []ThreadTimes
		want       float64
	}{
		"an event loop beside its helpers":       {16, []ThreadTimes{node, helper, helper}, 0.6},
		"the same beside a proxy":                {16, []ThreadTimes{node, thread("envoy", 20, 0), thread("envoy", 20, 0)}, 0.6},
		"an event loop that waits for processor": {16, []ThreadTimes{thread("node", 50, 40)}, 0.9},
		"workers with unequal shares":            {16, []ThreadTimes{thread("gunicorn", 80, 0), thread("gunicorn", 40, 0)}, 0.6},
		"many threads on a large node":           {16, []ThreadTimes{goThread, goThread, goThread, goThread, goThread}, 0.3},
		"the same on two processors":             {2, []ThreadTimes{goThread, goThread, goThread, goThread, goThread}, 0.75},
		"no thread":                              {0, nil, 0},
	} {
		before, now := CPUTimes{ByThread: map[int]ThreadTimes{}}, CPUTimes{Processors: c.processors, ByThread: map[int]ThreadTimes{}}
		for id, times := range c.threads {
			before.ByThread[id], now.ByThread[id] = ThreadTimes{}, times
		}
		now.ByThread[-1] = thread("new", 1000, 0) // its time may be older than the first reading
		if got := now.LoadSince(before, 100*time.Second); math.Abs(got-c.want) > 0.001 {
			t.Errorf("%s: got the load %v, want %v", name, got, c.want)
		}
	}
}
