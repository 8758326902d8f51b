package cgroup

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

const testWindow = 2 * time.Second

// secondUsage is how a cgroup spends one second.
type secondUsage struct {
	run, throttled, processors, memory time.Duration
}

// simulate runs through the seconds in steps of 0.1 s, with one reading per interval. It returns the result
// after each second, and when pressure was first reported (zero if never).
func simulate(interval time.Duration, seconds ...secondUsage) (kinds []PressureKind, first time.Duration) {
	const step = 100 * time.Millisecond
	var m PressureMeter
	var c Counters
	var s Pressure
	began := time.Unix(100, 0)
	observe := func(after time.Duration) {
		s = m.Observe(began.Add(after), c, testWindow, s.Kind)
		if s.Kind != "" && first == 0 {
			first = after
		}
	}
	observe(0)
	next := interval
	for n, l := range seconds {
		for i := range 10 {
			c.CPUTimeUsed, c.CPUThrottled = c.CPUTimeUsed+l.run/10, c.CPUThrottled+l.throttled/10
			c.CPUStallTime, c.MemoryStallTime = c.CPUStallTime+l.processors/10, c.MemoryStallTime+l.memory/10
			if after := time.Duration(n)*time.Second + time.Duration(i+1)*step; after >= next {
				observe(after)
				next = after + interval
			}
		}
		kinds = append(kinds, s.Kind)
	}
	return kinds, first
}

func repeatSeconds(n int, l secondUsage) (all []secondUsage) {
	for range n {
		all = append(all, l)
	}
	return all
}

const ms = time.Millisecond

func TestMeterReportsThrottledAndStarvedPods(t *testing.T) {
	idle, burst := secondUsage{run: 5 * ms}, secondUsage{run: 100 * ms, throttled: 900 * ms}
	for _, tt := range []struct {
		name    string
		seconds []secondUsage
		want    string // one result per second
	}{
		{"idle", repeatSeconds(6, idle), "[     ]"},
		{"starved by its CPU limit", repeatSeconds(4, secondUsage{run: 20 * ms, throttled: 980 * ms}), "[ throttled throttled throttled]"},
		{"starved by its CPU limit for a while", append(repeatSeconds(4, secondUsage{run: 20 * ms, throttled: 980 * ms}), repeatSeconds(3, idle)...), "[ throttled throttled throttled   ]"},
		{"not by a burst of a second", []secondUsage{idle, idle, idle, burst, idle, idle, idle}, "[      ]"},
		{"not by bursts of a second", []secondUsage{burst, idle, burst, idle, idle}, "[    ]"},
		{"using its whole CPU limit, throttled a little", repeatSeconds(5, secondUsage{run: 900 * ms, throttled: 100 * ms}), "[    ]"},
		{"throttled a little on each of eight processors", repeatSeconds(5, secondUsage{run: 7200 * ms, throttled: 800 * ms}), "[    ]"},
		{"throttled on each of eight processors", repeatSeconds(3, secondUsage{run: 160 * ms, throttled: 7840 * ms}), "[ throttled throttled]"},
		{"nearly idle, and throttled", repeatSeconds(5, secondUsage{run: 10 * ms, throttled: 90 * ms}), "[    ]"},
		{"no free processor", repeatSeconds(3, secondUsage{run: 100 * ms, processors: 900 * ms}), "[ processors processors]"},
		{"sharing a processor with another pod", repeatSeconds(4, secondUsage{run: 500 * ms, processors: 500 * ms}), "[   ]"},
		{"waiting for memory", repeatSeconds(3, secondUsage{run: 100 * ms, memory: 800 * ms}), "[ memory memory]"},
		{"waiting for memory now and then", repeatSeconds(4, secondUsage{run: 100 * ms, memory: 300 * ms}), "[   ]"},
		{"starved by its CPU limit, which also counts as waiting for a processor", repeatSeconds(3, secondUsage{run: 20 * ms, throttled: 980 * ms, processors: 980 * ms}), "[ throttled throttled]"},
		{"starved by its CPU limit, then throttled half of the time", append(repeatSeconds(3, secondUsage{run: 20 * ms, throttled: 980 * ms}), repeatSeconds(3, secondUsage{run: 400 * ms, throttled: 600 * ms})...),
			"[ throttled throttled throttled throttled throttled]"},
	} {
		for _, interval := range []time.Duration{time.Second, 500 * ms} {
			if got, _ := simulate(interval, tt.seconds...); fmt.Sprint(got) != tt.want {
				t.Errorf("%s, read every %v: got %q, want %q", tt.name, interval, fmt.Sprint(got), tt.want)
			}
		}
	}
}

// After the third second, the pod can't run. The PressureMeter covers the last two seconds. It reports the
// pressure at the first reading after three quarters of this window have passed.
func TestMeterReportsThrottlingWithinTwoSeconds(t *testing.T) {
	starved := append(repeatSeconds(3, secondUsage{run: 5 * ms}), repeatSeconds(4, secondUsage{run: 20 * ms, throttled: 980 * ms})...)
	for interval, want := range map[time.Duration]time.Duration{200 * ms: 4800 * ms, 500 * ms: 5 * time.Second, time.Second: 5 * time.Second} {
		if _, first := simulate(interval, starved...); first != want {
			t.Errorf("read every %v: reported after %v, want %v", interval, first, want)
		}
	}
}

func TestNeedsRecheckIsSetAfterThrottledInterval(t *testing.T) {
	var m PressureMeter
	now := time.Unix(1, 0)
	see := func(after time.Duration, c Counters) Pressure {
		now = now.Add(after)
		return m.Observe(now, c, testWindow, "")
	}
	if s := see(0, Counters{CPUThrottled: time.Hour}); s.NeedsRecheck {
		t.Error("the first reading reports strain, but there is nothing to compare")
	}
	if s := see(time.Second, Counters{CPUThrottled: time.Hour + 600*ms, CPUTimeUsed: 10 * ms}); !s.NeedsRecheck || s.Kind != "" {
		t.Errorf("throttled most of the time since the last reading: got %+v", s)
	}
	if s := see(time.Second, Counters{CPUThrottled: time.Hour + 600*ms, CPUTimeUsed: 20 * ms}); s.NeedsRecheck {
		t.Errorf("not throttled since the last reading: got %+v", s)
	}
	if s := see(time.Hour, Counters{CPUThrottled: 2 * time.Hour, CPUTimeUsed: 30 * ms}); s != (Pressure{}) {
		t.Errorf("after an hour without a reading: got %+v", s)
	}
	if s := see(time.Second, Counters{}); s != (Pressure{}) {
		t.Errorf("after the counters restarted at 0: got %+v", s)
	}
	if s := see(-time.Second, Counters{CPUThrottled: time.Second}); s != (Pressure{}) {
		t.Errorf("after the clock was set back: got %+v", s)
	}
}

// The PressureMeter must agree with a simple implementation that keeps all readings, at any intervals.
func TestMeterKeepsReadingsAsLongAsNeeded(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		window := time.Second + time.Duration(r.IntN(8))*time.Second
		var m PressureMeter
		var all []counterReading
		now, c := time.Unix(1, 0), Counters{}
		for range 300 {
			m.Observe(now, c, window, "")
			all = append(all, counterReading{now, c})
			step := time.Duration(50+r.IntN(900)) * ms
			now = now.Add(step)
			got, ok := m.windowStartReading(now, window)
			wanted := false
			for _, l := range all {
				if ago := now.Sub(l.at); ago >= window && ago <= window+step+window/4 {
					wanted = true
				}
			}
			if wanted && !ok {
				t.Fatalf("there is no look from %v ago", window)
			}
			if ok && (now.Sub(got.at) < window*3/4 || now.Sub(got.at) > 2*window) {
				t.Fatalf("the compared reading is %v old, want about %v", now.Sub(got.at), window)
			}
		}
	}
}
